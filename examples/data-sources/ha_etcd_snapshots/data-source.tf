data "ha_etcd_snapshots" "nightly" {
  cluster = ha_etcd_cluster.this.access
  store   = "nightly"
  name    = "nightly"
}

# Every plan evaluates this check. A failed check is only a warning.
check "backup" {
  assert {
    condition     = data.ha_etcd_snapshots.nightly.newest_verified != null
    error_message = "There is no verified snapshot."
  }
}
