# A control plane on hosts reached over SSH: etcd and API servers on three or five hosts, behind two load balancers that share a
# virtual IP. The hosts need Linux with systemd. HAProxy and keepalived are installed with their package manager.
#
#     terraform init
#     terraform apply -var-file=hosts.tfvars
#
# where hosts.tfvars contains at least
#
#     hosts      = { a = "10.0.0.11", b = "10.0.0.12", c = "10.0.0.13", lb1 = "10.0.0.21", lb2 = "10.0.0.22" }
#     virtual_ip = "10.0.0.100/24"
#
#     recovery_recipients = ["age1…"]
#
# Add a name to `members` to grow the control plane, remove one to shrink it; change an address in `hosts` to replace a host.

terraform {
  required_version = ">= 1.11"

  required_providers {
    ha = {
      source = "terraform-ha/ha"
    }
  }
}

provider "ha" {
  ssh = {
    user             = var.ssh_user
    private_key_file = var.ssh_private_key_file
    known_hosts_file = var.ssh_known_hosts_file
  }

  artifacts = { directory = var.artifacts_directory }

  # The provider reads the TSIG secret from the environment variable HA_TSIG_SECRET.
  dns = var.dns_zone == null ? null : { rfc2136 = { servers = [var.dns_server], key_name = var.dns_key_name } }
}

locals {
  virtual_address = split("/", var.virtual_ip)[0]
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = var.name
  etcd_version       = var.etcd_version
  kubernetes_version = var.kubernetes_version
  endpoint           = "${var.dns_zone == null ? local.virtual_address : "api.${var.dns_zone}"}:6443"

  hosts               = { for name, address in var.hosts : name => { address = address, host_key = lookup(var.host_keys, name, null) } }
  etcd_members        = var.members
  control_plane_nodes = var.members

  load_balancer_nodes = var.load_balancers
  virtual_ip          = { address = var.virtual_ip, router_id = var.router_id }

  dns_zone = var.dns_zone
  # Add the virtual IP to the certificates, for clients that connect by address instead of by DNS name.
  extra_sans = [local.virtual_address]

  etcd_defragmentation = { schedule = "0 3 * * 0" }

  backup = {
    schedule  = "0 2 * * *"
    directory = "/srv/etcd-backups"
    retention = { last = 7, daily = 14 }
    triggers  = { now = var.take_snapshot }
  }
  restore = var.restore

  lost_hosts          = var.lost_hosts
  recovery_recipients = var.recovery_recipients
  deletion_protection = var.deletion_protection
}

# A kubeconfig for kubectl on this machine. Its credentials are valid for a day, and an apply renews them.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = coalesce(var.kubeconfig, abspath("${path.root}/kubeconfig"))
}
