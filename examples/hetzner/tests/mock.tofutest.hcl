# OpenTofu runs this file instead of mock.tftest.hcl, because it gives all instances of a mocked resource the same values.
# The cluster therefore has one machine here.
# Both providers are mocked, so this test needs no credentials and contacts neither Hetzner nor a host.

mock_provider "ha" {}

# Other resources take these IDs as numbers.
mock_provider "hcloud" {
  mock_resource "hcloud_network" {
    defaults = { id = "1" }
  }

  mock_resource "hcloud_firewall" {
    defaults = { id = "2" }
  }

  mock_resource "hcloud_placement_group" {
    defaults = { id = "3" }
  }

  mock_resource "hcloud_server" {
    defaults = { id = "11", ipv4_address = "192.0.2.11" }
  }

  mock_resource "hcloud_load_balancer" {
    defaults = { id = "4", ipv4 = "192.0.2.100" }
  }
}

variables {
  admin_cidrs    = ["198.51.100.0/24"]
  backup_bucket  = { name = "example-backups", location = "fsn1" }
  backup_keys    = { access_key = "access", secret_key = "secret" }
  ssh_public_key = "ssh-ed25519 AAAA first"

  machines = {
    a = { role = "control-plane", location = "fsn1", address = "10.0.1.11", image = "debian-12" }
  }

  recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
}

run "plans_one_machine" {
  command = plan

  assert {
    condition     = local.endpoint == "10.0.1.250:6443" && !hcloud_load_balancer_network.api.enable_public_interface
    error_message = "By default, the API must be reachable in the private network only."
  }

  assert {
    condition = [
      for name, it in hcloud_server.this : name
      if hcloud_load_balancer_target.api.label_selector == "cluster=${it.labels.cluster},role=${it.labels.role}"
    ] == ["a"]
    error_message = "The load balancer must forward to the control plane machine."
  }
}
