data "ha_etcd_status" "this" {
  cluster = ha_etcd_cluster.this.access
}

# Every plan evaluates this check. A failed check is only a warning.
check "etcd" {
  assert {
    condition     = data.ha_etcd_status.this.healthy
    error_message = "These etcd members are unreachable: ${join(", ", [for name, it in data.ha_etcd_status.this.members : name if !it.reachable])}."
  }
}
