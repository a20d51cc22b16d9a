# Hosts

variable "name" {
  description = "Name of the control plane, part of systemd units and paths on the hosts. It cannot change."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$", var.name))
    error_message = "The name has 1 to 40 lower-case letters, digits and `-`, none of these at the ends."
  }
}

variable "hosts" {
  description = "All machines by a stable name, each as the `host` object of the provider: its address, and how SSH connects. Another key for the same machine only renames it; order never matters."
  type = map(object({
    address    = string
    port       = optional(number)
    user       = optional(string)
    connection = optional(string)
    host_key   = optional(string)
    transport  = optional(string)
    root       = optional(string)
  }))

  validation {
    condition     = 0 < length(var.hosts)
    error_message = "`hosts` is empty. Name 1, 3, 5 or 7 hosts for etcd."
  }
}

variable "addresses" {
  description = "IP address that the cluster uses, by the name of the host, where it differs from `hosts[…].address`. Required where that is a DNS name."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition     = length(setsubtract(keys(var.addresses), keys(var.hosts))) == 0
    error_message = "Each key is a name in `hosts`."
  }
}

# etcd

variable "etcd_version" {
  description = "Version of etcd, such as `3.6.16`. Upgrades go one minor version at a time."
  type        = string

  validation {
    condition     = can(regex("^[0-9]+\\.[0-9]+\\.[0-9]+$", var.etcd_version))
    error_message = "The version has three numbers and no `v`, such as `3.6.16`."
  }
}

variable "etcd_members" {
  description = "Names in `hosts` of the machines that run an etcd member. Default: all."
  type        = set(string)
  default     = null

  validation {
    condition     = var.etcd_members == null ? true : length(setsubtract(var.etcd_members, keys(var.hosts))) == 0
    error_message = "Each member is a name in `hosts`."
  }
}

variable "etcd_quota_backend_bytes" {
  description = "Maximum size of the etcd database in bytes, at most 8 GiB. Default: 2 GiB."
  type        = number
  default     = null
}

variable "etcd_data_dir" {
  description = "Data directory of etcd, such as one on a separate disk. Default: `/var/lib/etcd/<name>`. It cannot change."
  type        = string
  default     = null
}

variable "etcd_wal_dir" {
  description = "Directory of the write-ahead log, for a separate disk. Default: inside the data directory. It cannot change."
  type        = string
  default     = null
}

variable "etcd_heartbeat_interval" {
  description = "Time between two heartbeats of the etcd leader, such as `250ms` for hosts that are far apart. Default: `100ms`."
  type        = string
  default     = null
}

variable "etcd_election_timeout" {
  description = "Time without a heartbeat until etcd elects another leader: at least five heartbeats. Default: `1s`."
  type        = string
  default     = null
}

variable "etcd_metrics" {
  description = "Where etcd serves metrics, without authentication: `loopback`, or `node` for the address of each member too. Default: `loopback`."
  type        = string
  default     = null
}

variable "etcd_client_port" {
  description = "Port of etcd for clients. Default: 2379. It cannot change."
  type        = number
  default     = null
}

variable "etcd_peer_port" {
  description = "Port of etcd for its members. Default: 2380. It cannot change."
  type        = number
  default     = null
}

variable "etcd_metrics_port" {
  description = "Port of etcd for metrics, plain HTTP. Default: 2381. It cannot change."
  type        = number
  default     = null
}

variable "etcd_auto_compaction_retention" {
  description = "How much history etcd keeps, such as `1h`. Default: `0s`, which leaves compaction to the API servers."
  type        = string
  default     = null
}

variable "etcd_extra_args" {
  description = "More arguments of etcd, each `--flag=value`."
  type        = list(string)
  default     = null
}

variable "etcd_environment" {
  description = "Environment variables of etcd."
  type        = map(string)
  default     = null
}

variable "etcd_environment_wo" {
  description = "More environment variables of etcd, for secret values, which are in no state."
  type        = map(string)
  default     = null
  ephemeral   = true
}

variable "etcd_environment_wo_version" {
  description = "1 or more with `etcd_environment_wo`. Raise it to send new values."
  type        = number
  default     = null
}

variable "etcd_certificates" {
  description = "Lifetimes, key algorithm and additional names of the certificates of etcd. `ca_validity` and `key_algorithm` cannot change."
  type = object({
    validity      = optional(string)
    extra_sans    = optional(list(string))
    auto_renew    = optional(bool)
    ca_validity   = optional(string)
    key_algorithm = optional(string)
  })
  default = null
}

variable "etcd_timeouts" {
  description = "How long each operation on the etcd cluster may take, such as `{ update = \"2h\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

# Control plane

variable "kubernetes_version" {
  description = "Version of Kubernetes, such as `1.34.4`. Upgrades go one minor version at a time."
  type        = string

  validation {
    condition     = can(regex("^[0-9]+\\.[0-9]+\\.[0-9]+$", var.kubernetes_version))
    error_message = "The version has three numbers and no `v`, such as `1.34.4`."
  }
}

variable "endpoint" {
  description = "Where clients find the API: `host:port`, known before the first apply. The host becomes a name in the certificates; it need not resolve yet."
  type        = string

  validation {
    condition     = can(regex("^.+:[0-9]+$", var.endpoint))
    error_message = "The endpoint has a host and a port, such as `api.example.test:6443`."
  }
}

variable "control_plane_nodes" {
  description = "Names in `hosts` of the machines that run an API server, controller manager and scheduler. Default: all."
  type        = set(string)
  default     = null

  validation {
    condition     = var.control_plane_nodes == null ? true : length(setsubtract(var.control_plane_nodes, keys(var.hosts))) == 0
    error_message = "Each node is a name in `hosts`."
  }
}

variable "api_server_port" {
  description = "Port of the API servers. Default: 6443. It cannot change."
  type        = number
  default     = null
}

variable "service_cidrs" {
  description = "IP ranges of services: one, or one of each family. Default: `10.96.0.0/12`. The second can be appended later; nothing else can change."
  type        = list(string)
  default     = null
}

variable "pod_cidrs" {
  description = "IP ranges of pods: one, or one of each family. Default: `10.244.0.0/16`. The second can be appended later; nothing else can change."
  type        = list(string)
  default     = null
}

variable "cluster_domain" {
  description = "DNS domain of services. Default: `cluster.local`. It cannot change."
  type        = string
  default     = null
}

variable "service_account_issuer" {
  description = "Issuer of service account tokens, an `https://` URL. Default: `https://kubernetes.default.svc.<cluster_domain>`. It cannot change."
  type        = string
  default     = null
}

variable "etcd_prefix" {
  description = "Prefix of the Kubernetes keys in etcd. Default: `/registry`. It cannot change."
  type        = string
  default     = null
}

variable "api_server" {
  description = "More arguments, each `--flag=value`, and environment variables of the API servers."
  type = object({
    extra_args             = optional(list(string), [])
    environment            = optional(map(string), {})
    environment_wo_version = optional(number)
  })
  default  = {}
  nullable = false
}

variable "controller_manager" {
  description = "More arguments and environment variables of the controller managers."
  type = object({
    extra_args             = optional(list(string), [])
    environment            = optional(map(string), {})
    environment_wo_version = optional(number)
  })
  default  = {}
  nullable = false
}

variable "scheduler" {
  description = "More arguments and environment variables of the schedulers."
  type = object({
    extra_args             = optional(list(string), [])
    environment            = optional(map(string), {})
    environment_wo_version = optional(number)
  })
  default  = {}
  nullable = false
}

variable "component_environment_wo" {
  description = "More environment variables of the components, for secret values, which are in no state. Needs `environment_wo_version` of the component; raise that to send new values."
  type = object({
    api_server         = optional(map(string))
    controller_manager = optional(map(string))
    scheduler          = optional(map(string))
  })
  default   = {}
  nullable  = false
  ephemeral = true
}

variable "feature_gates" {
  description = "Feature gates of API server, controller manager and scheduler, such as `{ ContextualLogging = false }`."
  type        = map(bool)
  default     = null
}

variable "enable_admission_plugins" {
  description = "Admission plugins to enable in addition to the default ones, such as `[\"AlwaysPullImages\"]`."
  type        = set(string)
  default     = null
}

variable "disable_admission_plugins" {
  description = "Admission plugins to disable."
  type        = set(string)
  default     = null
}

variable "audit_log" {
  description = "Whether API servers write an audit log, to `/var/log/kubernetes-<name>/audit.log` on their node. Default: true."
  type        = bool
  default     = null
}

variable "audit" {
  description = "Audit policy in YAML, and how long audit logs are kept: `max_age` in days, `max_backups` in files, `max_size` of a file in MB. `webhook` gets the same events; its kubeconfig is in `webhook_kubeconfigs_wo`."
  type = object({
    policy      = optional(string)
    max_age     = optional(number)
    max_backups = optional(number)
    max_size    = optional(number)
    webhook     = optional(object({ kubeconfig_wo_version = number }))
  })
  default = null
}

variable "encryption_at_rest" {
  description = "How Secrets are encrypted in etcd: `secretbox`, `kms` or `none`. Default: `secretbox`. It cannot change from or to `none`."
  type        = string
  default     = null
}

variable "kms" {
  description = "A plugin of KMS v2 that you run on each node: the path of its socket, and how long a call may take."
  type        = object({ socket = string, timeout = optional(string) })
  default     = null
}

variable "rotations" {
  description = "Generations of keys: raise a number to replace that key. Default: 1 each."
  type        = object({ encryption_key = optional(number), service_account_key = optional(number), ca = optional(number), front_proxy_ca = optional(number) })
  default     = null
}

variable "trust_previous_service_account_key" {
  description = "Whether tokens of earlier service account keys stay valid. Default: `true`."
  type        = bool
  default     = null
}

variable "anonymous_paths" {
  description = "API paths that need no credentials. Default: `/livez`, `/readyz` and `/healthz`; the health check of the load balancer needs `/readyz`."
  type        = set(string)
  default     = null
}

variable "authentication" {
  description = "How people log in with accounts that they have elsewhere: `jwt` has the OIDC issuers whose tokens API servers accept, in the terms of Kubernetes' `AuthenticationConfiguration`. `refuse_admin_group` refuses tokens that claim the group `ha:cluster-admins`."
  type = object({
    jwt = optional(list(object({
      issuer = object({
        url                   = string
        discovery_url         = optional(string)
        audiences             = list(string)
        certificate_authority = optional(string)
      })
      claim_mappings = object({
        username = object({ claim = optional(string), prefix = optional(string), expression = optional(string) })
        groups   = optional(object({ claim = optional(string), prefix = optional(string), expression = optional(string) }))
        uid      = optional(object({ claim = optional(string), expression = optional(string) }))
        extra    = optional(list(object({ key = string, value_expression = string })))
      })
      claim_validation_rules = optional(list(object({
        claim          = optional(string)
        required_value = optional(string)
        expression     = optional(string)
        message        = optional(string)
      })))
      user_validation_rules = optional(list(object({ expression = string, message = optional(string) })))
    })))
    refuse_admin_group = optional(bool)
  })
  default = null
}

variable "oidc_scopes" {
  description = "Scopes that `oidc_kubeconfigs` request in addition to `openid`. Some issuers, such as Dex, need `groups` too."
  type        = list(string)
  default     = ["email", "profile"]
  nullable    = false
}

variable "authorization" {
  description = "Webhooks that API servers ask about what neither Node nor RBAC allows, in the terms of Kubernetes' `AuthorizationConfiguration`. Their kubeconfigs are in `webhook_kubeconfigs_wo`."
  type = object({
    webhooks = optional(list(object({
      name                  = string
      kubeconfig_wo_version = number
      timeout               = optional(string)
      authorized_ttl        = optional(string)
      unauthorized_ttl      = optional(string)
      failure_policy        = optional(string)
      match_conditions      = optional(list(object({ expression = string })))
    })), [])
  })
  default = null
}

variable "admission" {
  description = "Pod Security Standards for the whole cluster, and configurations of admission plugins in YAML by plugin. A kubeconfig for their webhooks is in `webhook_kubeconfigs_wo`."
  type = object({
    pod_security = optional(object({
      enforce                = optional(string)
      audit                  = optional(string)
      warn                   = optional(string)
      exempt_namespaces      = optional(set(string))
      exempt_usernames       = optional(set(string))
      exempt_runtime_classes = optional(set(string))
    }))
    plugins               = optional(map(string))
    kubeconfig_wo_version = optional(number)
  })
  default = null
}

variable "webhook_kubeconfigs_wo" {
  description = "Kubeconfigs in YAML for webhooks, which are in no state: `authorization` by the names of webhooks, `admission`, and `audit`. Raise the `kubeconfig_wo_version` next to the webhook to send a new one."
  type = object({
    authorization = optional(map(string), {})
    admission     = optional(string)
    audit         = optional(string)
  })
  default   = {}
  nullable  = false
  ephemeral = true
}

variable "tls_min_version" {
  description = "Lowest TLS version that API server, controller manager and scheduler accept: `1.2` or `1.3`. Default: `1.2`."
  type        = string
  default     = null
}

variable "tls_cipher_suites" {
  description = "Cipher suites for TLS 1.2, by their names in Go. Default: those with authenticated encryption."
  type        = list(string)
  default     = null
}

variable "metrics" {
  description = "Where controller managers and schedulers serve metrics: `loopback`, or `node` for the address of each node. Default: `loopback`."
  type        = string
  default     = null
}

variable "serving_certificates" {
  description = "Certificates of a public or company CA for further DNS names of the API. Their keys are in `serving_private_keys_wo`."
  type        = list(object({ certificate = string, private_key_wo_version = number, names = optional(list(string)) }))
  default     = null
}

variable "serving_private_keys_wo" {
  description = "Private keys of `serving_certificates` in PEM, in the same order. They are not in the state."
  type        = list(string)
  default     = []
  nullable    = false
  ephemeral   = true
}

variable "shutdown_delay" {
  description = "How long an API server that stops still accepts connections while it reports not ready, so that load balancers notice. Default: `5s`."
  type        = string
  default     = null
}

variable "extra_sans" {
  description = "Names and IP addresses in the certificates of the API servers, in addition to those of the nodes and of `endpoint`."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "control_plane_certificates" {
  description = "Lifetimes and key algorithm of the certificates of Kubernetes; `extra_sans` adds to the variable of that name. `ca_validity` and `key_algorithm` cannot change."
  type = object({
    validity      = optional(string)
    extra_sans    = optional(list(string), [])
    auto_renew    = optional(bool)
    ca_validity   = optional(string)
    key_algorithm = optional(string)
  })
  default  = {}
  nullable = false
}

variable "control_plane_timeouts" {
  description = "How long each operation on the control plane may take, such as `{ update = \"3h\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

# Load balancer

variable "load_balancer_nodes" {
  description = "Names in `hosts` of the machines that run the load balancer. Default: none, and no load balancer."
  type        = set(string)
  default     = []
  nullable    = false

  validation {
    condition     = length(setsubtract(var.load_balancer_nodes, keys(var.hosts))) == 0
    error_message = "Each node is a name in `hosts`."
  }
}

variable "load_balancer_port" {
  description = "Port of the load balancer. Default: that of `endpoint`."
  type        = number
  default     = null
}

variable "load_balancer_metrics_port" {
  description = "Port of the load balancer for metrics, plain HTTP on the address of each node. Default: no metrics."
  type        = number
  default     = null
}

variable "load_balancer_metrics_access" {
  description = "Who may read the metrics of the load balancer: ranges of addresses, and the SHA-256 of a bearer token. Default: every client."
  type = object({
    cidrs        = optional(list(string))
    token_sha256 = optional(string)
  })
  default = null
}

variable "load_balancer_install" {
  description = "`package` installs the load balancer and keepalived from the distribution, `never` expects them to be installed."
  type        = string
  default     = "package"
  nullable    = false

  validation {
    condition     = contains(["package", "never"], var.load_balancer_install)
    error_message = "It is `package` or `never`."
  }
}

variable "load_balancer_engine" {
  description = "Load balancer software, `haproxy` or `nginx`. Default: `haproxy`."
  type        = string
  default     = null
}

variable "load_balancer_bind_address" {
  description = "IP address that the load balancer listens on. Default: the virtual IP, otherwise the address of each node."
  type        = string
  default     = null
}

variable "load_balancer_balance" {
  description = "How the load balancer chooses an API server: `leastconn`, `roundrobin` or `source`. Default: `leastconn`."
  type        = string
  default     = null
}

variable "load_balancer_max_connections" {
  description = "Maximum number of simultaneous connections of each load balancer. Default: 8000."
  type        = number
  default     = null
}

variable "load_balancer_health_check" {
  description = "How the load balancer checks API servers, such as `{ interval = \"1s\", fall = 3 }`. It trusts the CA of the control plane."
  type = object({
    protocol      = optional(string)
    server_name   = optional(string)
    path          = optional(string)
    interval      = optional(string)
    fast_interval = optional(string)
    timeout       = optional(string)
    fall          = optional(number)
    rise          = optional(number)
  })
  default  = {}
  nullable = false
}

variable "load_balancer_proxy_timeouts" {
  description = "Timeouts of connections through the load balancer, such as `{ tunnel = \"8h\" }`."
  type = object({
    connect = optional(string)
    idle    = optional(string)
    tunnel  = optional(string)
    drain   = optional(string)
  })
  default = null
}

variable "load_balancer_timeouts" {
  description = "How long each operation on the load balancer may take, such as `{ update = \"1h\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

variable "virtual_ip" {
  description = "IP address that keepalived moves between the load balancer nodes, with its prefix length, and the VRRP router ID, unique in the network."
  type = object({
    address            = string
    router_id          = number
    interface          = optional(string)
    advertise_interval = optional(string)
    on_change          = optional(object({ command = list(string) }))
  })
  default = null

  validation {
    condition     = var.virtual_ip == null || 2 <= length(var.load_balancer_nodes)
    error_message = "`virtual_ip` needs two or more `load_balancer_nodes`."
  }
}

variable "additional_virtual_ips" {
  description = "IP addresses with their prefix lengths that are always where `virtual_ip` is, by a name of your choice. They are in the certificates of API servers."
  type        = map(object({ address = string, interface = optional(string) }))
  default     = null

  validation {
    condition     = var.additional_virtual_ips == null || var.virtual_ip != null
    error_message = "`additional_virtual_ips` needs `virtual_ip`."
  }
}

variable "virtual_ip_interfaces" {
  description = "Network interface of the virtual IP, by the name of the load balancer node. Default: `virtual_ip.interface`, otherwise the one that has the address of the node."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition     = length(setsubtract(keys(var.virtual_ip_interfaces), var.load_balancer_nodes)) == 0
    error_message = "Each key is a name in `load_balancer_nodes`."
  }
}

variable "virtual_ip_priorities" {
  description = "VRRP priority from 1 to 254, by the name of the load balancer node: the highest holds the virtual IP first. Default: by the order of the names."
  type        = map(number)
  default     = {}
  nullable    = false

  validation {
    condition     = length(setsubtract(keys(var.virtual_ip_priorities), var.load_balancer_nodes)) == 0
    error_message = "Each key is a name in `load_balancer_nodes`."
  }
}

# DNS record

variable "dns_zone" {
  description = "DNS zone in which a record for the host of `endpoint` is created, by `dns` of the provider. Default: no record."
  type        = string
  default     = null

  validation {
    condition = var.dns_zone == null ? true : endswith(
      lower(".${replace(var.endpoint, "/:[0-9]+$/", "")}"),
      lower(".${trimsuffix(var.dns_zone, ".")}"),
    )
    error_message = "The host of `endpoint` is not in this zone."
  }
}

variable "dns_addresses" {
  description = "IP addresses in the DNS record, all of one family. Default: those of the load balancer; set it for one that this module does not manage."
  type        = set(string)
  default     = null

  validation {
    condition     = var.dns_addresses == null ? true : 0 < length(var.dns_addresses) && var.dns_zone != null
    error_message = "`dns_addresses` needs one address or more, and `dns_zone`."
  }

  validation {
    condition     = var.dns_zone == null || var.dns_addresses != null || 0 < length(var.load_balancer_nodes)
    error_message = "`dns_zone` needs `load_balancer_nodes` or `dns_addresses`."
  }
}

variable "dns_omit_failed" {
  description = "Without a virtual IP: each apply leaves load balancers out of the DNS record that do not serve, unless none does."
  type        = bool
  default     = false
  nullable    = false
}

variable "dns_ttl" {
  description = "TTL of the DNS record in seconds. Default: 30."
  type        = number
  default     = null
}

variable "dns_on_conflict" {
  description = "What happens to an existing DNS record of this name and type: `fail`, or `adopt`, which replaces it. Default: `fail`."
  type        = string
  default     = null
}

variable "dns_wait_for" {
  description = "Which name servers must show a change before the apply ends: `primary` or `all`. Default: `primary`."
  type        = string
  default     = null
}

variable "dns_timeouts" {
  description = "How long each operation on the DNS record may take, such as `{ create = \"10m\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

# Backup, recovery and deletion

variable "ca" {
  description = "A CA of your own for the API; `{}` asks for a signing request."
  type        = object({ certificate = optional(string), private_key_wo_version = optional(number) })
  default     = null
}

variable "trust_previous_ca" {
  description = "`false` ends a rotation of the CAs of the control plane."
  type        = bool
  default     = null
}

variable "etcd_rotations" {
  description = "Raise `ca` to replace the CA of etcd."
  type        = object({ ca = optional(number) })
  default     = null
}

variable "etcd_ca" {
  description = "A CA of your own for etcd."
  type        = object({ certificate = optional(string), private_key_wo_version = optional(number) })
  default     = null
}

variable "etcd_trust_previous_ca" {
  description = "`false` ends a rotation of the CA of etcd."
  type        = bool
  default     = null
}

variable "etcd_clients_trust_new_ca" {
  description = "States that control planes which cannot be reached have the new CA of etcd, or no longer exist."
  type        = bool
  default     = null
}

variable "ca_private_keys_wo" {
  description = "Private keys of `ca` and `etcd_ca` in PEM. They are not in the state."
  type        = object({ control_plane = optional(string), etcd = optional(string) })
  default     = {}
  nullable    = false
  ephemeral   = true
}

variable "nodes" {
  description = "Machines that run pods, by their names in Kubernetes, each as in `hosts`."
  type = map(object({
    address    = string
    port       = optional(number)
    user       = optional(string)
    connection = optional(string)
    host_key   = optional(string)
    transport  = optional(string)
    root       = optional(string)
  }))
  default  = {}
  nullable = false
}

variable "control_plane_as_nodes" {
  description = "Makes the hosts of the API servers tainted nodes, so that these reach webhooks and aggregated APIs that run as pods."
  type        = bool
  default     = false
  nullable    = false
}

variable "node_pool" {
  description = "Settings of all nodes, as `ha_node_pool` has them. `labels` and `taints` are for `nodes` alone. Default of `version`: `kubernetes_version`."
  type = object({
    version           = optional(string)
    labels            = optional(map(string))
    taints            = optional(list(object({ key = string, value = optional(string), effect = string })))
    max_unavailable   = optional(number)
    drain             = optional(object({ timeout = optional(string), force = optional(bool) }))
    container_runtime = optional(object({ version = optional(string), config = optional(string) }))
    packages          = optional(list(string))
    registry          = optional(string)
    image_archives    = optional(map(string))
    network_addons    = optional(bool)
    kube_proxy        = optional(bool)
    timeouts          = optional(object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) }))

    kubelet = optional(object({
      max_pods        = optional(number)
      cgroup_driver   = optional(string)
      system_reserved = optional(map(string))
      eviction_hard   = optional(map(string))
      config          = optional(any)
    }))
  })
  default  = {}
  nullable = false
}

variable "maintenance" {
  description = "A `command`, a `reboot` or both on all hosts, one at a time, whenever `triggers` changes. The first apply with it does nothing."
  type = object({
    triggers = map(string)
    command  = optional(list(string))
    reboot   = optional(bool)
    timeouts = optional(object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) }))
  })
  default = null
}

variable "backup" {
  description = "Snapshots of etcd that its hosts take on a cron `schedule`, into an object `store` of the provider or a `directory` of each host, and how many of them are kept. Any change of `triggers` takes one now. Default: no snapshots."
  type = object({
    name        = optional(string, "backup")
    schedule    = string
    time_zone   = optional(string)
    store       = optional(string)
    directory   = optional(string)
    compression = optional(string)
    triggers    = optional(map(string))
    retention = object({
      last    = optional(number)
      hourly  = optional(number)
      daily   = optional(number)
      weekly  = optional(number)
      monthly = optional(number)
    })
    timeouts = optional(object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) }))
  })
  default = null
}

variable "restore" {
  description = "Replaces the data of etcd with a snapshot, once for each `generation`, as `restore` of `ha_etcd_cluster` does; API servers stop meanwhile. It may stay set afterwards."
  type = object({
    generation           = number
    from                 = optional(string)
    store                = optional(string)
    file                 = optional(string)
    directory            = optional(string)
    snapshot             = optional(string)
    cluster_resource     = optional(string)
    discard_current_data = optional(bool)
    clients_stopped      = optional(bool)
  })
  default = null
}

variable "lost_hosts" {
  description = "Names of machines that are gone permanently: neither a destroy nor a restore waits for them."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "recovery_recipients" {
  description = "Public keys of age, `age1…`, whose owners can decrypt the output `recovery_bundle`. While it is empty, a plan warns."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "recover_from" {
  description = "A copy of the output `recovery_bundle`: restores the keys once no host has them any more."
  type        = string
  default     = null
}

variable "deletion_protection" {
  description = "Refuses to destroy the etcd cluster, the control plane and the node pools."
  type        = bool
  default     = true
  nullable    = false
}

variable "on_destroy" {
  description = "What a destroy does with data and keys: `keep` renames them on their host, `purge` deletes them."
  type        = string
  default     = "keep"
  nullable    = false

  validation {
    condition     = contains(["keep", "purge"], var.on_destroy)
    error_message = "It is `keep` or `purge`."
  }
}
