groups:
  - name: control-plane
    rules:
      - alert: ControlPlaneComponentDown
        expr: up{job=~"kube-(apiserver|controller-manager|scheduler)|etcd|haproxy"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} does not answer. `terraform plan` names the cause."

      - alert: EtcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "etcd on {{ $labels.instance }} has no leader. Start the other members, or restore from a survivor."

      - alert: EtcdNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "etcd on {{ $labels.instance }} uses over 80 % of its quota. Defragment it, or raise `quota_backend_bytes`."

      - alert: EtcdSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "etcd on {{ $labels.instance }} waits over 0.5 s for its disk. Give it a faster disk of its own."

      - alert: ApiServerErrors
        expr: sum(rate(apiserver_request_total{code=~"5.."}[5m])) / sum(rate(apiserver_request_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the requests to the API fail. Check etcd and the webhooks."

      - alert: ControllerNoLeader
        expr: max by (job) (leader_election_master_status{job=~"kube-(controller-manager|scheduler)"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No {{ $labels.job }} holds the lease. Read its journal on a node."

      - alert: LoadBalancerNoBackend
        expr: sum by (instance) (haproxy_server_status{state="UP"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "HAProxy on {{ $labels.instance }} reaches no API server. `ha_load_balancer_status` has the last checks."
