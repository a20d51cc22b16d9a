# Invalid variable values, which validation must reject before any resource is planned.

provider "ha" {}

variables {
  name               = "test"
  etcd_version       = "3.7.4"
  kubernetes_version = "1.37.3"
  endpoint           = "api.example.test:6443"
  hosts = {
    a = { address = "127.20.0.21", transport = "local", root = "/nonexistent/a" }
    b = { address = "127.20.0.22", transport = "local", root = "/nonexistent/b" }
    c = { address = "127.20.0.23", transport = "local", root = "/nonexistent/c" }
  }

  recovery_recipients = []

  control_plane_as_nodes = false
}

run "rejects_invalid_values" {
  command = plan

  variables {
    name                  = "Prod"
    etcd_version          = "v3.6"
    kubernetes_version    = "1.34"
    endpoint              = "api.example.test"
    load_balancer_install = "sometimes"
  }

  expect_failures = [var.name, var.etcd_version, var.kubernetes_version, var.endpoint, var.load_balancer_install]
}

run "rejects_unknown_hosts" {
  command = plan

  variables {
    etcd_members        = ["a", "x"]
    control_plane_nodes = ["a", "x"]
    load_balancer_nodes = ["x"]
    addresses           = { x = "127.20.0.31" }
  }

  expect_failures = [var.etcd_members, var.control_plane_nodes, var.load_balancer_nodes, var.addresses]
}

run "rejects_virtual_ip_of_one_node_and_unknown_priority" {
  command = plan

  variables {
    load_balancer_nodes   = ["c"]
    virtual_ip            = { address = "10.0.0.100/24", router_id = 71 }
    virtual_ip_priorities = { a = 200 }
  }

  expect_failures = [var.virtual_ip, var.virtual_ip_priorities]
}

run "rejects_endpoint_outside_zone" {
  command = plan

  variables {
    control_plane_nodes = ["a"]
    load_balancer_nodes = ["c"]
    dns_zone            = "ample.test"
  }

  expect_failures = [var.dns_zone]
}

run "rejects_dns_record_without_address" {
  command = plan

  variables {
    dns_zone = "example.test"
  }

  expect_failures = [var.dns_addresses]
}

run "rejects_dns_addresses_without_zone" {
  command = plan

  variables {
    dns_addresses = ["10.0.0.9"]
  }

  expect_failures = [var.dns_addresses]
}

run "rejects_pool_without_nodes" {
  command = plan

  variables {
    node_pools                  = { gpu = { labels = {} } }
    control_plane_node_settings = { x = { provider_id = "test://x" } }
  }

  expect_failures = [var.node_pools, var.control_plane_node_settings]
}

run "rejects_cluster_wide_setting_in_pool" {
  command = plan

  variables {
    node_pools = { gpu = { nodes = {}, kube_proxy = false } }
  }

  expect_failures = [var.node_pools]
}

run "rejects_unknown_attribute_of_node" {
  command = plan

  variables {
    node_pools = { gpu = { nodes = { g1 = { address = "127.20.0.41", label = {} } } } }
  }

  expect_failures = [var.node_pools]
}

run "rejects_reserved_pool_name" {
  command = plan

  variables {
    nodes      = { w1 = { address = "127.20.0.31" } }
    node_pools = { workers = { nodes = {} } }
  }

  expect_failures = [var.node_pools]
}

run "asks_whether_control_plane_hosts_are_nodes" {
  command = plan

  variables {
    nodes                  = { w1 = { address = "127.20.0.31" } }
    control_plane_as_nodes = null
  }

  expect_failures = [var.control_plane_as_nodes]
}
