# One cluster with every service that the provider installs. Faults are made on c (etcd, backup), d (control plane) and w (load
# balancers, node), so that each layer can be broken without the others.

terraform {
  required_providers {
    ha = { source = "terraform-ha/ha" }
  }
}

variable "etcd_version" { type = string }
variable "kubernetes_version" { type = string }
variable "hosts" { type = map(string) }
variable "virtual_ip" { type = string }
variable "node_pool" { type = any }
variable "store" { type = string }
variable "ssh_private_key_file" { type = string }
variable "ssh_known_hosts_file" { type = string }
variable "artifacts_directory" { type = string }

provider "ha" {
  ssh = {
    private_key_file = var.ssh_private_key_file
    known_hosts_file = var.ssh_known_hosts_file
    connect_timeout  = "5s"
  }

  artifacts = { directory = var.artifacts_directory }

  object_stores = {
    lab = { s3 = { bucket = "backups", endpoint = var.store, access_key = "lab", secret_key = "lab-secret" } }
  }
}

locals {
  hosts = { for name, address in var.hosts : name => { address = address } }
}

module "control_plane" {
  source = "../../../modules/control-plane"

  name               = "prod"
  etcd_version       = var.etcd_version
  kubernetes_version = var.kubernetes_version
  endpoint           = "${split("/", var.virtual_ip)[0]}:6443"

  recovery_recipients = []

  hosts               = local.hosts
  etcd_members        = ["a", "b", "c"]
  control_plane_nodes = ["a", "d"]
  load_balancer_nodes = ["b", "w"]
  nodes               = { w = local.hosts.w }
  node_pool           = var.node_pool

  virtual_ip            = { address = var.virtual_ip, router_id = 71 }
  virtual_ip_priorities = { b = 200, w = 100 }

  etcd_quota_backend_bytes = 64 * 1024 * 1024
  backup                   = { schedule = "0 2 * * *", store = "lab", retention = { last = 2 } }
  shutdown_delay           = "0s"
}

resource "ha_load_balancer" "second" {
  name     = "second"
  engine   = "nginx"
  port     = 7443
  nodes    = { for name in ["b", "w"] : name => { host = local.hosts[name] } }
  backends = module.control_plane.api_servers

  health_check = { ca_certificate = module.control_plane.ca_certificate }

  # One package manager at a time.
  depends_on = [module.control_plane]
}

# As in the guide "Monitoring".
check "redundancy" {
  assert {
    condition     = module.control_plane.tolerated_failures >= 1
    error_message = "No host can fail now:\n${join("\n", module.control_plane.problems)}"
  }
}
