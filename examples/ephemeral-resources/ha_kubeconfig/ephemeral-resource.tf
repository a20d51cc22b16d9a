# With a direct reference to the resource, OpenTofu would issue no credentials while a change of the control plane is planned.
# The output `cluster` of the module serves the same purpose as this local value.
locals {
  cluster = ha_control_plane.this.cluster
}

# Short-lived credentials for this run. They are not stored in the plan or the state.
ephemeral "ha_kubeconfig" "admin" {
  cluster = local.cluster
  ttl     = "30m"

  # Only needed if this machine has no route to the API, as behind a bastion.
  tunnel = true
}

provider "kubernetes" {
  host                   = ephemeral.ha_kubeconfig.admin.host
  tls_server_name        = ephemeral.ha_kubeconfig.admin.tls_server_name
  cluster_ca_certificate = ephemeral.ha_kubeconfig.admin.cluster_ca_certificate
  client_certificate     = ephemeral.ha_kubeconfig.admin.client_certificate
  client_key             = ephemeral.ha_kubeconfig.admin.client_key
}
