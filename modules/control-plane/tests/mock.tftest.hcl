# A test as users of the module would write it: a mocked provider, without hosts, credentials or values for computed attributes.

mock_provider "ha" {}

variables {
  name                = "test"
  etcd_version        = "3.7.4"
  kubernetes_version  = "1.37.3"
  endpoint            = "api.example.test:6443"
  hosts               = { a = { address = "10.0.0.11" }, b = { address = "10.0.0.12" }, c = { address = "10.0.0.13" } }
  load_balancer_nodes = ["a", "b"]
  virtual_ip          = { address = "10.0.0.100/24", router_id = 71 }
  dns_zone            = "example.test"
  backup              = { schedule = "0 2 * * *", directory = "/srv/etcd", retention = { daily = 14 } }

  # When the module under test is the root module, Terraform requires a value for every ephemeral variable to run an apply.
  etcd_environment_wo         = {}
  etcd_environment_wo_version = 1
  component_environment_wo    = {}
  ca_private_keys_wo          = {}
  serving_private_keys_wo     = []
  webhook_kubeconfigs_wo      = {}
  registry_passwords_wo       = {}

  recovery_recipients = []
}

run "plans_with_mocks" {
  command = plan

  assert {
    condition     = output.endpoint == "api.example.test:6443"
    error_message = "The output `endpoint` is not the configured endpoint."
  }

  assert {
    condition     = length(ha_etcd_cluster.this.members) == 3 && ha_load_balancer.this[0].port == 6443
    error_message = "The plan does not have three etcd members and a load balancer on port 6443."
  }
}

run "preinstalls_software_of_each_role" {
  command = plan

  variables {
    control_plane_nodes = ["b", "c"]
  }

  assert {
    condition     = join(" ", keys(ha_preinstall.control_plane.hosts)) == "b c" && ha_preinstall.control_plane.kubernetes_version == "1.37.3"
    error_message = "Kubernetes is not installed early on exactly the control plane nodes."
  }

  assert {
    condition     = join(" ", keys(ha_preinstall.load_balancer[0].hosts)) == "a b" && ha_preinstall.load_balancer[0].load_balancer.keepalived
    error_message = "The packages with keepalived are not installed early on exactly the load balancer nodes."
  }
}

run "prepares_machine_destroy_by_default" {
  command = plan

  assert {
    condition     = length(ha_machines.this) == 1
    error_message = "By default, machines are not taken out of service before Terraform destroys them."
  }
}

run "applies_with_mocks" {
  assert {
    condition     = ha_dns_record.this[0].name == "api" && output.control_plane.id != ""
    error_message = "The apply did not create the DNS record `api` and the control plane."
  }
}
