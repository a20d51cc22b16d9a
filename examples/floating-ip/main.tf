# A control plane on three hosts behind a floating IP, which the hosting provider routes to one server at a time. keepalived decides
# which host holds the address, and the script `move-ip` reports that host to the Hetzner Cloud API. For another hosting provider,
# adapt the script. The hosts do not need a shared network, but must reach each other, including over VRRP (IP protocol 112).
#
# First, copy the script to each host, and store the API token there in a file that only root can read:
#
#     scp move-ip root@10.0.0.11:/usr/local/sbin/
#     echo 'header = "Authorization: Bearer TOKEN"' | ssh root@10.0.0.11 'umask 077; cat >/etc/move-ip.conf'
#
# Then
#
#     terraform init
#     terraform apply -var-file=hosts.tfvars
#
# where hosts.tfvars contains at least
#
#     recovery_recipients = ["age1…"]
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
# To see the script's output, run `journalctl -u address-change-floating` on a host.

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
  etcd_version       = "3.7.4"
  kubernetes_version = "1.37.3"
  endpoint           = "${var.floating_ip}:6443"

  # By default, etcd and API servers run on all hosts.
  hosts               = { for name, host in var.hosts : name => { address = host.address } }
  load_balancer_nodes = keys(var.hosts)

  virtual_ip = {
    address   = "${var.floating_ip}/32"
    router_id = var.router_id
    # The floating IP is outside the hosts' subnets, so name its interface explicitly.
    interface = var.interface

    on_change = {
      command = concat(
        ["/usr/local/sbin/move-ip", "{host}", tostring(var.floating_ip_id)],
        [for name, host in var.hosts : "${name}=${host.server_id}"],
      )
    }
  }

  recovery_recipients = var.recovery_recipients
  deletion_protection = var.deletion_protection
}

# A kubeconfig for kubectl on this machine. Its credentials are valid for a day, and an apply renews them.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = coalesce(var.kubeconfig, abspath("${path.root}/kubeconfig"))
}

output "kubeconfig" {
  description = "Path of the kubeconfig file. Usage: `kubectl --kubeconfig $(terraform output -raw kubeconfig) get namespaces`."
  value       = ha_kubeconfig_file.admin.path
}
