# promtool test rules alerts.test.yml
# Each series is synthetic: healthy for 20 minutes, then faulty for 20.
rule_files: [alerts.yml]

tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="etcd"}', values: 1x19 0x20 }
      - { series: 'etcd_server_has_leader', values: 1x19 0x20 }
      - { series: 'etcd_mvcc_db_total_size_in_bytes', values: 70x19 90x20 }
      - { series: 'etcd_server_quota_backend_bytes', values: 100x40 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="0.008"}', values: 0+10x19 190x20 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="1.024"}', values: 0+10x40 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}', values: 0+10x40 }
      - { series: 'apiserver_request_total{code="200"}', values: 0+90x40 }
      - { series: 'apiserver_request_total{code="500"}', values: 0x19 10+10x20 }
      - { series: 'leader_election_master_status{job="kube-scheduler",instance="a"}', values: 1x19 0x20 }
      - { series: 'leader_election_master_status{job="kube-scheduler",instance="b"}', values: 0x40 }
      - { series: 'haproxy_server_status{state="UP"}', values: 1x19 0x20 }
      - { series: 'haproxy_frontend_current_sessions{proxy="front"}', values: 6000x19 7000x20 }
      - { series: 'haproxy_frontend_limit_sessions{proxy="front"}', values: 8000x40 }
      - { series: 'process_start_time_seconds{job="etcd"}', values: 0x19 1200+60x20 }
      # Test time begins at 0, so an API server that has run for 1,007 days has a negative start time.
      - { series: 'process_start_time_seconds{job="kube-apiserver"}', values: -86832000x19 -87004800x20 }
      # The certificate expires in 91 days at first, then in 89 days.
      - { series: 'probe_ssl_last_chain_expiry_timestamp_seconds', values: 7862400x19 7689600x20 }
      - { series: 'probe_success{job="certificates"}', values: 1x19 0x20 }
      - { series: 'probe_success{job="endpoint"}', values: 1x19 0x20 }
      - { series: 'up{job="virtual-ip"}', values: 1x40 }
      - { series: 'node_network_address_info{job="virtual-ip"}', values: 1x19 stale }
      - { series: 'ha_etcd_backup_failed', values: 0x19 1x20 }
      # Host b has an old value throughout, which does not matter while host a knows of a newer snapshot.
      - { series: 'ha_etcd_backup_next_due_timestamp_seconds{cluster="p",backup="n",instance="a"}', values: 0x40 }
      - { series: 'ha_etcd_backup_next_due_timestamp_seconds{cluster="p",backup="n",instance="b"}', values: -86400x40 }
      - { series: 'ha_etcd_backup_drill_failed', values: 0x19 1x20 }
      # The drill is three hours late after 20 minutes.
      - { series: 'ha_etcd_backup_drill_next_due_timestamp_seconds', values: -9600x40 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 19m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 39m
        exp_samples:
          - { labels: '{alertname="ApiEndpointDown"}', value: 1 }
          - { labels: '{alertname="VirtualIpNotHeld"}', value: 1 }
          - { labels: '{alertname="ControlPlaneComponentDown"}', value: 1 }
          - { labels: '{alertname="EtcdNoLeader"}', value: 1 }
          - { labels: '{alertname="EtcdNearlyFull"}', value: 1 }
          - { labels: '{alertname="EtcdSlowDisk"}', value: 1 }
          - { labels: '{alertname="ApiServerErrors"}', value: 1 }
          - { labels: '{alertname="ControllerNoLeader"}', value: 1 }
          - { labels: '{alertname="LoadBalancerNoBackend"}', value: 1 }
          - { labels: '{alertname="LoadBalancerNearlyFull"}', value: 1 }
          - { labels: '{alertname="ControlPlaneComponentRestarts"}', value: 1 }
          - { labels: '{alertname="CertificateExpires"}', value: 1 }
          - { labels: '{alertname="CertificateNotVerified"}', value: 1 }
          - { labels: '{alertname="ApiServerLoopbackExpires"}', value: 1 }
          - { labels: '{alertname="EtcdBackupFailed"}', value: 1 }
          - { labels: '{alertname="EtcdBackupOverdue"}', value: 1 }
          - { labels: '{alertname="EtcdRestoreDrillFailed"}', value: 1 }
          - { labels: '{alertname="EtcdRestoreDrillOverdue"}', value: 1 }

  # After 20 minutes, b applies entries without their writes, and c applies no entries at all.
  - interval: 1m
    input_series:
      - { series: 'etcd_debugging_mvcc_current_revision{job="etcd",instance="a"}', values: 0+100x40 }
      - { series: 'etcd_debugging_mvcc_current_revision{job="etcd",instance="b"}', values: 0+100x19 1900x20 }
      - { series: 'etcd_debugging_mvcc_current_revision{job="etcd",instance="c"}', values: 0+100x19 1900x20 }
      - { series: 'etcd_server_proposals_applied_total{job="etcd",instance="a"}', values: 0+110x40 }
      - { series: 'etcd_server_proposals_applied_total{job="etcd",instance="b"}', values: 0+110x40 }
      - { series: 'etcd_server_proposals_applied_total{job="etcd",instance="c"}', values: 0+110x19 2090x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 19m, exp_samples: [] }
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 39m
        exp_samples:
          - { labels: '{alertname="EtcdMemberLags",instance="b"}', value: 1 }

  # The virtual IP moves from a to b after 10 minutes, and a takes it again after 20.
  - interval: 1m
    input_series:
      - { series: 'up{job="virtual-ip"}', values: 1x40 }
      - { series: 'node_network_address_info{job="virtual-ip",instance="a"}', values: 1x9 stale _x9 1x20 }
      - { series: 'node_network_address_info{job="virtual-ip",instance="b"}', values: _x10 1x30 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 11m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 39m
        exp_samples:
          - { labels: '{alertname="VirtualIpHeldTwice"}', value: 1 }
