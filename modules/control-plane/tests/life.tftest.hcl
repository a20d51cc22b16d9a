# A control plane on this machine: created, changed and destroyed.

run "setup" {
  module {
    source = "./tests/setup"
  }
}

provider "ha" {
  artifacts = { directory = run.setup.artifacts_directory }
}

variables {
  name                = "test"
  etcd_version        = "3.7.4"
  kubernetes_version  = "1.37.3"
  endpoint            = "api.example.test:6443"
  deletion_protection = false
  on_destroy          = "purge"

  recovery_recipients = []
}

run "starts_on_one_host" {
  variables {
    hosts               = run.setup.hosts
    etcd_members        = ["a"]
    control_plane_nodes = ["a"]
  }

  assert {
    condition     = output.etcd_endpoints == tolist(["https://${var.hosts["a"].address}:2379"])
    error_message = "The etcd endpoint is not the address of host a."
  }

  assert {
    condition     = startswith(output.etcd_ca_certificate, "-----BEGIN CERTIFICATE-----")
    error_message = "`etcd_ca_certificate` is not a certificate."
  }
}

run "adds_hosts_and_load_balancer" {
  variables {
    hosts               = run.setup.hosts
    etcd_members        = ["a", "b", "c"]
    control_plane_nodes = ["a", "b"]
    load_balancer_nodes = ["front"]
    backup              = { schedule = "0 0 1 1 *", directory = "/srv/etcd", retention = { last = 3 } }
  }

  assert {
    condition     = ha_etcd_backup.this[0].id != ""
    error_message = "The backup was not created."
  }

  assert {
    condition     = length(output.etcd_endpoints) == 3
    error_message = "Not every host has become an etcd member."
  }

  assert {
    condition     = keys(output.api_servers) == tolist(["a", "b"])
    error_message = "The API servers are not on hosts a and b."
  }

  assert {
    condition     = output.addresses == tolist([var.hosts["front"].address])
    error_message = "The load balancer does not have the address of its node."
  }

  assert {
    condition     = output.tolerated_failures == 0 && length(output.problems) == 0
    error_message = "A healthy cluster with one load balancer must report no problems and 0 tolerated failures."
  }
}

run "plans_no_changes" {
  command = plan

  variables {
    hosts               = run.setup.hosts
    etcd_members        = ["a", "b", "c"]
    control_plane_nodes = ["a", "b"]
    load_balancer_nodes = ["front"]
    backup              = { schedule = "0 0 1 1 *", directory = "/srv/etcd", retention = { last = 3 } }
  }

  # These values would be unknown if the plan changed their resources.
  assert {
    condition     = output.etcd.id != "" && startswith(output.etcd.ca_certificate, "-----BEGIN CERTIFICATE-----")
    error_message = "The plan changes the etcd cluster."
  }

  assert {
    condition     = output.control_plane.id != "" && startswith(output.ca_certificate, "-----BEGIN CERTIFICATE-----")
    error_message = "The plan changes the control plane."
  }

  assert {
    condition     = output.load_balancer.id != ""
    error_message = "The plan changes the load balancer."
  }
}

# The first etcd member and the first control plane node can be removed like any other.
run "removes_first_hosts" {
  variables {
    hosts               = run.setup.hosts
    etcd_members        = ["c"]
    control_plane_nodes = ["b"]
  }

  assert {
    condition     = output.etcd_endpoints == tolist(["https://${var.hosts["c"].address}:2379"])
    error_message = "The remaining etcd member is not on host c."
  }

  assert {
    condition     = output.api_servers == tomap({ b = "${var.hosts["b"].address}:6443" }) && output.load_balancer == null
    error_message = "The remaining API server is not on host b, or the load balancer still exists."
  }
}
