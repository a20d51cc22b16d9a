# Plan-only tests. The hosts and the name server do not exist.

provider "ha" {
  dns = { rfc2136 = { servers = ["127.0.0.1:1"], timeout = "100ms", retries = 0 } }

  object_stores = { s3 = { s3 = { bucket = "snapshots", region = "eu-central-1", instance_role = true } } }
}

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
}

run "plans_with_defaults" {
  command = plan

  assert {
    condition     = output.etcd_endpoints == tolist([for it in [1, 2, 3] : "https://127.20.0.2${it}:2379"])
    error_message = "`etcd_endpoints` does not list the client URLs of the members, sorted by member name."
  }

  assert {
    condition     = ha_etcd_cluster.this.heartbeat_interval == "100ms" && ha_etcd_cluster.this.quota_backend_bytes == 2147483648
    error_message = "etcd does not have the defaults of the provider."
  }

  assert {
    condition     = ha_etcd_cluster.this.deletion_protection && ha_control_plane.this.deletion_protection
    error_message = "`deletion_protection` is not on by default."
  }

  assert {
    condition     = ha_control_plane.this.service_cidrs == tolist(["10.96.0.0/12"]) && ha_control_plane.this.port == 6443
    error_message = "The control plane does not have the defaults of the provider."
  }

  assert {
    condition     = output.load_balancer == null && output.addresses == null && output.dns_name == null
    error_message = "There is a load balancer without `load_balancer_nodes`, or a DNS record without `dns_zone`."
  }
}

run "backs_up_by_default" {
  command = plan

  assert {
    condition     = ha_etcd_backup.this[0].schedule == "0 * * * *" && ha_etcd_backup.this[0].retention.last == 24
    error_message = "There are no hourly snapshots by default."
  }

  assert {
    condition     = ha_etcd_backup.this[0].every_member == null && ha_etcd_backup.this[0].directory == null
    error_message = "The backup does not have the provider's defaults for its place."
  }
}

run "turns_backup_off" {
  command = plan

  variables {
    backup = null
  }

  assert {
    condition     = length(ha_etcd_backup.this) == 0
    error_message = "`backup = null` does not turn the snapshots off."
  }
}

run "encrypts_snapshots_in_bucket" {
  command = plan

  variables {
    recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
    backup              = { store = "s3" }
  }

  assert {
    condition     = ha_etcd_backup.this[0].encryption.recipients == tolist(var.recovery_recipients)
    error_message = "Snapshots in a bucket are not encrypted to `recovery_recipients`."
  }
}

run "declines_encryption_in_bucket" {
  command = plan

  variables {
    recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
    backup              = { store = "s3", encryption = { recipients = [] } }
  }

  assert {
    condition     = ha_etcd_backup.this[0].encryption == null
    error_message = "An empty `backup.encryption.recipients` does not turn the encryption off."
  }
}

run "leaves_snapshots_in_directory_unencrypted" {
  command = plan

  variables {
    recovery_recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"]
  }

  assert {
    condition     = ha_etcd_backup.this[0].encryption == null
    error_message = "Snapshots in a directory are encrypted by default."
  }
}

run "passes_etcd_settings" {
  command = plan

  variables {
    etcd_members        = ["a"]
    control_plane_nodes = ["a"]
    addresses           = { a = "127.20.0.31" }
    etcd_client_port    = 12379
    etcd_certificates   = { validity = "720h" }
    etcd_data_dir       = "/data/etcd"
    etcd_wal_dir        = "/log/etcd"
    restore             = { generation = 2, directory = "/srv/etcd", snapshot = "test.backup.20261129T020000Z" }

    etcd_defragmentation = { schedule = "0 3 * * 0" }

    backup = {
      schedule          = "0 2 * * *"
      directory         = "/srv/etcd"
      retention         = { last = 3 }
      triggers          = { now = "1" }
      encryption        = { recipients = ["age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"] }
      restore_drill     = { schedule = "0 4 * * 1" }
      metrics_directory = "/var/lib/metrics"
      on_failure        = { command = ["/bin/page", "{message}"] }
    }
  }

  assert {
    condition     = output.etcd_endpoints == tolist(["https://127.20.0.31:12379"])
    error_message = "etcd does not use the address in `addresses`, or `etcd_client_port` is not passed on."
  }

  assert {
    condition     = output.api_servers == tomap({ a = "127.20.0.31:6443" })
    error_message = "The API server does not use the address in `addresses`."
  }

  assert {
    condition     = ha_etcd_cluster.this.certificates.validity == "720h" && ha_etcd_cluster.this.certificates.ca_validity == "87600h"
    error_message = "`etcd_certificates` is not passed on, or replaces defaults of the provider."
  }

  assert {
    condition     = ha_etcd_cluster.this.data_dir == "/data/etcd" && ha_etcd_cluster.this.wal_dir == "/log/etcd"
    error_message = "`etcd_data_dir` or `etcd_wal_dir` is not passed on."
  }

  assert {
    condition     = ha_etcd_backup.this[0].triggers == tomap({ now = "1" })
    error_message = "`backup.triggers` is not passed on."
  }

  assert {
    condition     = length(ha_etcd_backup.this[0].encryption.recipients) == 1 && ha_etcd_backup.this[0].restore_drill.schedule == "0 4 * * 1"
    error_message = "`backup.encryption` or `backup.restore_drill` is not passed on."
  }

  assert {
    condition     = ha_etcd_backup.this[0].metrics_directory == "/var/lib/metrics" && ha_etcd_backup.this[0].on_failure.command[1] == "{message}"
    error_message = "`backup.metrics_directory` or `backup.on_failure` is not passed on."
  }

  assert {
    condition     = ha_etcd_cluster.this.defragmentation.schedule == "0 3 * * 0" && ha_etcd_cluster.this.defragmentation.min_free_percent == 40
    error_message = "`etcd_defragmentation` is not passed on, or replaces defaults of the provider."
  }

  assert {
    condition     = ha_etcd_cluster.this.restore.generation == 2 && ha_etcd_cluster.this.restore.snapshot == "test.backup.20261129T020000Z"
    error_message = "`restore` is not passed on."
  }

  assert {
    condition     = !ha_etcd_cluster.this.restore.discard_current_data && ha_etcd_cluster.this.restore.from == "snapshot"
    error_message = "`restore` does not have the defaults of the provider."
  }
}

run "passes_control_plane_and_load_balancer_settings" {
  command = plan

  variables {
    etcd_members               = ["a"]
    control_plane_nodes        = ["a", "b"]
    api_server_port            = 7443
    feature_gates              = { ContextualLogging = false }
    anonymous_paths            = ["/readyz"]
    audit                      = { max_age = 7 }
    extra_sans                 = ["10.0.0.100"]
    control_plane_certificates = { validity = "720h", extra_sans = ["api.internal.test"] }
    load_balancer_nodes        = ["b", "c"]
    load_balancer_install      = "never"
    load_balancer_health_check = { fall = 3 }
    virtual_ip_priorities      = { c = 200 }
    dns_zone                   = "Example.test."
  }

  assert {
    condition     = ha_control_plane.this.feature_gates == tomap({ ContextualLogging = false }) && ha_control_plane.this.anonymous_paths == toset(["/readyz"])
    error_message = "`feature_gates` or `anonymous_paths` is not passed on."
  }

  assert {
    condition     = ha_control_plane.this.audit.max_age == 7 && ha_control_plane.this.audit.max_backups == 10
    error_message = "`audit` is not passed on, or replaces defaults of the provider."
  }

  assert {
    condition     = ha_control_plane.this.certificates.extra_sans == tolist(["10.0.0.100", "api.internal.test"]) && ha_control_plane.this.certificates.validity == "720h"
    error_message = "`extra_sans` or `control_plane_certificates` is not passed on."
  }

  assert {
    condition     = output.api_servers == tomap({ a = "127.20.0.21:7443", b = "127.20.0.22:7443" })
    error_message = "`api_servers` does not list the control plane nodes with port 7443."
  }

  assert {
    condition     = ha_load_balancer.this[0].backends == output.api_servers
    error_message = "The backends are not the API servers."
  }

  assert {
    condition     = ha_load_balancer.this[0].port == 6443 && output.addresses == tolist(["127.20.0.22", "127.20.0.23"])
    error_message = "The load balancer does not have the addresses of its nodes and the port of `endpoint`."
  }

  assert {
    condition     = ha_load_balancer.this[0].health_check.fall == 3 && ha_load_balancer.this[0].health_check.interval == "500ms"
    error_message = "`load_balancer_health_check` is not passed on, or replaces defaults of the provider."
  }

  assert {
    condition     = ha_load_balancer.this[0].nodes["c"].priority == 200 && ha_load_balancer.this[0].nodes["b"].priority == null
    error_message = "`virtual_ip_priorities` is not passed on."
  }

  assert {
    condition     = ha_load_balancer.this[0].install == "never"
    error_message = "`load_balancer_install` is not passed on."
  }

  assert {
    condition     = output.dns_name == "api.example.test" && ha_dns_record.this[0].name == "api"
    error_message = "The record does not have the name in `endpoint`."
  }

  assert {
    condition     = ha_dns_record.this[0].records == toset(["127.20.0.22", "127.20.0.23"])
    error_message = "The record does not have the addresses of the load balancer."
  }

  assert {
    condition     = ha_dns_record.this[0].type == "A" && ha_dns_record.this[0].ttl == 30
    error_message = "The record is not an A record with a TTL of 30 seconds."
  }
}

run "passes_access_settings" {
  command = plan

  variables {
    audit         = { webhook = { kubeconfig_wo_version = 2 } }
    authorization = { webhooks = [{ name = "policy", kubeconfig_wo_version = 3 }] }
    admission     = { pod_security = { enforce = "baseline" }, kubeconfig_wo_version = 4 }

    # The provider rejects a `kubeconfig_wo_version` without its kubeconfig.
    webhook_kubeconfigs_wo = {
      audit         = "kind: Config"
      authorization = { policy = "kind: Config" }
      admission     = "kind: Config"
    }

    authentication = {
      jwt = [{
        issuer         = { url = "https://login.example.test", audiences = ["kubernetes"] }
        claim_mappings = { username = { claim = "email", prefix = "" } }
      }]
      refuse_admin_group = true
    }
  }

  assert {
    condition     = ha_control_plane.this.audit.webhook.kubeconfig_wo_version == 2 && ha_control_plane.this.audit.max_age == 30
    error_message = "`audit.webhook` is not passed on, or replaces defaults of the provider."
  }

  assert {
    condition     = ha_control_plane.this.authorization.webhooks[0].name == "policy" && ha_control_plane.this.admission.pod_security.enforce == "baseline"
    error_message = "`authorization` or `admission` is not passed on."
  }

  assert {
    condition     = ha_control_plane.this.authentication.jwt[0].claim_mappings.username.claim == "email" && ha_control_plane.this.authentication.refuse_admin_group
    error_message = "`authentication` is not passed on."
  }
}

run "points_dns_to_external_load_balancer" {
  command = plan

  variables {
    endpoint      = "example.test:443"
    dns_zone      = "example.test"
    dns_addresses = ["2001:db8::1"]
    dns_ttl       = 60
  }

  assert {
    condition     = ha_dns_record.this[0].name == "@" && ha_dns_record.this[0].type == "AAAA"
    error_message = "The record is not an AAAA record at the zone apex."
  }

  assert {
    condition     = ha_dns_record.this[0].records == toset(["2001:db8::1"]) && ha_dns_record.this[0].ttl == 60
    error_message = "`dns_addresses` or `dns_ttl` is not passed on."
  }
}
