# Plan-only tests of node pools. The hosts do not exist. Their SSH addresses are loopback addresses, which a cluster cannot use, so
# each needs an entry in `addresses`.

provider "ha" {
  ssh = { user = "root", private_key_file = "/nonexistent/key" }
}

variables {
  name               = "test"
  etcd_version       = "3.7.4"
  kubernetes_version = "1.37.3"
  endpoint           = "api.example.test:6443"
  hosts              = { a = { address = "127.20.0.21" } }
  addresses          = { a = "192.0.2.21" }

  recovery_recipients    = []
  control_plane_as_nodes = false
}

run "plans_no_pool_without_nodes" {
  command = plan

  variables {
    node_pool = { max_unavailable = 2 }
  }

  assert {
    condition     = length(ha_node_pool.this) == 0 && length(output.node_pools) == 0
    error_message = "There is a pool without `nodes`, `node_pools` and `control_plane_as_nodes`."
  }
}

run "protects_cluster_and_drains_removed_pool" {
  command = plan

  variables {
    nodes     = { w1 = { address = "127.20.0.31" } }
    addresses = { a = "192.0.2.21", w1 = "192.0.2.31" }
  }

  assert {
    condition     = ha_etcd_cluster.this.deletion_protection && ha_control_plane.this.deletion_protection
    error_message = "A destroy of the module is not refused."
  }

  assert {
    condition     = !ha_node_pool.this["workers"].deletion_protection && ha_node_pool.this["workers"].drain_on_destroy
    error_message = "The last worker cannot be removed, or would not be drained."
  }

  assert {
    condition     = ha_node_pool.this["workers"].container_runtime == null && ha_node_pool.this["workers"].kubelet == null
    error_message = "A pool without settings gets a `container_runtime` or a `kubelet`."
  }
}

run "skips_drain_in_unprotected_cluster" {
  command = plan

  variables {
    deletion_protection = false
    addresses           = { a = "192.0.2.21", w1 = "192.0.2.31" }

    node_pools = {
      workers = { nodes = { w1 = { address = "127.20.0.31" } } }
      careful = { nodes = {}, drain_on_destroy = true }
    }
  }

  assert {
    condition     = !ha_node_pool.this["workers"].drain_on_destroy && ha_node_pool.this["careful"].drain_on_destroy
    error_message = "`drain_on_destroy` does not default to `deletion_protection`, or is not passed on."
  }
}

run "passes_settings_to_each_pool" {
  command = plan

  variables {
    addresses   = { a = "192.0.2.21", w1 = "192.0.2.31", w2 = "192.0.2.32", g1 = "192.0.2.41", g2 = "192.0.2.42", b1 = "192.0.2.51" }
    maintenance = { triggers = { round = "1" }, reboot = true }

    control_plane_as_nodes      = true
    control_plane_node_settings = { a = { provider_id = "test://a" } }

    nodes = {
      w1 = { address = "127.20.0.31", labels = { disk = "ssd" }, provider_id = "test://w1" }
      w2 = { address = "127.20.0.32", taints = [{ key = "slow", effect = "NoSchedule" }] }
    }

    node_pool = {
      labels         = { tier = "web" }
      cloud_provider = "external"
      startup_taints = [{ key = "node.cilium.io/agent-not-ready", effect = "NoExecute" }]
      kube_proxy     = false
      kubelet        = { extra_args = ["--v=2"], config = { failSwapOn = false } }

      container_runtime = {
        proxy = { url = "http://proxy.example.test:3128" }
        registries = {
          "docker.io" = { mirrors = ["https://mirror.example.test"], username = "pull", password_wo_version = 1 }
        }
      }
    }

    node_pools = {
      gpu = {
        nodes           = { g1 = { address = "127.20.0.41", port = 2222, labels = { model = "a100" } }, g2 = { address = "127.20.0.42" } }
        taints          = [{ key = "gpu", effect = "NoSchedule" }]
        max_unavailable = 2
        kubelet         = { config = { containerLogMaxSize = "50Mi" } }

        container_runtime = {
          version    = "2.3.7"
          registries = { "docker.io" = { mirrors = ["https://open.example.test"] }, "nvcr.io" = { username = "gpu", password_wo_version = 3 } }
        }
      }
      batch = { nodes = { b1 = { address = "127.20.0.51" } }, cloud_provider = null, kubelet = { config = { serializeImagePulls = false } } }
    }

    # The provider rejects a `username` without its password.
    registry_passwords_wo = { "docker.io" = "first", "gpu/nvcr.io" = "second" }
  }

  assert {
    condition     = jsonencode(output.node_pools) == jsonencode({ batch = ["b1"], control-plane = ["a"], gpu = ["g1", "g2"], workers = ["w1", "w2"] })
    error_message = "The output `node_pools` does not list the nodes of every pool."
  }

  assert {
    condition = [
      ha_node_pool.this["control-plane"].nodes["a"].address,
      ha_node_pool.this["workers"].nodes["w1"].address,
      ha_node_pool.this["gpu"].nodes["g1"].address,
      ha_maintenance.this[0].nodes["w1"].address,
      ha_maintenance.this[0].nodes["g1"].address,
    ] == ["192.0.2.21", "192.0.2.31", "192.0.2.41", "192.0.2.31", "192.0.2.41"]
    error_message = "`addresses` does not reach every pool and the maintenance."
  }

  assert {
    condition     = join(" ", keys(ha_maintenance.this[0].nodes)) == "b1 g1 g2 w1 w2" && ha_maintenance.this[0].nodes["g1"].host.port == 2222
    error_message = "The maintenance does not cover the workers of every pool."
  }

  assert {
    condition     = ha_node_pool.this["workers"].labels["tier"] == "web" && ha_node_pool.this["gpu"].labels == null && ha_node_pool.this["gpu"].taints[0].key == "gpu"
    error_message = "A pool does not have exactly its own labels and taints."
  }

  assert {
    condition     = ha_node_pool.this["gpu"].max_unavailable == 2 && ha_node_pool.this["batch"].max_unavailable == 1
    error_message = "A setting of one pool is not passed on, or reaches another pool."
  }

  assert {
    condition     = jsonencode(ha_node_pool.this["batch"].kubelet.config) == jsonencode({ serializeImagePulls = false })
    error_message = "`kubelet.config` of a pool is merged with another one, or its types are converted."
  }

  assert {
    condition     = alltrue([for it in ha_node_pool.this : !it.kube_proxy])
    error_message = "`node_pool.kube_proxy` does not reach every pool."
  }

  assert {
    condition     = alltrue([for it in ha_node_pool.this : it.cloud_provider == "external" && length(it.startup_taints) == 1])
    error_message = "`node_pool.cloud_provider` or `node_pool.startup_taints` does not reach every pool."
  }

  assert {
    condition = [
      ha_node_pool.this["workers"].nodes["w1"].labels["disk"],
      ha_node_pool.this["workers"].nodes["w2"].taints[0].key,
      ha_node_pool.this["workers"].nodes["w1"].provider_id,
      ha_node_pool.this["gpu"].nodes["g1"].labels["model"],
      ha_node_pool.this["control-plane"].nodes["a"].provider_id,
    ] == ["ssd", "slow", "test://w1", "a100", "test://a"]
    error_message = "The labels, taints or provider ID of a node are not passed on."
  }

  assert {
    condition = [
      ha_node_pool.this["workers"].kubelet.extra_args[0],
      ha_node_pool.this["batch"].container_runtime.proxy.url,
      ha_node_pool.this["batch"].container_runtime.registries["docker.io"].username,
      ha_node_pool.this["gpu"].container_runtime.registries["docker.io"].mirrors[0],
    ] == ["--v=2", "http://proxy.example.test:3128", "pull", "https://open.example.test"]
    error_message = "`kubelet.extra_args`, `container_runtime.proxy` or `container_runtime.registries` is not passed on."
  }
}

run "rejects_node_name_in_two_pools" {
  command = plan

  variables {
    nodes      = { w1 = { address = "127.20.0.31" } }
    node_pools = { gpu = { nodes = { w1 = { address = "127.20.0.41" } } } }
    addresses  = { a = "192.0.2.21", w1 = "192.0.2.31" }
  }

  expect_failures = [ha_node_pool.this]
}

run "rejects_worker_with_name_of_control_plane_node" {
  command = plan

  variables {
    control_plane_as_nodes = true
    nodes                  = { a = { address = "127.20.0.31" } }
  }

  expect_failures = [ha_node_pool.this]
}

run "plans_defaults_for_failover_with_virtual_ip" {
  command = plan

  variables {
    endpoint                = "192.0.2.100:6443"
    virtual_ip              = { address = "192.0.2.100/24", router_id = 71 }
    hosts                   = { a = { address = "127.20.0.21" }, b = { address = "127.20.0.22" } }
    addresses               = { a = "192.0.2.21", b = "192.0.2.22" }
    etcd_members            = ["a"]
    control_plane_as_nodes  = null
    control_plane_runs_pods = true
  }

  assert {
    condition     = keys(ha_load_balancer.this[0].nodes) == tolist(["a", "b"])
    error_message = "The control plane hosts are not the load balancers."
  }

  assert {
    condition     = ha_control_plane.this.service_endpoints.addresses == tolist(["192.0.2.100"])
    error_message = "The Service `kubernetes` of a new cluster does not lead to the virtual IP."
  }

  assert {
    condition     = length(ha_node_pool.this["control-plane"].taints) == 0 && ha_node_pool.this["control-plane"].api_proxy == null
    error_message = "The control plane hosts have a taint, or a proxy next to the virtual IP."
  }
}

run "plans_proxy_without_virtual_ip" {
  command = plan

  variables {
    hosts        = { a = { address = "127.20.0.21" }, b = { address = "127.20.0.22" } }
    addresses    = { a = "192.0.2.21", b = "192.0.2.22", w1 = "192.0.2.31", w2 = "192.0.2.32" }
    etcd_members = ["a"]
    nodes        = { w1 = { address = "127.20.0.31" } }
    node_pools   = { direct = { nodes = { w2 = { address = "127.20.0.32" } }, api_proxy = { enabled = false } } }
  }

  assert {
    condition     = ha_node_pool.this["workers"].api_proxy.port == 7445 && ha_node_pool.this["direct"].api_proxy == null
    error_message = "A new pool has no proxy, or one has it although it has opted out."
  }

  assert {
    condition     = contains(ha_control_plane.this.certificates.extra_sans, "127.0.0.1")
    error_message = "The certificates of the API servers lack the address of the proxy."
  }
}
