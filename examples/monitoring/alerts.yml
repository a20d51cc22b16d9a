groups:
  - name: control-plane
    rules:
      - alert: ApiEndpointDown
        expr: probe_success{job="endpoint"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The API does not answer at {{ $labels.instance }}. Run `terraform-provider-ha status` to see the cause."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#kubectl-does-not-answer

      # The first term is there only while a node answers, so that a lost scrape of all nodes does not fire.
      - alert: VirtualIpNotHeld
        expr: count(up{job="virtual-ip"} == 1) unless count(node_network_address_info{job="virtual-ip"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No load balancer that Prometheus reaches holds the virtual IP. Run `terraform-provider-ha status` to see the cause."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#kubectl-does-not-answer

      - alert: VirtualIpHeldTwice
        expr: count(node_network_address_info{job="virtual-ip"}) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} load balancers hold the virtual IP. Allow VRRP (IP protocol 112) between them."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#kubectl-does-not-answer

      - alert: ControlPlaneComponentDown
        expr: up{job=~"kube-(apiserver|controller-manager|scheduler)|etcd|haproxy|virtual-ip"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} is not responding. Run `terraform plan` to see the cause."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#a-host-is-dead

      - alert: ControlPlaneComponentRestarts
        expr: changes(process_start_time_seconds{job=~"kube-(apiserver|controller-manager|scheduler)|etcd"}[15m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} keeps restarting. Read its journal on that host."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

      - alert: EtcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "etcd on {{ $labels.instance }} has no leader. Start the other members, or restore from a survivor."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#kubectl-does-not-answer

      # A member that is merely slow is behind in the log as well. This one has applied what the others had two minutes ago, without
      # reaching their revision of that time. The job must have the members of one cluster.
      - alert: EtcdMemberLags
        expr: etcd_debugging_mvcc_current_revision < on (job) group_left () max by (job) (etcd_debugging_mvcc_current_revision offset 2m) and etcd_server_proposals_applied_total >= on (job) group_left () max by (job) (etcd_server_proposals_applied_total offset 2m)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "etcd on {{ $labels.instance }} has skipped writes, and serves stale data. Run `terraform apply`."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#writes-fail

      - alert: EtcdNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "etcd on {{ $labels.instance }} uses over 80 % of its quota. Defragment it, or raise `quota_backend_bytes`."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#writes-fail

      - alert: EtcdSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "etcd on {{ $labels.instance }} takes over 0.5 s to sync its write-ahead log. Move it to a faster, dedicated disk."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#writes-fail

      - alert: ApiServerErrors
        expr: sum(rate(apiserver_request_total{code=~"5.."}[5m])) / sum(rate(apiserver_request_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the requests to the API fail. Check etcd and the webhooks."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#writes-fail

      - alert: ControllerNoLeader
        expr: max by (job) (leader_election_master_status{job=~"kube-(controller-manager|scheduler)"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No {{ $labels.job }} instance holds the leader lease. Read its journal on a node."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#nodes-are-notready-or-pods-do-not-start

      - alert: LoadBalancerNoBackend
        expr: sum by (instance) (haproxy_server_status{state="UP"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "HAProxy on {{ $labels.instance }} has no healthy API server. `ha_load_balancer_status` shows the latest health checks."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#kubectl-does-not-answer

      - alert: LoadBalancerNearlyFull
        expr: haproxy_frontend_current_sessions{proxy="front"} / haproxy_frontend_limit_sessions >= 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "HAProxy on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of `max_connections`. At the limit, new clients wait."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

      # Uses the earliest expiry in the certificate chain. With the default `validity`, a host's certificate is renewed 121 days
      # before it expires. Lower the threshold if your certificates are renewed with less than 90 days left.
      - alert: CertificateExpires
        expr: probe_ssl_last_chain_expiry_timestamp_seconds - time() < 90 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} or its CA expires within 90 days. Run `terraform plan` to see which."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

      # Without a verified chain, the alert above has no data.
      - alert: CertificateNotVerified
        expr: probe_success{job="certificates"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down, or its certificate is not valid. After a CA rotation, give Blackbox the new CA."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

      # An API server generates its loopback certificate at startup, and the certificate is valid for 1,096 days.
      - alert: ApiServerLoopbackExpires
        expr: time() - process_start_time_seconds{job="kube-apiserver"} > (1096 - 90) * 86400
        labels: { severity: warning }
        annotations:
          summary: "The API server on {{ $labels.instance }} has a loopback certificate that expires within 90 days. Restart the API servers one at a time to renew it."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

  # These rules need `metrics_directory` in `ha_etcd_backup`, and node-exporter on each etcd host.
  - name: etcd-backup
    rules:
      # A host retries after 10 seconds, so short failures do not fire.
      - alert: EtcdBackupFailed
        expr: ha_etcd_backup_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Backup {{ $labels.backup }} of etcd {{ $labels.cluster }} fails on {{ $labels.instance }}. The journal of its service on that host has the cause."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

      # One snapshot from any host is enough. The last host takes its turn 11 minutes after the scheduled time.
      - alert: EtcdBackupOverdue
        expr: time() - max by (cluster, backup) (ha_etcd_backup_next_due_timestamp_seconds) > 30 * 60
        labels: { severity: critical }
        annotations:
          summary: "No host has stored the scheduled snapshot of backup {{ $labels.backup }} of etcd {{ $labels.cluster }}. Run `terraform plan` to see the cause."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

      - alert: EtcdRestoreDrillFailed
        expr: ha_etcd_backup_drill_failed == 1
        labels: { severity: critical }
        annotations:
          summary: "The restore drill of backup {{ $labels.backup }} of etcd {{ $labels.cluster }} failed on {{ $labels.instance }}. Run `terraform plan` to see the cause."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works

      - alert: EtcdRestoreDrillOverdue
        expr: time() - ha_etcd_backup_drill_next_due_timestamp_seconds > 3 * 3600
        labels: { severity: warning }
        annotations:
          summary: "The restore drill of backup {{ $labels.backup }} of etcd {{ $labels.cluster }} is overdue on {{ $labels.instance }}. Check that the backup service and etcd run there."
          runbook_url: https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md#an-alert-fires-while-everything-works
