# A complete cluster: a control plane with a virtual IP, worker nodes, flannel as the pod network, and an application. The control
# plane hosts must be on one layer 2 network. The Helm provider installs flannel and the application in the same apply.
#
#     terraform init
#     terraform apply -var 'hosts={ a = "10.0.0.11", b = "10.0.0.12", c = "10.0.0.13" }' -var virtual_ip=10.0.0.100/24 \
#       -var 'nodes={ w1 = "10.0.0.31", w2 = "10.0.0.32" }' -var 'recovery_recipients=["age1…"]'
#     curl http://10.0.0.31:30080/hostname

terraform {
  required_version = ">= 1.11"

  required_providers {
    ha = {
      source = "terraform-ha/ha"
    }
    helm = {
      source  = "hashicorp/helm"
      version = "~> 3.1"
    }
  }
}

provider "ha" {
  ssh = {
    user             = var.ssh_user
    private_key_file = var.ssh_private_key_file
    known_hosts_file = var.ssh_known_hosts_file
    bastions         = var.bastion == null ? null : [{ address = var.bastion }]
  }

  artifacts = { directory = var.artifacts_directory }
}

locals {
  # For a trial, a single host without a load balancer is enough.
  is_single = length(var.hosts) == 1
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = "cluster"
  etcd_version       = "3.7.4"
  kubernetes_version = var.kubernetes_version
  emulated_version   = var.emulated_version
  # The load balancers listen on the virtual IP and the API servers on the address of their host, so both can use port 6443.
  endpoint = "${local.is_single ? one(values(var.hosts)) : split("/", var.virtual_ip)[0]}:6443"

  # By default, etcd and API servers run on all hosts.
  hosts               = { for name, address in var.hosts : name => { address = address } }
  load_balancer_nodes = local.is_single ? [] : keys(var.hosts)
  virtual_ip          = local.is_single ? null : { address = var.virtual_ip, router_id = var.router_id }

  nodes                  = { for name, address in var.nodes : name => { address = address } }
  control_plane_as_nodes = true
  node_pool              = var.node_pool
  maintenance            = var.maintenance

  rotations              = { for key in ["ca", "front_proxy_ca", "encryption_key", "service_account_key"] : key => var.key_generation }
  etcd_rotations         = { ca = var.key_generation }
  trust_previous_ca      = var.trust_previous_ca
  etcd_trust_previous_ca = var.trust_previous_ca

  recovery_recipients = var.recovery_recipients
  deletion_protection = var.deletion_protection
}

# A kubeconfig for kubectl on this machine. Its credentials are valid for a day, and an apply renews them.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = coalesce(var.kubeconfig, abspath("${path.root}/kubeconfig"))
}

# Credentials for the Helm provider, which are stored neither in the plan nor in the state. They must outlast an apply that drains
# every node.
ephemeral "ha_kubeconfig" "helm" {
  cluster = module.control_plane.cluster
  ttl     = "4h"

  # Behind a bastion, Helm reaches the API through the SSH connections too.
  tunnel = var.bastion != null
}

provider "helm" {
  kubernetes = {
    host                   = ephemeral.ha_kubeconfig.helm.host
    tls_server_name        = ephemeral.ha_kubeconfig.helm.tls_server_name
    cluster_ca_certificate = ephemeral.ha_kubeconfig.helm.cluster_ca_certificate
    client_certificate     = ephemeral.ha_kubeconfig.helm.client_certificate
    client_key             = ephemeral.ha_kubeconfig.helm.client_key
  }
}

resource "helm_release" "flannel" {
  name      = "flannel"
  namespace = "kube-system"
  chart     = "${path.module}/charts/flannel"

  # The credentials depend only on the control plane. The release also needs the load balancer and the nodes.
  depends_on = [module.control_plane]
}

resource "helm_release" "hello" {
  name      = "hello"
  namespace = "default"
  chart     = "${path.module}/charts/hello"

  depends_on = [helm_release.flannel]
}

output "kubeconfig" {
  description = "Path of the kubeconfig file. Usage: `kubectl --kubeconfig $(terraform output -raw kubeconfig) get namespaces`."
  value       = ha_kubeconfig_file.admin.path
}
