locals {
  hosts = { for name, it in aws_instance.control_plane : name => { address = it.private_ip, instance_id = it.id } }
}

resource "ha_machines" "this" {
  hosts = local.hosts
}

resource "ha_etcd_cluster" "this" {
  name    = "prod"
  version = "3.7.4"
  members = { for name, host in local.hosts : name => { host = host } }

  # The cluster is updated only after `ha_machines` has cleared its marks.
  depends_on = [ha_machines.this]
}
