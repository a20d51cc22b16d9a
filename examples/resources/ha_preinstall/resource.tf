locals {
  hosts = {
    a = { address = "192.0.2.11" }
    b = { address = "192.0.2.12" }
    c = { address = "192.0.2.13" }
  }
}

# Runs at the same time as ha_etcd_cluster. Give ha_control_plane `depends_on = [ha_preinstall.control_plane]`.
resource "ha_preinstall" "control_plane" {
  name               = "prod"
  hosts              = local.hosts
  kubernetes_version = "1.37.3"
}

# Runs at the same time as ha_control_plane. Give ha_load_balancer `depends_on = [ha_preinstall.load_balancer]`.
resource "ha_preinstall" "load_balancer" {
  name          = "prod"
  hosts         = local.hosts
  load_balancer = { engine = "haproxy", keepalived = true }

  depends_on = [ha_etcd_cluster.this]
}
