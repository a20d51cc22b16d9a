# A cluster on Hetzner Cloud servers in a private network, behind a load balancer, with etcd snapshots in Object Storage. See README.md.

terraform {
  required_version = ">= 1.11"

  required_providers {
    ha = {
      source = "terraform-ha/ha"
    }
    hcloud = {
      source  = "hetznercloud/hcloud"
      version = "~> 1.54"
    }
  }
}

# The API token comes from HCLOUD_TOKEN.
provider "hcloud" {}

provider "ha" {
  # The private key comes from the SSH agent or from HA_SSH_PRIVATE_KEY. A server generates its host key at the first boot, so the key
  # cannot be known in advance.
  ssh = { host_key_policy = "accept-new" }

  object_stores = {
    backups = {
      s3 = {
        bucket   = var.backup_bucket.name
        region   = var.backup_bucket.location
        endpoint = "https://${var.backup_bucket.location}.your-objectstorage.com"
        prefix   = "${var.name}/"

        access_key = var.backup_keys.access_key
        secret_key = var.backup_keys.secret_key
      }
    }
  }
}

locals {
  control_plane = toset([for name, machine in var.machines : name if machine.role == "control-plane"])
  workers       = setsubtract(keys(var.machines), local.control_plane)

  # A replaced server keeps its private address and may get the same public one, so only `instance_id` tells the provider that the
  # machine is new.
  hosts = {
    for name, server in hcloud_server.this : name => {
      address     = server.ipv4_address
      instance_id = server.id
      zone        = var.machines[name].location
    }
  }

  endpoint = "${var.public_api ? hcloud_load_balancer.api.ipv4 : hcloud_load_balancer_network.api.ip}:6443"
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = var.name
  etcd_version       = "3.7.4"
  kubernetes_version = "1.37.3"

  hosts                  = { for name in local.control_plane : name => local.hosts[name] }
  nodes                  = { for name in local.workers : name => local.hosts[name] }
  addresses              = { for name, attachment in hcloud_server_network.this : name => attachment.ip }
  control_plane_as_nodes = true

  # Kubelets connect to the endpoint, so nodes wait until the load balancer forwards their connections.
  endpoint            = local.endpoint
  endpoint_depends_on = [hcloud_load_balancer_service.api.id, hcloud_load_balancer_target.api.id]

  # Pods reach the API through the load balancer, whose health checks then protect them too. Kubelets use a proxy on their own node,
  # which notices a failed API server sooner than the load balancer does.
  service_endpoints = { addresses = [hcloud_load_balancer_network.api.ip], port = 6443 }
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
