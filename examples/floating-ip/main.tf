# A control plane on three hosts behind a floating IP: an address of the hoster, whose API has to learn which server gets its
# packets. keepalived decides which host has the address, and `move-ip` informs the API of Hetzner Cloud; for another hoster, change that
# script. The address needs no common network: the hosts only have to reach each other, also by VRRP (protocol 112 of IP).
#
# First, put the script on each host, and next to it a file with the token of the API, which only root reads:
#
#     scp move-ip root@10.0.0.11:/usr/local/sbin/
#     echo 'header = "Authorization: Bearer TOKEN"' | ssh root@10.0.0.11 'umask 077; cat >/etc/move-ip.conf'
#
# Then
#
#     terraform init
#     terraform apply -var-file=hosts.tfvars
#
# where hosts.tfvars has at least
#
#     hosts = {
#       a = { address = "10.0.0.11", server_id = 4711 }
#       b = { address = "10.0.0.12", server_id = 4712 }
#       c = { address = "10.0.0.13", server_id = 4713 }
#     }
#     interface      = "enp7s0"
#     floating_ip    = "198.51.100.7"
#     floating_ip_id = 815
#
# `journalctl -u address-change-floating` on a host shows what the script did.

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
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = "floating"
  etcd_version       = "3.6.16"
  kubernetes_version = "1.34.4"
  endpoint           = "${var.floating_ip}:6443"

  # By default, etcd and API servers run on all hosts.
  hosts               = { for name, host in var.hosts : name => { address = host.address } }
  load_balancer_nodes = keys(var.hosts)

  virtual_ip = {
    address   = "${var.floating_ip}/32"
    router_id = var.router_id
    # The address is in no network of the hosts, so nothing else shows where it belongs.
    interface = var.interface

    on_change = {
      command = concat(
        ["/usr/local/sbin/move-ip", "{host}", tostring(var.floating_ip_id)],
        [for name, host in var.hosts : "${name}=${host.server_id}"],
      )
    }
  }

  deletion_protection = var.deletion_protection
}

# For kubectl on this machine. The credentials are valid for a day; an apply renews them.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = coalesce(var.kubeconfig, abspath("${path.root}/kubeconfig"))
}

output "kubeconfig" {
  description = "File for kubectl: `kubectl --kubeconfig $(terraform output -raw kubeconfig) get namespaces`."
  value       = ha_kubeconfig_file.admin.path
}
