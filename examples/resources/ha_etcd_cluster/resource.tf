resource "ha_etcd_cluster" "this" {
  name    = "prod"
  version = "3.7.4"

  members = {
    a = { host = { address = "10.0.0.11" } }
    b = { host = { address = "10.0.0.12" } }
    c = { host = { address = "10.0.0.13" } }
  }

  # On Sundays at 03:00 UTC, defragment each member whose database file is at least 40 % free pages.
  defragmentation = { schedule = "0 3 * * 0", min_free_percent = 40 }
}
