# Every type that connects to hosts. `links` can stand in for the references between the resources, so that the failure of one resource
# does not keep Terraform from trying the others.

variable "hosts" { type = map(string) }
variable "node_pool" { type = any }

variable "links" {
  type    = any
  default = null
}

variable "operation" {
  type    = string
  default = "refresh"
}

locals {
  hosts      = { for name, address in var.hosts : name => { host = { address = address } } }
  names      = toset(var.operation == "create" ? ["prod", "new"] : ["prod"])
  is_changed = var.operation == "update"
  is_opened  = var.operation == "open"
}

resource "ha_etcd_cluster" "this" {
  for_each = local.names

  name                = each.key
  version             = "@ETCD@"
  members             = local.hosts
  quota_backend_bytes = local.is_changed ? 128 * 1024 * 1024 : 64 * 1024 * 1024
  deletion_protection = false
}

resource "ha_control_plane" "this" {
  for_each = local.names

  name                = each.key
  version             = "@KUBERNETES@"
  endpoint            = "${var.hosts.a}:6443"
  etcd                = local.etcd
  nodes               = { a = local.hosts.a }
  recovery_recipients = []
  shutdown_delay      = local.is_changed ? "1s" : "0s"
  deletion_protection = false
}

resource "ha_load_balancer" "this" {
  for_each = local.names

  name         = each.key
  port         = local.is_changed ? 8443 : 7443
  nodes        = local.hosts
  backends     = { a = "${var.hosts.a}:6443" }
  health_check = { ca_certificate = local.control_plane.ca_certificate }
}

resource "ha_etcd_backup" "this" {
  for_each = local.names

  name      = each.key
  cluster   = local.etcd
  schedule  = local.is_changed ? "0 0 2 1 *" : "0 0 1 1 *"
  directory = "/srv/${each.key}"
  retention = { last = 2 }
}

resource "ha_node_pool" "this" {
  for_each = local.names

  name                = each.key
  version             = "@KUBERNETES@"
  control_plane       = local.control_plane
  nodes               = { b = local.hosts.b }
  labels              = { changed = local.is_changed }
  kubelet             = var.node_pool.kubelet
  container_runtime   = var.node_pool.container_runtime
  network_addons      = false
  deletion_protection = false
}

resource "ha_kubeconfig_file" "this" {
  for_each = local.names

  control_plane = local.control_plane
  path          = abspath("kubeconfig-${each.key}")
  user          = local.is_changed ? "other" : "admin"
}

resource "ha_maintenance" "this" {
  triggers      = { changed = local.is_changed }
  reboot        = true
  etcd          = local.etcd
  control_plane = local.control_plane
  timeouts      = { update = "10s" }
}

data "ha_etcd_status" "this" { cluster = local.etcd }
data "ha_control_plane_status" "this" { control_plane = local.control_plane }
data "ha_load_balancer_status" "this" { load_balancer = local.load_balancer }

data "ha_etcd_snapshots" "this" {
  cluster   = local.etcd
  directory = "/srv/prod"
}

ephemeral "ha_etcd_client" "this" {
  count   = local.is_opened ? 1 : 0
  cluster = local.etcd
}

ephemeral "ha_kubeconfig" "this" {
  count         = local.is_opened ? 1 : 0
  control_plane = local.control_plane
}

ephemeral "ha_node_join" "this" {
  count         = local.is_opened ? 1 : 0
  control_plane = local.control_plane
}

output "links" {
  value = { etcd = local.etcd, control_plane = local.control_plane, load_balancer = local.load_balancer }
}
