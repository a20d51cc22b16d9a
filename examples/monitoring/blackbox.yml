# Blackbox exporter: asks the endpoint whether it is ready, and verifies the certificates of etcd and the API servers up to their CA.
modules:
  # Anonymous clients may ask for /readyz, unless `anonymous_paths` leaves it out.
  endpoint:
    prober: http
    timeout: 5s
    http:
      tls_config: { ca_file: ca.crt, server_name: kubernetes }

  kubernetes:
    prober: tcp
    tcp:
      tls: true
      tls_config: { ca_file: ca.crt }

  # In TLS 1.3, the client verifies the server before it has to send its own certificate, so this probe needs no etcd credentials.
  etcd:
    prober: tcp
    tcp:
      tls: true
      tls_config: { ca_file: etcd-ca.crt, min_version: TLS13 }

  # For `serving_certificates` from a CA that this machine trusts. Probe each by its DNS name.
  public:
    prober: tcp
    tcp:
      tls: true
