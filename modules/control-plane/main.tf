# The resources are in the order in which an apply creates them, because Terraform sorts the steps of a plan by source line.

# Any variable may be sensitive, or unknown in whole or in part. `nonsensitive(sensitive(…))` removes the mark whether or not it is
# there. Use it only for names, for the existence of resources, and for outputs that cannot contain a secret.

locals {
  host_names = nonsensitive(sensitive(keys(var.hosts)))

  # The address of each host, or null. `lookup` is no substitute: one unknown element makes its result unknown for every key.
  cluster_addresses = merge({ for name in local.host_names : name => null }, var.addresses)
}

# Takes machines out of service before Terraform destroys them. It must not refer to a resource of this module: Terraform would then
# destroy it too late.
resource "ha_machines" "this" {
  count = nonsensitive(sensitive(var.prepare_machine_destroy)) ? 1 : 0

  hosts = var.hosts

  node_pools = {
    for pool, nodes in local.pool_nodes : pool => {
      nodes           = { for name, node in nodes : name => node.host }
      max_unavailable = local.pool_settings[pool].max_unavailable
      drain           = local.pool_settings[pool].drain
    }
  }

  lost_hosts         = var.lost_hosts
  restore_generation = var.restore == null ? null : var.restore.generation
  recover_from       = var.recover_from

  # The resources behind these addresses, such as the attachment to a private network, are destroyed with a machine. They must wait too.
  depends_on = [var.addresses]
}

# The etcd cluster.

locals {
  etcd_members = var.etcd_members == null ? keys(var.hosts) : tolist(var.etcd_members)
}

resource "ha_etcd_cluster" "this" {
  name    = var.name
  version = var.etcd_version

  members = {
    for name in local.etcd_members : name => {
      host    = var.hosts[name]
      address = local.cluster_addresses[name]
    }
  }

  client_port  = var.etcd_client_port
  peer_port    = var.etcd_peer_port
  metrics      = var.etcd_metrics
  metrics_port = var.etcd_metrics_port

  data_dir                  = var.etcd_data_dir
  wal_dir                   = var.etcd_wal_dir
  quota_backend_bytes       = var.etcd_quota_backend_bytes
  auto_compaction_retention = var.etcd_auto_compaction_retention
  defragmentation           = var.etcd_defragmentation
  heartbeat_interval        = var.etcd_heartbeat_interval
  election_timeout          = var.etcd_election_timeout

  extra_args             = var.etcd_extra_args
  environment            = var.etcd_environment
  environment_wo         = var.etcd_environment_wo
  environment_wo_version = var.etcd_environment_wo_version
  restart_triggers       = var.etcd_restart_triggers
  certificates           = var.etcd_certificates

  ca                   = var.etcd_ca == null ? null : merge(var.etcd_ca, { private_key_wo = var.ca_private_keys_wo.etcd })
  rotations            = var.etcd_rotations
  trust_previous_ca    = var.etcd_trust_previous_ca
  clients_trust_new_ca = var.etcd_clients_trust_new_ca

  restore             = var.restore
  lost_hosts          = var.lost_hosts
  lost_control_planes = var.lost_control_planes
  deletion_protection = var.deletion_protection
  on_destroy          = var.on_destroy
  timeouts            = var.etcd_timeouts

  # All resources with services depend on etcd, and so on `ha_machines` too.
  depends_on = [ha_machines.this]
}

# API servers, controller managers and schedulers.

locals {
  control_plane_nodes = var.control_plane_nodes == null ? keys(var.hosts) : tolist(var.control_plane_nodes)

  has_load_balancer = nonsensitive(sensitive(var.load_balancer_nodes == null ? var.virtual_ip != null : length(var.load_balancer_nodes) != 0))

  load_balancer_nodes = nonsensitive(sensitive(
    var.load_balancer_nodes != null ? var.load_balancer_nodes : toset(local.has_load_balancer ? local.control_plane_nodes : [])
  ))

  # The addresses come from the variables, because the load balancer depends on the control plane.
  load_balancer_addresses = (
    var.virtual_ip != null ? [split("/", var.virtual_ip.address)[0]] :
    [for name in local.load_balancer_nodes : coalesce(local.cluster_addresses[name], var.hosts[name].address)]
  )

  additional_addresses = var.additional_virtual_ips == null ? [] : [for it in var.additional_virtual_ips : split("/", it.address)[0]]

  load_balancer_endpoints = {
    port      = coalesce(var.load_balancer_port, local.endpoint_port)
    addresses = var.load_balancer_bind_address != null ? [var.load_balancer_bind_address] : local.load_balancer_addresses
  }

  previous_hosts = [for it in coalesce(var.previous_endpoints, []) : lower(trim(replace(it, "/:[0-9]+$/", ""), "[]"))]

  # A new virtual IP opens only after the update of the control plane, so pods keep the previous one until the move ends.
  previous_addresses = [
    for it in coalesce(var.additional_virtual_ips, {}) : split("/", it.address)[0]
    if contains(local.previous_hosts, split("/", it.address)[0])
  ]

  service_endpoints = {
    port      = local.load_balancer_endpoints.port
    addresses = length(local.previous_addresses) == 0 ? local.load_balancer_endpoints.addresses : local.previous_addresses
  }

  allows_outage = lower(coalesce(var.allow_outage_of, "none")) == lower(var.endpoint)
}

# Installs Kubernetes on new hosts while etcd is being set up. Local hosts gain nothing from that, and are left out.
resource "ha_preinstall" "control_plane" {
  name               = var.name
  hosts              = { for name in local.control_plane_nodes : name => var.hosts[name] if var.hosts[name].transport != "local" }
  kubernetes_version = var.kubernetes_version
  lost_hosts         = var.lost_hosts

  # A migration prepares its hosts in an apply of its own. That is the time to learn that their containerd is too old.
  containerd = (
    var.migrate_from != null && local.has_control_plane_pool && var.node_pool.packages == null
    && try(var.node_pool.container_runtime.version, null) == null
  ) ? true : null
}

resource "ha_control_plane" "this" {
  name             = var.name
  version          = var.kubernetes_version
  emulated_version = var.emulated_version
  endpoint         = var.endpoint

  previous_endpoints = var.previous_endpoints
  allow_outage_of    = var.allow_outage_of

  # `var.dns_addresses` must stay out of this, because it may depend on the control plane. The DNS record checks those addresses.
  load_balancer = !local.has_load_balancer && var.dns_zone == null ? null : {
    port          = local.load_balancer_endpoints.port
    dns_zone      = var.dns_zone
    dns_addresses = var.dns_zone == null ? null : local.load_balancer_addresses

    addresses = !local.has_load_balancer ? [] : concat(
      local.load_balancer_endpoints.addresses, var.load_balancer_bind_address == null ? local.additional_addresses : []
    )

    service_addresses = local.has_load_balancer && var.service_through_load_balancer == null ? local.service_endpoints.addresses : null

    health_check_path        = var.load_balancer_health_check.protocol == "tcp" || !local.has_load_balancer ? null : coalesce(var.load_balancer_health_check.path, "/readyz")
    health_check_server_name = var.load_balancer_health_check.server_name
  }

  etcd        = ha_etcd_cluster.this.access
  etcd_prefix = var.etcd_prefix

  nodes = {
    for name in local.control_plane_nodes : name => {
      host    = var.hosts[name]
      address = local.cluster_addresses[name]
    }
  }

  port                   = var.api_server_port
  service_cidrs          = var.service_cidrs
  pod_cidrs              = var.pod_cidrs
  cluster_domain         = var.cluster_domain
  service_account_issuer = var.service_account_issuer

  additional_service_account_issuers = var.additional_service_account_issuers

  api_server = {
    extra_args             = var.api_server.extra_args
    environment            = var.api_server.environment
    environment_wo         = var.component_environment_wo.api_server
    environment_wo_version = var.api_server.environment_wo_version
  }

  controller_manager = {
    extra_args             = var.controller_manager.extra_args
    environment            = var.controller_manager.environment
    environment_wo         = var.component_environment_wo.controller_manager
    environment_wo_version = var.controller_manager.environment_wo_version
  }

  scheduler = {
    extra_args             = var.scheduler.extra_args
    environment            = var.scheduler.environment
    environment_wo         = var.component_environment_wo.scheduler
    environment_wo_version = var.scheduler.environment_wo_version
  }

  scheduler_config          = var.scheduler_config
  feature_gates             = var.feature_gates
  enable_admission_plugins  = var.enable_admission_plugins
  disable_admission_plugins = var.disable_admission_plugins
  metrics                   = var.metrics
  shutdown_delay            = var.shutdown_delay
  restart_triggers          = var.restart_triggers

  service_endpoints = var.service_endpoints == null && var.service_through_load_balancer == true ? local.service_endpoints : var.service_endpoints

  audit_log          = var.audit_log
  encryption_at_rest = var.encryption_at_rest
  anonymous_paths    = var.anonymous_paths
  authentication     = var.authentication
  tls_min_version    = var.tls_min_version
  tls_cipher_suites  = var.tls_cipher_suites

  verify_kubelet_certificates = var.verify_kubelet_certificates

  kms                                = var.kms
  rotations                          = var.rotations
  trust_previous_service_account_key = var.trust_previous_service_account_key

  ca                = var.ca == null ? null : merge(var.ca, { private_key_wo = var.ca_private_keys_wo.control_plane })
  trust_previous_ca = var.trust_previous_ca

  # Always pass an object. If it is omitted in a test with a mocked provider, Terraform invents values for all its attributes,
  # including the write-only ones.
  audit = merge(var.audit, {
    webhook = try([
      for it in [var.audit.webhook] : merge(it, { kubeconfig_wo = var.webhook_kubeconfigs_wo.audit }) if it != null
    ][0], null)
  })

  # List elements are built field by field. `merge` would pass on an unknown element, and Terraform refuses a plan in which such an
  # element has a write-only attribute.
  authorization = var.authorization == null ? null : {
    webhooks = [
      for it in var.authorization.webhooks : {
        name                  = it.name
        kubeconfig_wo         = lookup(var.webhook_kubeconfigs_wo.authorization, it.name, null)
        kubeconfig_wo_version = it.kubeconfig_wo_version
        timeout               = it.timeout
        authorized_ttl        = it.authorized_ttl
        unauthorized_ttl      = it.unauthorized_ttl
        failure_policy        = it.failure_policy
        match_conditions      = it.match_conditions == null ? null : [for rule in it.match_conditions : { expression = rule.expression }]
      }
    ]
  }

  admission = var.admission == null ? null : merge(var.admission, {
    kubeconfig_wo = var.webhook_kubeconfigs_wo.admission
  })

  serving_certificates = var.serving_certificates == null ? null : [
    for index, it in var.serving_certificates : {
      certificate            = it.certificate
      names                  = it.names
      private_key_wo         = try(var.serving_private_keys_wo[index], null)
      private_key_wo_version = it.private_key_wo_version
    }
  ]

  certificates = merge(var.control_plane_certificates, {
    extra_sans = concat(
      var.extra_sans,
      var.control_plane_certificates.extra_sans,
      local.additional_addresses,
      anytrue([for it in local.pool_proxies : it.is_set || it.is_default]) ? ["127.0.0.1", "localhost"] : [],
    )
  })

  recovery_recipients = var.recovery_recipients
  recover_from        = var.recover_from
  migrate_from        = var.migrate_from

  lost_hosts          = var.lost_hosts
  deletion_protection = var.deletion_protection
  on_destroy          = var.on_destroy
  timeouts            = var.control_plane_timeouts

  depends_on = [ha_preinstall.control_plane]
}

# The load balancer in front of the API servers, and its DNS record.

locals {
  endpoint_host = lower(regex("^(.+):[0-9]+$", var.endpoint)[0])
  endpoint_port = tonumber(regex("[0-9]+$", var.endpoint))
  dns_zone      = var.dns_zone == null ? "" : lower(trimsuffix(var.dns_zone, "."))

  # The names of the endpoints in the zone, the present one first.
  dns_names = [
    for host in concat([local.endpoint_host], local.previous_hosts) : host == local.dns_zone ? "@" : trimsuffix(host, ".${local.dns_zone}")
    if endswith(".${host}", ".${local.dns_zone}")
  ]

  # The addresses for the DNS record.
  addresses = var.dns_addresses == null ? one(ha_load_balancer.this[*].addresses) : tolist(var.dns_addresses)
}

# Installs the packages on new hosts while the control plane is being set up.
resource "ha_preinstall" "load_balancer" {
  count = local.has_load_balancer ? 1 : 0

  name       = var.name
  hosts      = { for name in local.load_balancer_nodes : name => var.hosts[name] if var.hosts[name].transport != "local" }
  lost_hosts = var.lost_hosts

  load_balancer = var.load_balancer_install == "never" ? null : {
    engine     = var.load_balancer_engine
    keepalived = var.virtual_ip != null
  }

  # The disk writes of a package manager would slow down new etcd members. etcd has also waited for its hosts to boot.
  depends_on = [ha_etcd_cluster.this]
}

resource "ha_load_balancer" "this" {
  count = local.has_load_balancer ? 1 : 0

  name         = var.name
  engine       = var.load_balancer_engine
  install      = var.load_balancer_install
  port         = coalesce(var.load_balancer_port, local.endpoint_port)
  bind_address = var.load_balancer_bind_address
  metrics_port = var.load_balancer_metrics_port
  virtual_ip   = var.virtual_ip

  additional_virtual_ips = var.additional_virtual_ips
  metrics_access         = var.load_balancer_metrics_access

  # The load balancer knows the endpoint only by its own address.
  allow_outage_of = !local.allows_outage ? var.allow_outage_of : format(
    strcontains(local.load_balancer_addresses[0], ":") ? "[%s]:%d" : "%s:%d", local.load_balancer_addresses[0], local.load_balancer_endpoints.port
  )

  nodes = {
    for name in local.load_balancer_nodes : name => {
      host      = var.hosts[name]
      address   = local.cluster_addresses[name]
      interface = lookup(var.virtual_ip_interfaces, name, null)
      priority  = lookup(var.virtual_ip_priorities, name, null)
    }
  }

  backends        = ha_control_plane.this.api_servers
  balance         = var.load_balancer_balance
  max_connections = var.load_balancer_max_connections
  proxy_timeouts  = var.load_balancer_proxy_timeouts

  health_check = merge(var.load_balancer_health_check, {
    ca_certificate = ha_control_plane.this.ca_certificate
  })

  lost_hosts = var.lost_hosts
  timeouts   = var.load_balancer_timeouts

  depends_on = [ha_preinstall.load_balancer]
}

locals {
  # Addresses of the load balancer nodes that are not serving. `cidrhost` normalises each address, so that they can be compared.
  failed_addresses = [
    for address in flatten([
      for status in data.ha_load_balancer_status.this : [
        for name, node in status.nodes : lookup(var.addresses, name, var.hosts[name].address) if !node.serving
      ] if var.dns_omit_failed
    ]) : cidrhost("${address}/${strcontains(address, ":") ? 128 : 32}", 0)
  ]
}

resource "ha_dns_record" "this" {
  count = var.dns_zone == null ? 0 : 1

  zone = var.dns_zone
  name = local.dns_names[0]
  type = anytrue([for it in local.addresses : strcontains(it, ":")]) ? "AAAA" : "A"
  ttl  = var.dns_ttl
  # If no node is serving, keep all addresses: the fault may be in the network between this machine and the nodes.
  records = [
    for it in local.addresses : it
    if !contains(local.failed_addresses, it) || length(local.failed_addresses) == length(local.load_balancer_nodes)
  ]

  previous_names = var.previous_endpoints == null ? null : slice(local.dns_names, 1, length(local.dns_names))
  service_port   = local.allows_outage ? null : local.endpoint_port

  on_conflict = var.dns_on_conflict
  wait_for    = var.dns_wait_for
  timeouts    = var.dns_timeouts
}

# Snapshots of etcd.

locals {
  # A snapshot in a bucket leaves the hosts, so it is encrypted unless `backup.encryption` says otherwise.
  snapshot_recipients = (
    var.backup == null ? [] :
    var.backup.encryption != null ? var.backup.encryption.recipients :
    var.backup.store != null ? coalesce(var.recovery_recipients, []) : []
  )
}

resource "ha_etcd_backup" "this" {
  count = var.backup == null ? 0 : 1

  name        = var.backup.name
  cluster     = ha_etcd_cluster.this.access
  schedule    = var.backup.schedule
  time_zone   = var.backup.time_zone
  store       = var.backup.store
  directory   = var.backup.directory
  compression = var.backup.compression
  retention   = var.backup.retention
  triggers    = var.backup.triggers

  every_member      = var.backup.every_member
  encryption        = length(local.snapshot_recipients) == 0 ? null : { recipients = local.snapshot_recipients }
  restore_drill     = var.backup.restore_drill
  metrics_directory = var.backup.metrics_directory
  on_failure        = var.backup.on_failure

  lost_hosts = var.lost_hosts
  on_destroy = var.on_destroy
  timeouts   = var.backup.timeouts

  # The first snapshot must contain the data that the API servers write when they first start.
  depends_on = [ha_control_plane.this]
}

# Nodes, and the maintenance of all hosts. node_pools.tf has the local values.

resource "ha_node_pool" "this" {
  for_each = local.pool_names

  name          = each.key
  control_plane = ha_control_plane.this.access
  version       = coalesce(local.pool_settings[each.key].version, local.node_version)

  nodes = {
    for name, node in local.pool_nodes[each.key] : name => {
      host        = node.host
      address     = node.address
      labels      = node.labels
      taints      = node.taints
      provider_id = node.provider_id
    }
  }

  labels          = local.pool_settings[each.key].labels
  taints          = local.pool_settings[each.key].taints
  startup_taints  = local.pool_settings[each.key].startup_taints
  cloud_provider  = local.pool_settings[each.key].cloud_provider
  max_unavailable = local.pool_settings[each.key].max_unavailable
  drain           = local.pool_settings[each.key].drain
  kubelet         = local.pool_settings[each.key].kubelet
  packages        = local.pool_settings[each.key].packages
  image_archives  = local.pool_settings[each.key].image_archives

  api_proxy            = local.pool_proxies[each.key].is_set ? { port = local.pool_proxies[each.key].port } : null
  api_proxy_by_default = local.pool_proxies[each.key].is_default ? true : null

  container_runtime = local.pool_settings[each.key].container_runtime == null ? null : {
    version             = local.pool_runtimes[each.key].version
    runc_version        = local.pool_runtimes[each.key].runc_version
    cni_plugins_version = local.pool_runtimes[each.key].cni_plugins_version
    config              = local.pool_runtimes[each.key].config
    proxy               = local.pool_runtimes[each.key].proxy

    # Built field by field, for the same reason as the authorization webhooks.
    registries = local.pool_runtimes[each.key].registries == null ? null : {
      for name, it in local.pool_runtimes[each.key].registries : name => {
        mirrors             = merge(local.empty_registry, it).mirrors
        ca_certificate      = merge(local.empty_registry, it).ca_certificate
        username            = merge(local.empty_registry, it).username
        password_wo_version = merge(local.empty_registry, it).password_wo_version

        password_wo = merge(local.empty_registry, it).username == null ? null : lookup(
          var.registry_passwords_wo, "${each.key}/${name}", lookup(var.registry_passwords_wo, name, null)
        )
      }
    }
  }

  # All pools describe the same add-ons, so it does not matter which pool installs them.
  registry        = var.node_pool.registry
  network_addons  = var.node_pool.network_addons
  kube_proxy      = var.node_pool.kube_proxy
  coredns_version = var.node_pool.coredns_version

  # Terraform destroys a pool when its entry or its last worker is removed, so a pool cannot be protected. etcd and the control plane
  # refuse the plan of a destroy of the module, before any pool is touched. While they do, a destroyed pool leaves a running cluster
  # and has to be drained. In a destroy of the module, a drain would wait for pods that have no other node.
  deletion_protection = false
  drain_on_destroy    = coalesce(local.pool_settings[each.key].drain_on_destroy, var.deletion_protection)

  lost_hosts = var.lost_hosts
  timeouts   = local.pool_settings[each.key].timeouts

  lifecycle {
    precondition {
      condition     = length(local.duplicate_node_names[each.key]) == 0
      error_message = "The pool ${each.key} shares node names with another pool: ${join(", ", local.duplicate_node_names[each.key])}. Give each node a name that is unique in `nodes`, `node_pools` and, with `control_plane_as_nodes`, the control plane."
    }
  }

  # Kubelets connect to the endpoint.
  depends_on = [ha_load_balancer.this, ha_dns_record.this, var.endpoint_depends_on]
}

resource "ha_maintenance" "this" {
  count = var.maintenance == null ? 0 : 1

  triggers = var.maintenance.triggers
  command  = var.maintenance.command
  reboot   = var.maintenance.reboot
  drain    = var.node_pool.drain
  timeouts = var.maintenance.timeouts

  etcd          = ha_etcd_cluster.this.access
  control_plane = ha_control_plane.this.access
  load_balancer = one(ha_load_balancer.this[*].access)
  nodes         = { for name, node in local.workers : name => { host = node.host, address = node.address } }

  depends_on = [ha_node_pool.this, ha_etcd_backup.this, var.endpoint_depends_on]
}

# The health of etcd, the control plane and the load balancer. `access` contains no secrets: it is marked `sensitive` only so that
# plans do not print it a second time.

data "ha_etcd_status" "this" {
  cluster = sensitive(ha_etcd_cluster.this.access)
}

data "ha_control_plane_status" "this" {
  control_plane = sensitive(ha_control_plane.this.access)
}

data "ha_load_balancer_status" "this" {
  # A count must not depend on a resource: during `terraform import`, those that are not in the state yet are unknown.
  count = local.has_load_balancer ? 1 : 0

  load_balancer = sensitive(ha_load_balancer.this[0].access)
}

locals {
  zone_tolerances = concat(
    [data.ha_etcd_status.this.tolerates_zone_failure, data.ha_control_plane_status.this.tolerates_zone_failure],
    data.ha_load_balancer_status.this[*].tolerates_zone_failure,
  )
}
