# Blackbox exporter: reads the certificates that etcd and the API servers present, and verifies them up to their CA.
modules:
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
