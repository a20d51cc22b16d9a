# Prometheus outside the cluster. docs/guides/monitoring.md states how to get `token`, `haproxy-token` and `ca.crt`.
global:
  scrape_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: kube-apiserver
    scheme: https
    authorization: { credentials_file: token }
    tls_config: { ca_file: ca.crt, server_name: kubernetes }
    static_configs:
      - targets: ["10.0.0.11:6443", "10.0.0.12:6443", "10.0.0.13:6443"]

  - job_name: kube-controller-manager
    scheme: https
    authorization: { credentials_file: token }
    tls_config: { ca_file: ca.crt, server_name: kube-controller-manager }
    static_configs:
      - targets: ["10.0.0.11:10257", "10.0.0.12:10257", "10.0.0.13:10257"]

  - job_name: kube-scheduler
    scheme: https
    authorization: { credentials_file: token }
    tls_config: { ca_file: ca.crt, server_name: kube-scheduler }
    static_configs:
      - targets: ["10.0.0.11:10259", "10.0.0.12:10259", "10.0.0.13:10259"]

  - job_name: etcd
    static_configs:
      - targets: ["10.0.0.11:2381", "10.0.0.12:2381", "10.0.0.13:2381"]

  # HAProxy gets a separate token, because it is sent over plain HTTP.
  - job_name: haproxy
    authorization: { credentials_file: haproxy-token }
    static_configs:
      - targets: ["10.0.0.11:8405", "10.0.0.12:8405"]

  # node-exporter on the load balancers, started with `--collector.netdev.address-info`. Only the series of the virtual IP is kept.
  - job_name: virtual-ip
    params: { "collect[]": [netdev] }
    static_configs:
      - targets: ["10.0.0.11:9100", "10.0.0.12:9100"]
    metric_relabel_configs:
      - { source_labels: [address], regex: "10.0.0.100", action: keep }

  # The endpoint as clients see it, through a Blackbox exporter with `blackbox.yml`.
  - job_name: endpoint
    metrics_path: /probe
    params: { module: [endpoint] }
    static_configs:
      - targets: ["10.0.0.100:6443"]
    relabel_configs:
      - { source_labels: [__address__], target_label: __param_target, replacement: "https://$1/readyz" }
      - { source_labels: [__address__], target_label: instance }
      - { target_label: __address__, replacement: "127.0.0.1:9115" }

  # The interval is long because each probe adds a line to etcd's log.
  - job_name: certificates
    scrape_interval: 2m
    metrics_path: /probe
    static_configs:
      - targets: ["10.0.0.11:6443", "10.0.0.12:6443", "10.0.0.13:6443"]
        labels: { __param_module: kubernetes }
      - targets: ["10.0.0.11:2379", "10.0.0.12:2379", "10.0.0.13:2379"]
        labels: { __param_module: etcd }
    relabel_configs:
      - { source_labels: [__address__], target_label: __param_target }
      - { source_labels: [__address__], target_label: instance }
      - { target_label: __address__, replacement: "127.0.0.1:9115" }
