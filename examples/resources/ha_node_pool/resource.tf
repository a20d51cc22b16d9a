resource "ha_node_pool" "workers" {
  name          = "workers"
  control_plane = ha_control_plane.this.access
  version       = ha_control_plane.this.version

  nodes = {
    w1 = { host = { address = "10.0.0.31" }, labels = { disk = "ssd" } }
    w2 = { host = { address = "10.0.0.32" } }
  }

  labels  = { tier = "web" }
  kubelet = { max_pods = 200, config = { serializeImagePulls = false } }

  container_runtime = {
    version = "2.3.7"

    registries = {
      "docker.io" = {
        mirrors             = ["https://mirror.example.test"]
        username            = "pull"
        password_wo         = var.mirror_password
        password_wo_version = 1
      }
    }
  }

  depends_on = [ha_load_balancer.api]
}
