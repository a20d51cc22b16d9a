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

  mock_resource "hcloud_load_balancer" {
    defaults = { id = "4", ipv4 = "192.0.2.100" }
  }
}

override_resource {
  target = hcloud_server.this["a"]
  values = { id = "11", ipv4_address = "192.0.2.11" }
}

override_resource {
  target = hcloud_server.this["b"]
  values = { id = "12", ipv4_address = "192.0.2.12" }
}

override_resource {
  target = hcloud_server.this["c"]
  values = { id = "13", ipv4_address = "192.0.2.13" }
}

override_resource {
  target = hcloud_server.this["w1"]
  values = { id = "14", ipv4_address = "192.0.2.14" }
}

variables {
  admin_cidrs    = ["198.51.100.0/24"]
  backup_bucket  = { name = "example-backups", location = "fsn1" }
  backup_keys    = { access_key = "access", secret_key = "secret" }
  ssh_public_key = "ssh-ed25519 AAAA first"

  machines = {
    a  = { role = "control-plane", location = "fsn1", address = "10.0.1.11", image = "debian-12" }
    b  = { role = "control-plane", location = "fsn1", address = "10.0.1.12", image = "debian-12" }
    c  = { role = "control-plane", location = "fsn1", address = "10.0.1.13", image = "debian-12" }
    w1 = { role = "worker", location = "fsn1", address = "10.0.1.21", image = "debian-12" }
  }

  recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
}

run "plans_with_unknown_addresses" {
  command = plan

  assert {
    condition     = local.endpoint == "10.0.1.250:6443" && !hcloud_load_balancer_network.api.enable_public_interface
    error_message = "By default, the API must be reachable in the private network only."
  }

  assert {
    condition = [
      for name, it in hcloud_server.this : name
      if hcloud_load_balancer_target.api.label_selector == "cluster=${it.labels.cluster},role=${it.labels.role}"
    ] == ["a", "b", "c"]
    error_message = "The load balancer must forward to the control plane machines only."
  }
}

# The cluster itself is only planned: the provider would refuse the values that a mock invents for it.
run "creates_machines" {
  plan_options {
    target = [hcloud_firewall.this, hcloud_server.this, hcloud_load_balancer_target.api]
  }

  assert {
    condition = (
      alltrue([for it in hcloud_server.this : contains(it.firewall_ids, 2)])
      && alltrue([for it in hcloud_firewall.this.rule : it.port == "22" && it.source_ips == var.admin_cidrs])
    )
    error_message = "The public interface of each server must admit only SSH, from `admin_cidrs`."
  }
}

run "changes_image_of_one_machine_and_ssh_key" {
  command = plan

  plan_options {
    replace = [hcloud_ssh_key.admin]
  }

  variables {
    ssh_public_key = "ssh-ed25519 AAAA second"

    machines = {
      a  = { role = "control-plane", location = "fsn1", address = "10.0.1.11", image = "debian-12" }
      b  = { role = "control-plane", location = "fsn1", address = "10.0.1.12", image = "debian-13" }
      c  = { role = "control-plane", location = "fsn1", address = "10.0.1.13", image = "debian-12" }
      w1 = { role = "worker", location = "fsn1", address = "10.0.1.21", image = "debian-12" }
    }
  }

  assert {
    condition     = [for name, it in hcloud_server.this : name if it.image != "debian-12"] == ["b"]
    error_message = "A new image must change one machine only."
  }

  # If the servers took the ID of the new key, it would be unknown here, and the assertion would fail.
  assert {
    condition     = hcloud_server.this["a"].ssh_keys[0] != ""
    error_message = "A new SSH key must not replace existing machines."
  }

  assert {
    condition     = local.hosts["a"] == { address = "192.0.2.11", instance_id = "11", zone = "fsn1" }
    error_message = "Each host must have its public address and the ID of its server."
  }
}

run "uses_public_address_on_request" {
  command = plan

  variables {
    public_api = true
  }

  assert {
    condition     = local.endpoint == "192.0.2.100:6443" && hcloud_load_balancer_network.api.enable_public_interface
    error_message = "With `public_api`, the endpoint must be the public address of the load balancer."
  }
}
