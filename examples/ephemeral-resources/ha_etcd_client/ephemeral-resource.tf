# Short-lived credentials for this run. They are not stored in the plan or the state.
ephemeral "ha_etcd_client" "root" {
  cluster = ha_etcd_cluster.this.access
  ttl     = "30m"
}

# Pass the credentials to a provider that connects to etcd.
provider "etcd" {
  endpoints = ephemeral.ha_etcd_client.root.endpoints
  ca        = ephemeral.ha_etcd_client.root.ca_certificate
  cert      = ephemeral.ha_etcd_client.root.client_certificate
  key       = ephemeral.ha_etcd_client.root.client_key
}
