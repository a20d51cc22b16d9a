resource "ha_node_pool" "workers" {
  name          = "workers"
  control_plane = ha_control_plane.this.access
  version       = ha_control_plane.this.version

  nodes = {
    w1 = { host = { address = "10.0.0.31" } }
    w2 = { host = { address = "10.0.0.32" } }
  }

  labels  = { tier = "web" }
  kubelet = { max_pods = 200, config = { serializeImagePulls = false } }

  depends_on = [ha_load_balancer.api]
}
