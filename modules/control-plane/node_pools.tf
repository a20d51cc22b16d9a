# The node pools of main.tf in one form, whichever variable describes them: `nodes`, `control_plane_as_nodes` or `node_pools`.
#
# `merge` supplies the attributes that an entry of `node_pools` omits. `try` and `lookup` are no substitutes: one unknown value inside
# their argument makes the whole result unknown.

locals {
  control_plane_role = "node-role.kubernetes.io/control-plane"
  named_pools        = nonsensitive(sensitive(keys(var.node_pools)))

  has_control_plane_pool = nonsensitive(sensitive(var.control_plane_as_nodes == null ? var.control_plane_runs_pods : var.control_plane_as_nodes))

  pool_names = toset(compact(concat(local.named_pools, [
    nonsensitive(sensitive(length(keys(var.nodes)))) == 0 ? "" : "workers",
    local.has_control_plane_pool ? "control-plane" : "",
  ])))

  control_plane_node_settings = merge({ for name in local.host_names : name => {} }, var.control_plane_node_settings)

  pool_entries = merge(
    {
      workers = { nodes = var.nodes, labels = var.node_pool.labels, taints = var.node_pool.taints }

      control-plane = {
        nodes  = { for name in local.control_plane_nodes : name => merge(var.hosts[name], local.control_plane_node_settings[name]) }
        labels = { (local.control_plane_role) = "" }
        taints = [for it in [{ key = local.control_plane_role, value = null, effect = "NoSchedule" }] : it if !var.control_plane_runs_pods]
      }
    },
    { for pool in local.named_pools : pool => var.node_pools[pool] },
  )
}

# The settings of each pool.

locals {
  # Kubelets must not be newer than the version that the control plane emulates.
  node_version = coalesce(var.emulated_version == null ? null : ha_control_plane.this.previous_version, var.kubernetes_version)

  inherited_settings = [
    "version", "cloud_provider", "startup_taints", "max_unavailable", "drain", "drain_on_destroy", "kubelet", "container_runtime",
    "packages", "image_archives", "api_proxy", "timeouts",
  ]

  own_settings = {
    for pool in local.pool_names : pool => merge(
      { for key in concat(local.inherited_settings, ["labels", "taints"]) : key => null },
      local.pool_entries[pool],
    )
  }

  # An index selects the value, because a conditional would convert both values to one type.
  pool_settings = {
    for pool, own in local.own_settings : pool => merge(
      { labels = own.labels, taints = own.taints },
      { for key in local.inherited_settings : key => [own[key], var.node_pool[key]][own[key] == null ? 1 : 0] },
    )
  }

  pool_runtimes = {
    for pool, it in local.pool_settings : pool => merge(
      { version = null, runc_version = null, cni_plugins_version = null, config = null, proxy = null, registries = null },
      it.container_runtime,
    )
  }

  # Without a virtual IP, only the proxy moves a kubelet at once. A CA of your own may forbid its address.
  proxy_is_default = var.virtual_ip == null && 1 < length(local.control_plane_nodes) && var.migrate_from == null && var.ca == null

  pool_proxies = {
    for pool, it in local.pool_settings : pool => {
      is_set     = it.api_proxy != null && merge({ enabled = null }, it.api_proxy).enabled != false
      is_default = it.api_proxy == null && local.proxy_is_default
      port       = merge({ port = null }, it.api_proxy).port
    }
  }

  empty_registry = { mirrors = null, ca_certificate = null, username = null, password_wo_version = null }
}

# The nodes of each pool.

locals {
  host_fields = ["address", "port", "user", "connection", "host_key", "transport", "root", "instance_id", "zone"]
  empty_node  = { for key in concat(local.host_fields, ["labels", "taints", "provider_id"]) : key => null }

  # Each `merge` stands outside of the loop that indexes it. Inside, it would run for every node.
  pool_addresses = {
    for pool in local.pool_names : pool => merge({ for name, node in local.pool_entries[pool].nodes : name => null }, var.addresses)
  }

  complete_nodes = {
    for pool in local.pool_names : pool => { for name, node in local.pool_entries[pool].nodes : name => merge(local.empty_node, node) }
  }

  pool_nodes = {
    for pool, nodes in local.complete_nodes : pool => {
      for name, node in nodes : name => {
        host        = { for key in local.host_fields : key => node[key] }
        address     = local.pool_addresses[pool][name]
        labels      = node.labels
        taints      = node.taints
        provider_id = node.provider_id
      }
    }
  }

  workers    = merge([for pool, nodes in local.pool_nodes : nodes if pool != "control-plane"]...)
  node_names = { for pool, nodes in local.pool_nodes : pool => nonsensitive(sensitive(keys(nodes))) }

  # For each pool, the names of its nodes that another pool also has.
  duplicate_node_names = {
    for pool, names in local.node_names : pool => setintersection(
      names, flatten([for other, others in local.node_names : others if other != pool])
    )
  }
}
