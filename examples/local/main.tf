# A trial control plane on this machine, where each host is a directory with its own loopback address. It needs Linux and HAProxy,
# but neither root nor systemd.
#
#     terraform init
#     terraform apply
#     terraform destroy

terraform {
  required_version = ">= 1.11"

  required_providers {
    ha = {
      source = "terraform-ha/ha"
    }
  }
}

provider "ha" {
  artifacts = { directory = var.artifacts_directory }

  # The provider reads the TSIG secret from the environment variable HA_TSIG_SECRET.
  dns = var.dns_zone == null ? null : { rfc2136 = { servers = [var.dns_server], key_name = var.dns_key_name } }
}

locals {
  directory = coalesce(var.directory, abspath("${path.root}/hosts"))

  # The load balancer gets its own address, in place of the virtual IP that it would have on hosts with systemd.
  load_balancer = "front"
  addresses     = merge(var.hosts, { (local.load_balancer) = var.load_balancer_address })
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = "local"
  etcd_version       = var.etcd_version
  kubernetes_version = var.kubernetes_version
  endpoint           = "${var.dns_zone == null ? var.load_balancer_address : "api.${var.dns_zone}"}:6443"

  hosts = {
    for name, address in local.addresses : name => {
      address   = address
      transport = "local"
      root      = "${local.directory}/${name}"
    }
  }

  etcd_members        = keys(var.hosts)
  control_plane_nodes = keys(var.hosts)
  load_balancer_nodes = [local.load_balancer]
  dns_zone            = var.dns_zone

  # The address stays valid when the endpoint becomes a DNS name.
  extra_sans = [var.load_balancer_address]

  etcd_quota_backend_bytes = var.etcd_quota_backend_bytes

  # `directory` is inside each host's root directory.
  backup = {
    schedule  = "0 2 * * *"
    directory = "/srv/etcd-backups"
    retention = { last = 3, daily = 7 }
    triggers  = { now = var.take_snapshot }
  }
  restore = var.restore

  # This is only a trial, so the keys need no copy.
  recovery_recipients = []

  # A destroy deletes all data, except for old data that a restore has set aside.
  deletion_protection = false
  on_destroy          = "purge"
}

# A kubeconfig for kubectl on this machine. Its credentials are valid for a day, and an apply renews them.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = "${local.directory}/kubeconfig"
}
