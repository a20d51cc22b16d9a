resource "ha_node_pool" "workers" {
  name          = "workers"
  control_plane = ha_control_plane.this.access

  # During an upgrade in two steps, the kubelets keep the previous version until the control plane no longer emulates it.
  version = coalesce(ha_control_plane.this.previous_version, ha_control_plane.this.version)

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
