# Hosts for tests: new directories on this machine, with loopback addresses.

terraform {
  # This module does not use the provider, but OpenTofu needs its source: the provider block of a test file applies to every run.
  required_providers {
    ha = {
      source = "terraform-ha/ha"
    }
  }
}

variable "artifacts_directory" {
  description = "Value for `artifacts.directory` of the provider. TF_VAR_artifacts_directory sets it for all tests."
  type        = string
  default     = null
}

variable "network" {
  description = "First three octets of the hosts' addresses. TF_VAR_network sets it for all tests."
  type        = string
  default     = "127.20.0"
}

variable "scratch_directory" {
  description = "Directory in which the hosts' root directories are created. TF_VAR_scratch_directory sets it for all tests."
  type        = string
  default     = "/tmp"
}

# Created once for each test file, and deleted after it.
resource "terraform_data" "directory" {
  input = "${var.scratch_directory}/control-plane-${substr(uuid(), 0, 8)}"

  lifecycle {
    ignore_changes = [input]
  }

  provisioner "local-exec" {
    when    = destroy
    command = "rm -rf -- '${self.output}'"
  }
}

output "artifacts_directory" {
  value = var.artifacts_directory
}

output "hosts" {
  value = {
    for index, name in ["a", "b", "c", "front"] : name => {
      address   = "${var.network}.${11 + index}"
      transport = "local"
      root      = "${terraform_data.directory.output}/${name}"
    }
  }
}
