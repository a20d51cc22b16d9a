# A cluster on EC2 instances, behind a network load balancer and a Route 53 name, with etcd snapshots in S3. See README.md.

terraform {
  required_version = ">= 1.11"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.46"
    }
    ha = {
      source = "terraform-ha/ha"
    }
  }
}

provider "aws" {
  region = var.region

  default_tags {
    tags = { cluster = var.name }
  }
}

provider "ha" {
  # The private key comes from the SSH agent or from HA_SSH_PRIVATE_KEY. An instance generates its host key at the first boot, so the
  # key cannot be known in advance.
  ssh = { user = var.ssh_user, host_key_policy = "accept-new" }

  object_stores = {
    backups = { s3 = { bucket = aws_s3_bucket.backups.bucket, region = var.region, instance_role = true } }
  }
}

locals {
  control_plane = toset([for name, machine in var.machines : name if machine.role == "control-plane"])
  workers       = setsubtract(keys(var.machines), local.control_plane)

  # A replaced instance keeps its addresses, so only `instance_id` tells the provider that the machine is new.
  hosts = {
    for name, instance in aws_instance.this : name => {
      address     = aws_eip.this[name].public_ip
      instance_id = instance.id
      zone        = "${var.region}${var.machines[name].zone}"
    }
  }
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = var.name
  etcd_version       = "3.7.4"
  kubernetes_version = "1.37.3"

  hosts                  = { for name in local.control_plane : name => local.hosts[name] }
  nodes                  = { for name in local.workers : name => local.hosts[name] }
  addresses              = { for name, interface in aws_network_interface.this : name => interface.private_ip }
  control_plane_as_nodes = true

  # Kubelets connect to the endpoint, so nodes wait until the load balancer forwards their connections.
  endpoint = "${aws_route53_record.api.name}:6443"
  endpoint_depends_on = concat(
    [aws_lb_listener.api.arn, aws_vpc_security_group_egress_rule.load_balancer.id],
    [for attachment in aws_lb_target_group_attachment.api : attachment.id],
    [for rule in aws_vpc_security_group_ingress_rule.api_from_machines : rule.id],
  )

  # Pods reach the API through the load balancer, whose health checks then protect them too. Kubelets use a proxy on their own node,
  # which notices a failed API server sooner than the load balancer does.
  service_endpoints = { addresses = [for it in data.aws_network_interface.api : it.association[0].public_ip], port = 6443 }
  node_pool         = { api_proxy = {} }

  # The load balancer needs two failed health checks, about 10 s, to notice that an API server is stopping. This is twice that time.
  shutdown_delay = "20s"

  backup = {
    store         = "backups"
    retention     = { hourly = 24, daily = 14 }
    restore_drill = { schedule = "30 4 * * 1" }
  }

  recovery_recipients = var.recovery_recipients
  deletion_protection = var.deletion_protection
}

# A kubeconfig for kubectl on this machine. Its credentials are valid for a day, and an apply renews them. Omit it in a pipeline.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = abspath("${path.root}/kubeconfig")
}
