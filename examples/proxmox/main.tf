# A cluster on virtual machines of Proxmox VE, behind a virtual IP. See README.md.

terraform {
  required_version = ">= 1.11"

  required_providers {
    ha = {
      source = "terraform-ha/ha"
    }
    proxmox = {
      source  = "bpg/proxmox"
      version = "~> 0.111.1"
    }
  }
}

# The address and the token come from PROXMOX_VE_ENDPOINT and PROXMOX_VE_API_TOKEN.
provider "proxmox" {}

provider "ha" {
  # The private key comes from the SSH agent or from HA_SSH_PRIVATE_KEY. A machine generates its host key at the first boot, so the key
  # cannot be known in advance.
  ssh = { user = local.user, host_key_policy = "accept-new" }
}

locals {
  user          = "ops"
  control_plane = toset([for name, machine in var.machines : name if machine.role == "control-plane"])
  workers       = setsubtract(keys(var.machines), local.control_plane)

  # Machines on one server fail together, so the server is their zone.
  hosts = {
    for name, machine in var.machines : name => {
      address     = machine.address
      instance_id = terraform_data.instance[name].id
      zone        = machine.server
    }
  }
}

module "control_plane" {
  source = "../../modules/control-plane"

  name               = var.name
  etcd_version       = "3.7.4"
  kubernetes_version = "1.37.3"
  endpoint           = "${var.virtual_ip}:6443"

  hosts                  = { for name in local.control_plane : name => local.hosts[name] }
  nodes                  = { for name in local.workers : name => local.hosts[name] }
  control_plane_as_nodes = true

  load_balancer_nodes = local.control_plane
  virtual_ip          = { address = "${var.virtual_ip}/${var.network.prefix_length}", router_id = var.router_id }

  recovery_recipients = var.recovery_recipients
  deletion_protection = var.deletion_protection
}

# A kubeconfig for kubectl on this machine. Its credentials are valid for a day, and an apply renews them. Omit it in a pipeline.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = abspath("${path.root}/kubeconfig")
}

output "recovery_bundle" {
  description = "Keys of the control plane, encrypted to `recovery_recipients`. Each snapshot contains them too."
  value       = module.control_plane.recovery_bundle
}
