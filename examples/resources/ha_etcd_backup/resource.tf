resource "ha_etcd_backup" "nightly" {
  name      = "nightly"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 2 * * *"
  time_zone = "Europe/Berlin"
  store     = "nightly"
  retention = { last = 7, daily = 14, weekly = 8 }

  # Replace this with your own public key from `age-keygen`. A restore needs the private key.
  encryption = { recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"] }

  # On Mondays, each host checks that a snapshot can be restored.
  restore_drill = { schedule = "0 4 * * 1" }

  metrics_directory = "/var/lib/prometheus/node-exporter"
  on_failure        = { command = ["/usr/local/bin/page", "{message}"] }
}

# Hourly snapshots in /srv/etcd of every member. They need no download, but are lost with the hosts.
resource "ha_etcd_backup" "hourly" {
  name    = "hourly"
  cluster = ha_etcd_cluster.this.access
}
