locals {
  # Use a literal. The load balancer depends on the control plane, so a reference to it would be a cycle.
  endpoint = "api.example.test:6443"
}

resource "ha_control_plane" "this" {
  name     = "prod"
  version  = "1.37.3"
  endpoint = local.endpoint
  etcd     = ha_etcd_cluster.this.access

  nodes = {
    cp1 = { host = { address = "10.0.0.21" } }
    cp2 = { host = { address = "10.0.0.22" } }
    cp3 = { host = { address = "10.0.0.23" } }
  }

  # The same values as in the `ha_load_balancer` and the `ha_dns_record`. With them, a plan refuses an edit that would cut off the clients.
  load_balancer = {
    addresses         = ["10.0.0.100"]
    port              = 6443
    health_check_path = "/readyz"
    dns_zone          = "example.test"
    dns_addresses     = ["10.0.0.100"]
  }

  # The public key that `age-keygen` prints. Keep the private key somewhere other than on the nodes.
  recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
}
