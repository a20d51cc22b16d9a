resource "ha_etcd_backup" "nightly" {
  name      = "nightly"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 2 * * *"
  time_zone = "Europe/Berlin"
  store     = "nightly"
  retention = { last = 7, daily = 14, weekly = 8 }
}

# Additional snapshots on the etcd hosts themselves. They need no download, but are lost with the hosts.
resource "ha_etcd_backup" "hourly" {
  name      = "hourly"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 * * * *"
  directory = "/srv/etcd-backups"
  retention = { last = 24 }
}
