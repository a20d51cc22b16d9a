resource "ha_maintenance" "patches" {
  triggers = { month = "2027-01" }
  command  = ["sh", "-c", "apt-get update && apt-get -y upgrade"]
  reboot   = true

  etcd          = ha_etcd_cluster.this.access
  control_plane = ha_control_plane.this.access
  load_balancer = ha_load_balancer.api.access
  nodes         = ha_node_pool.workers.nodes
}
