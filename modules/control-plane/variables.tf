# `make docs` generates the tables in README.md from this file. Each comment that begins with two # signs becomes a heading.

## The usual variables

variable "name" {
  description = "Name of the control plane, used in the names of systemd units and in paths on the hosts. Cannot be changed after creation."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$", var.name))
    error_message = "`name` must consist of 1 to 40 lower-case letters, digits and hyphens, and must not begin or end with a hyphen."
  }
}

variable "etcd_version" {
  description = "Version of etcd, such as `3.7.4`. Upgrade or downgrade by one minor version at a time."
  type        = string

  validation {
    condition     = can(regex("^[0-9]+\\.[0-9]+\\.[0-9]+$", var.etcd_version))
    error_message = "`etcd_version` must be three numbers without a leading `v`, such as `3.7.4`."
  }
}

variable "kubernetes_version" {
  description = "Version of Kubernetes, such as `1.37.3`. Upgrade by one minor version at a time."
  type        = string

  validation {
    condition     = can(regex("^[0-9]+\\.[0-9]+\\.[0-9]+$", var.kubernetes_version))
    error_message = "`kubernetes_version` must be three numbers without a leading `v`, such as `1.37.3`."
  }
}

variable "endpoint" {
  description = "Address at which clients reach the Kubernetes API, as `host:port`. The host is added to the API servers' certificates and does not have to resolve yet."
  type        = string

  validation {
    condition     = can(regex("^.+:[0-9]+$", var.endpoint))
    error_message = "`endpoint` must have the form `host:port`, such as `api.example.test:6443`."
  }
}

variable "hosts" {
  description = "Machines for etcd, the API servers and the load balancer, keyed by a stable name. Each value is a `host` object of the provider: the address and the SSH settings. Changing the key of a machine only renames it, and the order does not matter."
  type = map(object({
    address     = string
    port        = optional(number)
    user        = optional(string)
    connection  = optional(string)
    host_key    = optional(string)
    transport   = optional(string)
    root        = optional(string)
    instance_id = optional(string)
    zone        = optional(string)
  }))

  validation {
    condition     = 0 < length(var.hosts)
    error_message = "`hosts` must not be empty. etcd needs 1, 3, 5 or 7 hosts."
  }
}

variable "load_balancer_nodes" {
  description = "Names of the `hosts` that run the load balancer. If it is empty, no load balancer is created. Default: the control plane hosts if there is a `virtual_ip`, and otherwise none."
  type        = set(string)
  default     = null

  validation {
    condition     = length(setsubtract(coalesce(var.load_balancer_nodes, []), keys(var.hosts))) == 0
    error_message = "Every name in `load_balancer_nodes` must be a key of `hosts`."
  }
}

variable "virtual_ip" {
  description = "Virtual IP that keepalived moves between the load balancer nodes, of which there must be at least two. `address` needs a prefix length only in a network where the nodes have no address, and the VRRP `router_id` must be unique in the network."
  type = object({
    address            = string
    router_id          = number
    interface          = optional(string)
    advertise_interval = optional(string)
    on_change          = optional(object({ command = list(string) }))
  })
  default = null

  validation {
    condition     = var.virtual_ip == null || 2 <= length(coalesce(var.load_balancer_nodes, var.control_plane_nodes, keys(var.hosts)))
    error_message = "`virtual_ip` requires at least two `load_balancer_nodes`."
  }
}

variable "service_through_load_balancer" {
  description = "Sends the Service `kubernetes` through the load balancers in `load_balancer_nodes`, so that pods [find a working API server](../../docs/guides/failover.md#pods) as quickly as other clients. Network policies must then allow the load balancers' addresses. A change restarts the API servers, one at a time. Default: `true` for a new cluster, unless its hosts are local or `auto_renew` is off. Any other cluster keeps its route."
  type        = bool
  default     = null

  validation {
    condition     = var.service_through_load_balancer != true || var.virtual_ip != null || length(coalesce(var.load_balancer_nodes, [])) != 0
    error_message = "`service_through_load_balancer` requires `load_balancer_nodes`. For a load balancer of your own, set `service_endpoints` instead."
  }
}

variable "nodes" {
  description = "Worker machines of the pool `workers`, keyed by their Kubernetes node name. The values have the fields of `hosts`, and the node's own `labels`, `taints` and `provider_id`."
  type = map(object({
    address     = string
    port        = optional(number)
    user        = optional(string)
    connection  = optional(string)
    host_key    = optional(string)
    transport   = optional(string)
    root        = optional(string)
    instance_id = optional(string)
    zone        = optional(string)
    labels      = optional(map(string))
    taints      = optional(list(object({ key = string, value = optional(string), effect = string })))
    provider_id = optional(string)
  }))
  default  = {}
  nullable = false
}

variable "backup" {
  description = "Scheduled etcd snapshots. By default, every member takes one each hour in `/srv/etcd`, and keeps the last 24 and one of each of the last 7 days. `null` turns them off. With a `store` from the provider's `object_stores`, they go to a bucket, encrypted to `recovery_recipients`; `encryption = { recipients = [] }` leaves them unencrypted. Any change to `triggers` takes a snapshot immediately. All fields are those of `ha_etcd_backup`."
  type = object({
    name        = optional(string, "backup")
    schedule    = optional(string)
    time_zone   = optional(string)
    store       = optional(string)
    directory   = optional(string)
    compression = optional(string)
    triggers    = optional(map(string))
    retention = optional(object({
      last    = optional(number)
      hourly  = optional(number)
      daily   = optional(number)
      weekly  = optional(number)
      monthly = optional(number)
    }))
    every_member      = optional(bool)
    encryption        = optional(object({ recipients = list(string) }))
    restore_drill     = optional(object({ schedule = string }))
    metrics_directory = optional(string)
    on_failure        = optional(object({ command = list(string) }))
    timeouts          = optional(object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) }))
  })
  default = {}
}

variable "recovery_recipients" {
  description = "age public keys (`age1…`) to which the keys of the control plane are encrypted. A snapshot and the private key of one of them recover the cluster. A plan fails until you set this. With `[]`, the keys exist only on the hosts."
  type        = list(string)
  default     = null
}

variable "lost_hosts" {
  description = "Names of hosts that are permanently lost. Their replacement, a destroy and a restore do not wait for them."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "lost_control_planes" {
  description = "Names of other control planes that have used this etcd cluster and are gone for good. A destroy and a restore go on without them."
  type        = set(string)
  default     = null
}

variable "deletion_protection" {
  description = "If `true`, the etcd cluster and the control plane cannot be destroyed, and so neither can the module. A host without `instance_id` whose address becomes unknown counts as destroyed, and a plan that would lose too many is refused. Workers and node pools can still be removed, and are drained first."
  type        = bool
  default     = true
  nullable    = false
}

## Hosts and their roles

variable "addresses" {
  description = "IP address that the cluster uses for a host, keyed by its name in `hosts`, `nodes` or `node_pools`, if it differs from the SSH address. Required for a host whose SSH address is a DNS name."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition = length(setsubtract(keys(var.addresses), flatten([
      keys(var.hosts), keys(var.nodes), [for pool in var.node_pools : keys(pool.nodes)]
    ]))) == 0
    error_message = "Every key of `addresses` must be the name of a machine in `hosts`, `nodes` or `node_pools`."
  }
}

variable "etcd_members" {
  description = "Names of the `hosts` that run an etcd member. Default: all hosts."
  type        = set(string)
  default     = null

  validation {
    condition     = var.etcd_members == null ? true : length(setsubtract(var.etcd_members, keys(var.hosts))) == 0
    error_message = "Every name in `etcd_members` must be a key of `hosts`."
  }
}

variable "control_plane_nodes" {
  description = "Names of the `hosts` that run an API server, a controller manager and a scheduler. Default: all hosts."
  type        = set(string)
  default     = null

  validation {
    condition     = var.control_plane_nodes == null ? true : length(setsubtract(var.control_plane_nodes, keys(var.hosts))) == 0
    error_message = "Every name in `control_plane_nodes` must be a key of `hosts`."
  }
}

variable "prepare_machine_destroy" {
  description = "If true, a machine is checked, drained and taken out of service before Terraform destroys it; see `ha_machines`. That needs its `instance_id`. Switching this on or off disturbs nothing."
  type        = bool
  default     = true
  nullable    = false
}

## Endpoint and address ranges

variable "previous_endpoints" {
  description = "Former values of `endpoint` that clients still use. Each keeps its name in the certificates and its DNS record until you remove it."
  type        = list(string)
  default     = null
}

variable "endpoint_depends_on" {
  description = "Resources, or attributes of them, that make `endpoint` reachable, such as the listener of a cloud load balancer and its DNS record. Nodes and maintenance wait for them; etcd and the API servers do not."
  type        = any
  default     = []
}

variable "allow_outage_of" {
  description = "The present `endpoint`, to allow an edit that cuts off its clients, as when another load balancer takes over its address. Remove it after that apply."
  type        = string
  default     = null
}

variable "extra_sans" {
  description = "DNS names and IP addresses to add to the API servers' certificates. The nodes and `endpoint` are always included."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "api_server_port" {
  description = "Port on which the API servers listen. Default: 6443. Cannot be changed after creation."
  type        = number
  default     = null
}

variable "service_endpoints" {
  description = "IP addresses and port of your own load balancer, to which the Service `kubernetes` then leads. It takes precedence over `service_through_load_balancer`."
  type        = object({ addresses = list(string), port = number })
  default     = null
}

variable "service_cidrs" {
  description = "IP ranges for Services: one range, or one IPv4 and one IPv6 range. Default: `10.96.0.0/12`. After creation, the only allowed change is to append the second range."
  type        = list(string)
  default     = null
}

variable "pod_cidrs" {
  description = "IP ranges for pods: one range, or one IPv4 and one IPv6 range. Default: `10.244.0.0/16`. After creation, the only allowed change is to append the second range."
  type        = list(string)
  default     = null
}

variable "cluster_domain" {
  description = "DNS domain of Services. Default: `cluster.local`. Cannot be changed after creation."
  type        = string
  default     = null
}

## etcd

variable "etcd_quota_backend_bytes" {
  description = "Maximum size of the etcd database in bytes, at most 8 GiB. Default: 2 GiB."
  type        = number
  default     = null
}

variable "etcd_data_dir" {
  description = "Data directory of etcd, for example on a separate disk. Default: `/var/lib/etcd/<name>`. Cannot be changed after creation."
  type        = string
  default     = null
}

variable "etcd_wal_dir" {
  description = "Directory for etcd's write-ahead log, for example on a separate disk. Default: inside the data directory. Cannot be changed after creation."
  type        = string
  default     = null
}

variable "etcd_heartbeat_interval" {
  description = "Interval between heartbeats of the etcd leader. Raise it, for example to `250ms`, for hosts that are far apart. Default: `100ms`."
  type        = string
  default     = null
}

variable "etcd_election_timeout" {
  description = "Time without a heartbeat after which etcd elects a new leader. Must be at least five heartbeat intervals; raise it for hosts that are far apart. Default: `1s`."
  type        = string
  default     = null
}

variable "etcd_metrics" {
  description = "Addresses on which etcd serves metrics, without authentication: `loopback`, or `node` to serve them on each member's address as well. Default: `loopback`."
  type        = string
  default     = null
}

variable "etcd_client_port" {
  description = "Port on which etcd serves clients. Default: 2379. Cannot be changed after creation."
  type        = number
  default     = null
}

variable "etcd_peer_port" {
  description = "Port for traffic between etcd members. Default: 2380. Cannot be changed after creation."
  type        = number
  default     = null
}

variable "etcd_metrics_port" {
  description = "Port on which etcd serves metrics over plain HTTP. Default: 2381. Cannot be changed after creation."
  type        = number
  default     = null
}

variable "etcd_auto_compaction_retention" {
  description = "Period for which etcd keeps old revisions, such as `1h`. Default: `0s`, which leaves compaction to the API servers."
  type        = string
  default     = null
}

variable "etcd_defragmentation" {
  description = "Defragmentation of etcd, one member at a time. By default, the hosts free space when etcd nears or reaches its quota; `{ automatic = false }` turns that off. A schedule, such as `{ schedule = \"0 3 * * 0\" }`, also defragments each member with at least `min_free_percent` of free space in its database file."
  type = object({
    automatic        = optional(bool)
    schedule         = optional(string)
    time_zone        = optional(string)
    min_free_percent = optional(number)
  })
  default = null
}

variable "etcd_extra_args" {
  description = "Additional command-line arguments for etcd, each in the form `--flag=value`."
  type        = list(string)
  default     = null
}

variable "etcd_environment" {
  description = "Environment variables for etcd."
  type        = map(string)
  default     = null
}

variable "etcd_environment_wo" {
  description = "Secret environment variables for etcd. They are not stored in the state. Requires `etcd_environment_wo_version`."
  type        = map(string)
  default     = null
  ephemeral   = true
}

variable "etcd_environment_wo_version" {
  description = "Version of `etcd_environment_wo`, 1 or higher. Increase it to send new values to the hosts."
  type        = number
  default     = null
}

variable "etcd_restart_triggers" {
  description = "Arbitrary values. Adding, changing or removing one restarts the etcd members, one at a time."
  type        = map(string)
  default     = null
}

variable "etcd_certificates" {
  description = "Lifetimes, automatic renewal, key algorithm and additional subject alternative names of etcd's certificates. `ca_validity` and `key_algorithm` cannot be changed after creation."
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
  description = "Timeouts for Terraform's operations on the etcd cluster, such as `{ update = \"2h\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

## Kubernetes components

variable "emulated_version" {
  description = "Minor version of Kubernetes whose APIs and stored formats the control plane keeps, such as `1.36`. Set it to the old version when you raise `kubernetes_version`, and you can go back without losing data. Removing it completes the upgrade, and upgrades the nodes."
  type        = string
  default     = null
}

variable "api_server" {
  description = "Additional command-line arguments, each in the form `--flag=value`, and environment variables for the API servers."
  type = object({
    extra_args             = optional(list(string), [])
    environment            = optional(map(string), {})
    environment_wo_version = optional(number)
  })
  default  = {}
  nullable = false
}

variable "controller_manager" {
  description = "Additional command-line arguments and environment variables for the controller managers."
  type = object({
    extra_args             = optional(list(string), [])
    environment            = optional(map(string), {})
    environment_wo_version = optional(number)
  })
  default  = {}
  nullable = false
}

variable "scheduler" {
  description = "Additional command-line arguments and environment variables for the schedulers."
  type = object({
    extra_args             = optional(list(string), [])
    environment            = optional(map(string), {})
    environment_wo_version = optional(number)
  })
  default  = {}
  nullable = false
}

variable "scheduler_config" {
  description = "A `KubeSchedulerConfiguration` in YAML, for profiles, plugins and extenders. The provider sets the connection and the leader election."
  type        = string
  default     = null
}

variable "component_environment_wo" {
  description = "Secret environment variables for each component. They are not stored in the state. Set `environment_wo_version` in the component's variable, such as `api_server`, and increase it to send new values."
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
  description = "Feature gates for the API servers, controller managers and schedulers, such as `{ ContextualLogging = false }`."
  type        = map(bool)
  default     = null
}

variable "etcd_prefix" {
  description = "Prefix of the Kubernetes keys in etcd. Default: `/registry`. Cannot be changed after creation."
  type        = string
  default     = null
}

variable "metrics" {
  description = "Address on which the controller managers and schedulers serve metrics: `loopback`, or `node` for each node's address. Default: `loopback`."
  type        = string
  default     = null
}

variable "shutdown_delay" {
  description = "Time for which a stopping API server reports that it is not ready but still accepts connections, so that load balancers can take it out of rotation. Default: `5s`."
  type        = string
  default     = null
}

variable "restart_triggers" {
  description = "Arbitrary values. Adding, changing or removing one restarts the API servers, controller managers and schedulers, one host at a time."
  type        = map(string)
  default     = null
}

variable "control_plane_timeouts" {
  description = "Timeouts for Terraform's operations on the control plane, such as `{ update = \"3h\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

## Login, admission and audit

variable "authentication" {
  description = "Login through external identity providers. `jwt` lists the OIDC issuers whose tokens the API servers accept, with the fields of Kubernetes' `AuthenticationConfiguration`. `refuse_admin_group` rejects tokens that claim the group `ha:cluster-admins`."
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
  description = "Scopes that the kubeconfigs in the output `oidc_kubeconfigs` request in addition to `openid`. Some issuers, such as Dex, also need `groups`."
  type        = list(string)
  default     = ["email", "profile"]
  nullable    = false
}

variable "anonymous_paths" {
  description = "API paths that can be requested without credentials. Default: `/livez`, `/readyz` and `/healthz`. The load balancer's health check needs `/readyz`. `*` stands for all paths."
  type        = set(string)
  default     = null
}

variable "service_account_issuer" {
  description = "Issuer of service account tokens, an `https://` URL. Default: `https://kubernetes.default.svc.<cluster_domain>`. [Changing it](../../docs/guides/key-rotation.md#service-account-issuer) takes two applies."
  type        = string
  default     = null
}

variable "additional_service_account_issuers" {
  description = "Issuers whose service account tokens are accepted, but which are not used for signing."
  type        = set(string)
  default     = null
}

variable "authorization" {
  description = "Authorization webhooks, with the fields of Kubernetes' `AuthorizationConfiguration`. The API servers consult them for requests that neither the Node nor the RBAC authorizer allows. Their kubeconfigs go in `webhook_kubeconfigs_wo`."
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
  description = "Cluster-wide Pod Security Standards (`pod_security`), and YAML configurations of admission plugins, keyed by plugin name (`plugins`). The kubeconfig for the plugins' webhooks goes in `webhook_kubeconfigs_wo`."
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

variable "enable_admission_plugins" {
  description = "Admission plugins to enable in addition to the default ones, such as `[\"AlwaysPullImages\"]`."
  type        = set(string)
  default     = null
}

variable "disable_admission_plugins" {
  description = "Default admission plugins to disable."
  type        = set(string)
  default     = null
}

variable "webhook_kubeconfigs_wo" {
  description = "Kubeconfigs in YAML for the `authorization` webhooks (keyed by webhook name), the `admission` webhooks and the `audit` webhook. They are not stored in the state. Increase the webhook's `kubeconfig_wo_version` to send a new kubeconfig."
  type = object({
    authorization = optional(map(string), {})
    admission     = optional(string)
    audit         = optional(string)
  })
  default   = {}
  nullable  = false
  ephemeral = true
}

variable "audit_log" {
  description = "If `true`, each API server writes an audit log to `/var/log/kubernetes-<name>/audit.log` on its node. Default: `true`."
  type        = bool
  default     = null
}

variable "audit" {
  description = "Audit `policy` in YAML, and the retention of audit logs: `max_age` in days, `max_backups` as a number of files, and `max_size` of a file in MB. `webhook` sends the same events to a webhook, whose kubeconfig goes in `webhook_kubeconfigs_wo`."
  type = object({
    policy      = optional(string)
    max_age     = optional(number)
    max_backups = optional(number)
    max_size    = optional(number)
    webhook     = optional(object({ kubeconfig_wo_version = number }))
  })
  default = null
}

## Keys and certificates

variable "encryption_at_rest" {
  description = "Encryption of Secrets in etcd: `secretbox`, `kms` to use the plugin in the variable `kms`, or `none` to store them unencrypted. Default: `secretbox`. Cannot be changed from or to `none`."
  type        = string
  default     = null
}

variable "kms" {
  description = "KMS v2 plugin that you run on each control plane node: the path of its socket and the timeout for calls to it."
  type        = object({ socket = string, timeout = optional(string) })
  default     = null
}

variable "rotations" {
  description = "Generation numbers of the control plane's keys and CAs. Increase a number to [rotate that key or CA](../../docs/guides/key-rotation.md). Default: 1 each."
  type        = object({ encryption_key = optional(number), service_account_key = optional(number), ca = optional(number), front_proxy_ca = optional(number) })
  default     = null
}

variable "trust_previous_service_account_key" {
  description = "Set to `false` to invalidate the tokens that were signed with earlier service account keys. Default: `true`."
  type        = bool
  default     = null
}

variable "control_plane_certificates" {
  description = "Lifetimes, automatic renewal and key algorithm of the Kubernetes certificates. The field `extra_sans` is appended to the variable `extra_sans`. `ca_validity` and `key_algorithm` cannot be changed after creation."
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

variable "serving_certificates" {
  description = "[Your own certificates](../../docs/guides/certificates.md), from a public or company CA, for additional DNS names of the API. Their private keys go in `serving_private_keys_wo`."
  type        = list(object({ certificate = string, private_key_wo_version = number, names = optional(list(string)) }))
  default     = null
}

variable "serving_private_keys_wo" {
  description = "PEM private keys of `serving_certificates`, in the same order. They are not stored in the state."
  type        = list(string)
  default     = []
  nullable    = false
  ephemeral   = true
}

variable "verify_kubelet_certificates" {
  description = "Verifies that the serving certificates of kubelets are from the cluster's CA. Default: `true`. The kubelets of a migrated kubeadm cluster need `false`."
  type        = bool
  default     = null
}

variable "tls_min_version" {
  description = "Minimum TLS version that the API servers, controller managers and schedulers accept: `1.2` or `1.3`. Default: `1.2`."
  type        = string
  default     = null
}

variable "tls_cipher_suites" {
  description = "TLS 1.2 cipher suites that the API servers, controller managers and schedulers accept, by their Go names. Default: the suites with authenticated encryption."
  type        = list(string)
  default     = null
}

## CAs

variable "ca" {
  description = "Your own CA for the Kubernetes API. Its private key goes in `ca_private_keys_wo`. Set it to `{}` to get a signing request in the output `ca_signing_requests`. Default: the hosts generate a CA."
  type        = object({ certificate = optional(string), private_key_wo_version = optional(number) })
  default     = null
}

variable "trust_previous_ca" {
  description = "Set to `false` to finish a rotation of the control plane's CAs, after which the previous CAs are no longer trusted. Default: `true`."
  type        = bool
  default     = null
}

variable "etcd_rotations" {
  description = "Generation number of etcd's CA. Increase `ca` to rotate the CA. Default: 1."
  type        = object({ ca = optional(number) })
  default     = null
}

variable "etcd_ca" {
  description = "Your own CA for etcd, configured in the same way as `ca`. Default: the hosts generate a CA."
  type        = object({ certificate = optional(string), private_key_wo_version = optional(number) })
  default     = null
}

variable "etcd_trust_previous_ca" {
  description = "Set to `false` to finish a rotation of etcd's CA, after which the previous CA is no longer trusted. Default: `true`."
  type        = bool
  default     = null
}

variable "etcd_clients_trust_new_ca" {
  description = "Set to `true` to finish a rotation of etcd's CA although a control plane that uses etcd is unreachable. This confirms that the control plane already trusts the new CA or no longer exists. Default: `false`."
  type        = bool
  default     = null
}

variable "ca_private_keys_wo" {
  description = "PEM private keys of your own CAs: `control_plane` for the variable `ca`, and `etcd` for `etcd_ca`. They are not stored in the state."
  type        = object({ control_plane = optional(string), etcd = optional(string) })
  default     = {}
  nullable    = false
  ephemeral   = true
}

## Load balancer

variable "load_balancer_port" {
  description = "Port on which the load balancer accepts clients. Default: the port in `endpoint`."
  type        = number
  default     = null
}

variable "load_balancer_metrics_port" {
  description = "Port on which the load balancer serves metrics, over plain HTTP on each node's address. Default: no metrics."
  type        = number
  default     = null
}

variable "load_balancer_metrics_access" {
  description = "Restricts access to the load balancer's metrics by client address (`cidrs`) and by bearer token (`token_sha256`, the SHA-256 digest of the token). Default: every client has access."
  type = object({
    cidrs        = optional(list(string))
    token_sha256 = optional(string)
  })
  default = null
}

variable "load_balancer_install" {
  description = "`package` installs the load balancer software and keepalived from the distribution's packages. `never` expects them to be installed already."
  type        = string
  default     = "package"
  nullable    = false

  validation {
    condition     = contains(["package", "never"], var.load_balancer_install)
    error_message = "`load_balancer_install` must be `package` or `never`."
  }
}

variable "load_balancer_engine" {
  description = "Load balancer software, `haproxy` or `nginx`. Default: `haproxy`."
  type        = string
  default     = null
}

variable "load_balancer_bind_address" {
  description = "IP address on which the load balancer listens. Default: the virtual IP if there is one, otherwise each node's address."
  type        = string
  default     = null
}

variable "load_balancer_balance" {
  description = "Algorithm by which the load balancer chooses an API server: `leastconn`, `roundrobin` or `source`. Default: `leastconn`."
  type        = string
  default     = null
}

variable "load_balancer_max_connections" {
  description = "Maximum number of simultaneous connections to each load balancer node. Default: 8000."
  type        = number
  default     = null
}

variable "load_balancer_health_check" {
  description = "Settings of the load balancer's health check of the API servers, such as `{ interval = \"1s\", fall = 3 }`. The check trusts the control plane's CA."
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
  description = "Timeouts for Terraform's operations on the load balancer, such as `{ update = \"1h\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

variable "additional_virtual_ips" {
  description = "Additional IP addresses that always move together with `virtual_ip`. The keys are names of your choice. The addresses are added to the API servers' certificates."
  type        = map(object({ address = string, interface = optional(string) }))
  default     = null

  validation {
    condition     = var.additional_virtual_ips == null || var.virtual_ip != null
    error_message = "`additional_virtual_ips` requires `virtual_ip` to be set."
  }
}

variable "virtual_ip_interfaces" {
  description = "Network interface for the virtual IP, keyed by load balancer node. Nodes that are not listed use `virtual_ip.interface` or, if that is not set, the interface that has the node's address."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition     = length(setsubtract(keys(var.virtual_ip_interfaces), coalesce(var.load_balancer_nodes, var.control_plane_nodes, keys(var.hosts)))) == 0
    error_message = "Every key of `virtual_ip_interfaces` must be listed in `load_balancer_nodes`."
  }
}

variable "virtual_ip_priorities" {
  description = "VRRP priority from 1 to 252, keyed by load balancer node. The node with the highest priority gets the virtual IP first. By default, the priorities follow the order of the node names."
  type        = map(number)
  default     = {}
  nullable    = false

  validation {
    condition     = length(setsubtract(keys(var.virtual_ip_priorities), coalesce(var.load_balancer_nodes, var.control_plane_nodes, keys(var.hosts)))) == 0
    error_message = "Every key of `virtual_ip_priorities` must be listed in `load_balancer_nodes`."
  }
}

## DNS record

variable "dns_zone" {
  description = "DNS zone in which to create a record for the host name in `endpoint`, using the provider's `dns` settings. Default: no record is created."
  type        = string
  default     = null

  validation {
    condition = var.dns_zone == null ? true : anytrue([
      for it in concat([var.endpoint], coalesce(var.previous_endpoints, [])) :
      endswith(lower(".${replace(it, "/:[0-9]+$/", "")}"), lower(".${trimsuffix(var.dns_zone, ".")}"))
    ])
    error_message = "The host name in `endpoint` must be inside `dns_zone`."
  }
}

variable "dns_addresses" {
  description = "IP addresses for the DNS record, either all IPv4 or all IPv6. Set it for a load balancer that this module does not manage. Default: the addresses of the module's load balancer."
  type        = set(string)
  default     = null

  validation {
    condition     = var.dns_addresses == null ? true : 0 < length(var.dns_addresses) && var.dns_zone != null
    error_message = "`dns_addresses` must contain at least one address, and requires `dns_zone` to be set."
  }

  validation {
    condition     = var.dns_zone == null || var.dns_addresses != null || var.virtual_ip != null || 0 < length(coalesce(var.load_balancer_nodes, []))
    error_message = "The DNS record in `dns_zone` has no address to point to. Set `load_balancer_nodes` or `dns_addresses`."
  }
}

variable "dns_omit_failed" {
  description = "If `true`, each apply leaves the load balancer nodes that are not serving out of the DNS record. If no node is serving, the record keeps all addresses. For load balancers without a virtual IP."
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
  description = "Action if a DNS record of the same name and type already exists: `fail`, or `adopt` to replace it. Default: `fail`."
  type        = string
  default     = null
}

variable "dns_wait_for" {
  description = "Name servers that must serve the changed record before the apply finishes: the `primary`, or `all` name servers of the zone. Default: `primary`."
  type        = string
  default     = null
}

variable "dns_timeouts" {
  description = "Timeouts for Terraform's operations on the DNS record, such as `{ create = \"10m\" }`."
  type        = object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) })
  default     = null
}

## Nodes and maintenance

variable "control_plane_as_nodes" {
  description = "If `true`, the control plane hosts also join the cluster as tainted nodes, so that the API servers can reach webhooks and aggregated APIs that run in pods. A cluster with workers needs a value. Default: `control_plane_runs_pods`."
  type        = bool
  default     = null

  validation {
    condition     = var.control_plane_as_nodes != null || var.control_plane_runs_pods || length(keys(var.nodes)) + length(keys(var.node_pools)) == 0
    error_message = "A cluster with workers needs a value for `control_plane_as_nodes`. Set it to `true`: the control plane hosts then join as tainted nodes, so that the API servers reach webhooks and aggregated APIs in pods, such as those of cert-manager and metrics-server. With `false`, they reach none, and those hosts run no pods."
  }

  validation {
    condition     = var.control_plane_as_nodes != false || !var.control_plane_runs_pods
    error_message = "`control_plane_runs_pods` makes the control plane hosts nodes. Remove `control_plane_as_nodes = false`."
  }
}

variable "control_plane_runs_pods" {
  description = "If `true`, the control plane hosts are nodes without the control plane's taint, so that they run ordinary pods. On hosts that are nodes already, it changes only the taint."
  type        = bool
  default     = false
  nullable    = false
}

variable "control_plane_node_settings" {
  description = "Labels, taints and provider IDs of single nodes of `control_plane_as_nodes`, keyed by their names in `hosts`."
  type = map(object({
    labels      = optional(map(string))
    taints      = optional(list(object({ key = string, value = optional(string), effect = string })))
    provider_id = optional(string)
  }))
  default  = {}
  nullable = false

  validation {
    condition     = length(setsubtract(keys(var.control_plane_node_settings), keys(var.hosts))) == 0
    error_message = "Every key of `control_plane_node_settings` must be a key of `hosts`."
  }
}

variable "node_pool" {
  description = "Settings for all Kubernetes nodes, with the same meaning as in `ha_node_pool`. `labels` and `taints` apply only to the workers in `nodes`. `version` defaults to `kubernetes_version`, and `drain_on_destroy` to `deletion_protection`. With several API servers and no `virtual_ip`, a new pool has `api_proxy` unless you set `api_proxy = { enabled = false }`. Passwords of registries go in `registry_passwords_wo`."
  type = object({
    version          = optional(string)
    labels           = optional(map(string))
    taints           = optional(list(object({ key = string, value = optional(string), effect = string })))
    startup_taints   = optional(list(object({ key = string, value = optional(string), effect = string })))
    cloud_provider   = optional(string)
    max_unavailable  = optional(number)
    drain            = optional(object({ timeout = optional(string), force = optional(bool) }))
    drain_on_destroy = optional(bool)
    packages         = optional(list(string))
    registry         = optional(string)
    image_archives   = optional(map(string))
    network_addons   = optional(bool)
    kube_proxy       = optional(bool)
    coredns_version  = optional(string)
    api_proxy        = optional(object({ enabled = optional(bool), port = optional(number) }))
    timeouts         = optional(object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) }))

    kubelet = optional(object({
      max_pods        = optional(number)
      cgroup_driver   = optional(string)
      system_reserved = optional(map(string))
      eviction_hard   = optional(map(string))
      extra_args      = optional(list(string))
      config          = optional(any)
    }))

    container_runtime = optional(object({
      version             = optional(string)
      runc_version        = optional(string)
      cni_plugins_version = optional(string)
      config              = optional(string)
      proxy               = optional(object({ url = string, no_proxy = optional(list(string)) }))

      registries = optional(map(object({
        mirrors             = optional(list(string))
        ca_certificate      = optional(string)
        username            = optional(string)
        password_wo_version = optional(number)
      })))
    }))
  })
  default  = {}
  nullable = false
}

# The type is not `map(object(…))`, because Terraform would convert `kubelet.config` of all pools to one type, and so turn numbers and
# booleans into strings.
variable "node_pools" {
  description = "More pools of workers, keyed by pool name, such as `{ gpu = { nodes = { g1 = { address = \"10.0.0.41\" } } } }`. Each has `nodes` like the variable `nodes`, and may have `labels` and `taints`. Any other attribute of `node_pool` replaces that value as a whole for this pool, except `registry`, `network_addons`, `kube_proxy` and `coredns_version`, which apply to all pools."
  type        = any
  default     = {}
  nullable    = false

  validation {
    condition     = can([for pool in values(var.node_pools) : [for node in values(pool.nodes) : tostring(node.address)]])
    error_message = "`node_pools` must be a map of pools. Each pool needs a map `nodes`, and each node an `address`."
  }

  validation {
    condition = try(length(setsubtract(flatten([for pool in var.node_pools : keys(pool)]), [
      "nodes", "labels", "taints", "version", "cloud_provider", "startup_taints", "max_unavailable", "drain", "drain_on_destroy",
      "kubelet", "container_runtime", "packages", "image_archives", "api_proxy", "timeouts",
    ])) == 0, true)
    error_message = "A pool in `node_pools` has an unknown attribute. Use `nodes` and the attributes of `node_pool`, except `registry`, `network_addons`, `kube_proxy` and `coredns_version`, which can only be set there."
  }

  validation {
    condition = try(length(setsubtract(flatten([for pool in var.node_pools : [for node in pool.nodes : keys(node)]]), [
      "address", "port", "user", "connection", "host_key", "transport", "root", "instance_id", "zone", "labels", "taints", "provider_id",
    ])) == 0, true)
    error_message = "A node in `node_pools` has an unknown attribute. Use the fields of `hosts`, and `labels`, `taints` and `provider_id`."
  }

  validation {
    condition     = try(length(setintersection(keys(var.node_pools), ["control-plane", length(keys(var.nodes)) == 0 ? "" : "workers"])) == 0, true)
    error_message = "Choose another name for the pool in `node_pools`: `control-plane` is reserved, and so is `workers` unless `nodes` is empty."
  }
}

variable "registry_passwords_wo" {
  description = "Passwords for `container_runtime.registries`, keyed by the name of the registry, such as `docker.io`, or by `<pool>/<registry>` for one pool. They are not stored in the state. Increase the registry's `password_wo_version` to send a new password."
  type        = map(string)
  default     = {}
  nullable    = false
  ephemeral   = true
}

variable "maintenance" {
  description = "Runs a `command`, a `reboot` or both on all hosts, one host at a time, whenever `triggers` changes. The apply that first sets this variable runs nothing."
  type = object({
    triggers = map(string)
    command  = optional(list(string))
    reboot   = optional(bool)
    timeouts = optional(object({ create = optional(string), update = optional(string), read = optional(string), delete = optional(string) }))
  })
  default = null
}

## Recovery and deletion

variable "restore" {
  description = "Restores etcd from a snapshot or a surviving member, once for each `generation`; see `restore` of `ha_etcd_cluster`. The API servers are stopped during the restore. The variable can stay set afterwards."
  type = object({
    generation               = number
    from                     = optional(string)
    member                   = optional(string)
    store                    = optional(string)
    file                     = optional(string)
    directory                = optional(string)
    snapshot                 = optional(string)
    cluster_resource         = optional(string)
    clone_of                 = optional(string)
    control_planes           = optional(set(string))
    allow_missing_checksum   = optional(bool)
    allow_unreadable_secrets = optional(bool)
    discard_current_data     = optional(bool)
    clients_stopped          = optional(bool)
  })
  default = null
}

variable "recover_from" {
  description = "A saved copy of the output `recovery_bundle`. The control plane's keys are restored from it if no host has them any more. Remove it after the recovery: while the plan can open it, a plan that destroys all control plane machines is not refused."
  type        = string
  default     = null
}

variable "migrate_from" {
  description = "Control plane hosts of the kubeadm cluster to take over, as `terraform-provider-ha migrate` writes them. No API server is created until these hosts have stopped theirs."
  type = map(object({
    address     = string
    port        = optional(number)
    user        = optional(string)
    connection  = optional(string)
    host_key    = optional(string)
    transport   = optional(string)
    root        = optional(string)
    instance_id = optional(string)
  }))
  default = null
}

variable "on_destroy" {
  description = "Handling of data and keys on destroy: `keep` renames them and leaves them on the hosts, `purge` deletes them. `purge` also deletes the etcd data of a host that leaves the cluster."
  type        = string
  default     = "keep"
  nullable    = false

  validation {
    condition     = contains(["keep", "purge"], var.on_destroy)
    error_message = "`on_destroy` must be `keep` or `purge`."
  }
}
