# Both providers are mocked, so this test needs no credentials and contacts neither AWS nor a host.

mock_provider "ha" {}

mock_provider "aws" {
  mock_resource "aws_lb" {
    defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:123456789012:loadbalancer/net/prod-api/1" }
  }

  mock_resource "aws_lb_target_group" {
    defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:123456789012:targetgroup/prod-api/1" }
  }

  mock_resource "aws_s3_bucket" {
    defaults = { arn = "arn:aws:s3:::example-backups" }
  }
}

override_resource {
  target = aws_network_interface.this["a"]
  values = { private_ip = "10.0.1.11" }
}

override_resource {
  target = aws_eip.this["a"]
  values = { public_ip = "192.0.2.11" }
}

override_resource {
  target = aws_network_interface.this["b"]
  values = { private_ip = "10.0.2.12" }
}

override_resource {
  target = aws_eip.this["b"]
  values = { public_ip = "192.0.2.12" }
}

override_resource {
  target = aws_network_interface.this["c"]
  values = { private_ip = "10.0.3.13" }
}

override_resource {
  target = aws_eip.this["c"]
  values = { public_ip = "192.0.2.13" }
}

override_resource {
  target = aws_network_interface.this["w1"]
  values = { private_ip = "10.0.1.14" }
}

override_resource {
  target = aws_eip.this["w1"]
  values = { public_ip = "192.0.2.14" }
}

override_data {
  target = data.aws_network_interface.api["a"]
  values = { association = [{ public_ip = "192.0.2.101" }] }
}

override_data {
  target = data.aws_network_interface.api["b"]
  values = { association = [{ public_ip = "192.0.2.102" }] }
}

override_data {
  target = data.aws_network_interface.api["c"]
  values = { association = [{ public_ip = "192.0.2.103" }] }
}

variables {
  region         = "eu-central-1"
  admin_cidrs    = ["198.51.100.0/24"]
  dns_zone_id    = "Z0000000000000"
  dns_name       = "api.example.test"
  backup_bucket  = "example-backups"
  ssh_public_key = "ssh-ed25519 AAAA first"

  machines = {
    a  = { role = "control-plane", zone = "a", image = "ami-11111111" }
    b  = { role = "control-plane", zone = "b", image = "ami-11111111" }
    c  = { role = "control-plane", zone = "c", image = "ami-11111111" }
    w1 = { role = "worker", zone = "a", image = "ami-11111111" }
  }

  recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
}

run "plans_with_unknown_addresses" {
  command = plan

  assert {
    condition     = keys(aws_lb_target_group_attachment.api) == ["a", "b", "c"]
    error_message = "The load balancer must forward to the control plane machines only."
  }

  assert {
    condition     = !tobool(aws_lb_target_group.api.preserve_client_ip)
    error_message = "A control plane machine cannot reach itself through a load balancer that preserves client addresses."
  }
}

# The cluster itself is only planned: the provider would refuse the values that a mock invents for it.
run "creates_machines" {
  plan_options {
    target = [aws_instance.this, aws_lb_listener.api, aws_vpc_security_group_ingress_rule.api_from_machines]
  }

  assert {
    condition = alltrue([
      for rule in aws_vpc_security_group_ingress_rule.internal : rule.referenced_security_group_id == aws_security_group.control_plane.id
      if rule.from_port <= 2380 && 2379 <= rule.to_port
    ]) && !contains(aws_network_interface.this["w1"].security_groups, aws_security_group.control_plane.id)
    error_message = "Only control plane machines may reach etcd."
  }

  assert {
    condition     = aws_vpc_security_group_ingress_rule.api_from_machines["w1"].cidr_ipv4 == "192.0.2.14/32"
    error_message = "The load balancer must admit the public address of each machine."
  }

  assert {
    condition = (
      [for name, it in aws_instance.this : name if it.iam_instance_profile == aws_iam_instance_profile.control_plane.name] == ["a", "b", "c"]
      && alltrue([for it in jsondecode(aws_iam_role_policy.backups.policy).Statement : startswith(it.Resource, "arn:aws:s3:::example-backups")])
    )
    error_message = "Only control plane machines may have the role, and it must be limited to the bucket."
  }
}

run "changes_image_of_one_machine_and_ssh_key" {
  command = plan

  plan_options {
    replace = [aws_key_pair.admin]
  }

  variables {
    ssh_public_key = "ssh-ed25519 AAAA second"

    machines = {
      a  = { role = "control-plane", zone = "a", image = "ami-11111111" }
      b  = { role = "control-plane", zone = "b", image = "ami-22222222" }
      c  = { role = "control-plane", zone = "c", image = "ami-11111111" }
      w1 = { role = "worker", zone = "a", image = "ami-11111111" }
    }
  }

  assert {
    condition     = [for name, it in aws_instance.this : name if it.ami != "ami-11111111"] == ["b"]
    error_message = "A new image must change one machine only."
  }

  # If the instances took the name of the new key pair, it would be unknown here, and the assertion would fail.
  assert {
    condition     = aws_instance.this["a"].key_name != ""
    error_message = "A new SSH key must not replace existing machines."
  }

  assert {
    condition     = local.hosts["a"] == { address = "192.0.2.11", instance_id = aws_instance.this["a"].id, zone = "eu-central-1a" }
    error_message = "Each host must have its Elastic IP and the ID of its instance."
  }
}
