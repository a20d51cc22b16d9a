# OpenTofu runs this file instead of mock.tftest.hcl, because it gives all instances of a mocked resource the same values.
# The cluster therefore has one machine here.
# Both providers are mocked, so this test needs no credentials and contacts neither AWS nor a host.

mock_provider "ha" {}

mock_provider "aws" {
  mock_resource "aws_network_interface" {
    defaults = { private_ip = "10.0.1.11" }
  }

  mock_resource "aws_eip" {
    defaults = { public_ip = "192.0.2.11" }
  }

  mock_data "aws_network_interface" {
    defaults = { association = [{ public_ip = "192.0.2.101" }] }
  }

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

variables {
  region         = "eu-central-1"
  admin_cidrs    = ["198.51.100.0/24"]
  dns_zone_id    = "Z0000000000000"
  dns_name       = "api.example.test"
  backup_bucket  = "example-backups"
  ssh_public_key = "ssh-ed25519 AAAA first"

  machines = {
    a = { role = "control-plane", zone = "a", image = "ami-11111111" }
  }

  recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
}

run "plans_one_machine" {
  command = plan

  assert {
    condition     = keys(aws_lb_target_group_attachment.api) == ["a"]
    error_message = "The load balancer must forward to the control plane machine."
  }

  assert {
    condition     = !tobool(aws_lb_target_group.api.preserve_client_ip)
    error_message = "A control plane machine cannot reach itself through a load balancer that preserves client addresses."
  }
}
