# A control plane on three hosts: each runs an etcd member, an API server and a load balancer, and one of them holds the
# virtual IP that clients use. It tolerates the loss of any one host.
#
#     terraform init
#     terraform apply -var 'hosts={ a = "10.0.0.11", b = "10.0.0.12", c = "10.0.0.13" }' -var virtual_ip=10.0.0.100/24 \
#       -var 'recovery_recipients=["age1…"]'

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
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = "stacked"
  etcd_version       = var.etcd_version
  kubernetes_version = var.kubernetes_version
  # The load balancers listen on the virtual IP and the API servers on the address of their host, so both can use port 6443.
  endpoint = "${split("/", var.virtual_ip)[0]}:6443"

  # By default, etcd and API servers run on all hosts.
  hosts                = { for name, address in var.hosts : name => { address = address } }
  load_balancer_nodes  = keys(var.hosts)
  load_balancer_engine = var.load_balancer_engine
  virtual_ip           = { address = var.virtual_ip, router_id = var.router_id }

  lost_hosts          = var.lost_hosts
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
