# One control plane host and a pool of workers, with the inputs that examples/cluster does not pass to the module.

terraform {
  required_providers {
    ha = {
      source = "terraform-ha/ha"
    }
  }
}

variable "etcd_version" { type = string }
variable "kubernetes_version" { type = string }
variable "hosts" { type = map(string) }
variable "nodes" { type = any }
variable "node_pool" { type = any }
variable "ssh_private_key_file" { type = string }
variable "ssh_known_hosts_file" { type = string }
variable "artifacts_directory" { type = string }
variable "kubeconfig" { type = string }

variable "addresses" {
  type    = map(string)
  default = {}
}

variable "registry_passwords" {
  type      = map(string)
  default   = {}
  ephemeral = true
}

variable "connect_timeout" {
  type    = string
  default = null
}

provider "ha" {
  ssh = {
    user             = "root"
    private_key_file = var.ssh_private_key_file
    known_hosts_file = var.ssh_known_hosts_file
    connect_timeout  = var.connect_timeout
  }

  artifacts = { directory = var.artifacts_directory }
}

module "control_plane" {
  source = "../../../../modules/control-plane"

  name               = "cluster"
  etcd_version       = var.etcd_version
  kubernetes_version = var.kubernetes_version
  endpoint           = "${one(values(var.hosts))}:6443"

  recovery_recipients    = []
  control_plane_as_nodes = false

  hosts               = { for name, address in var.hosts : name => { address = address } }
  load_balancer_nodes = []

  nodes                 = var.nodes
  addresses             = var.addresses
  node_pool             = var.node_pool
  registry_passwords_wo = var.registry_passwords
  deletion_protection   = true
}

resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = var.kubeconfig
}
