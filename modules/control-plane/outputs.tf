output "endpoint" {
  description = "Host and port at which clients reach the Kubernetes API. It is known in the plan, so use `cluster` or `control_plane` to wait for the API."
  value       = nonsensitive(sensitive(ha_control_plane.this.endpoint))
}

output "etcd" {
  description = "Connection details of the etcd cluster, to pass to other resources and to `ha_etcd_client`. Contains no secrets."
  value       = ha_etcd_cluster.this.access
}

output "etcd_endpoints" {
  description = "Client URLs of etcd, sorted by member name."
  value       = ha_etcd_cluster.this.endpoints
}

output "etcd_ca_certificate" {
  description = "CA certificate of etcd, in PEM."
  value       = ha_etcd_cluster.this.ca_certificate
}

output "control_plane" {
  description = "Connection details of the control plane, to pass to other resources such as `ha_kubeconfig_file`. Contains no secrets."
  value       = ha_control_plane.this.access
}

output "cluster" {
  description = "Name and existing hosts of the control plane, for the input `cluster` of `ha_kubeconfig`. It stays known while changes are planned. Contains no secrets."
  value       = ha_control_plane.this.cluster
}

output "api_servers" {
  description = "Addresses of the API servers as `address:port`, keyed by host name."
  value       = ha_control_plane.this.api_servers
}

output "ca_certificate" {
  description = "CA certificate of the Kubernetes API, in PEM."
  value       = ha_control_plane.this.ca_certificate
}

output "ca_signing_requests" {
  description = "PEM certificate signing requests for the next CAs of `control_plane` and `etcd`. A request is null unless the variable `ca` or `etcd_ca` is set without a private key."
  value       = { control_plane = ha_control_plane.this.ca_signing_request, etcd = ha_etcd_cluster.this.ca_signing_request }
}

output "oidc_kubeconfigs" {
  description = "Kubeconfigs for `kubectl oidc-login`, keyed by the URL of each issuer in `authentication.jwt`. They contain no secrets."
  value = nonsensitive(sensitive({
    for it in try(coalesce(var.authentication.jwt, []), []) : it.issuer.url => nonsensitive(sensitive(yamlencode({
      apiVersion      = "v1"
      kind            = "Config"
      current-context = "oidc@${var.name}"
      contexts        = [{ name = "oidc@${var.name}", context = { cluster = var.name, user = "oidc@${var.name}" } }]

      clusters = [{
        name    = var.name
        cluster = { server = "https://${var.endpoint}", certificate-authority-data = base64encode(ha_control_plane.this.ca_certificate) }
      }]

      users = [{
        name = "oidc@${var.name}"
        user = {
          exec = {
            apiVersion      = "client.authentication.k8s.io/v1"
            interactiveMode = "IfAvailable"
            command         = "kubectl"
            args = concat(
              ["oidc-login", "get-token", "--oidc-issuer-url=${it.issuer.url}", "--oidc-client-id=${it.issuer.audiences[0]}"],
              [for scope in var.oidc_scopes : "--oidc-extra-scope=${scope}"],
              [for pem in compact([it.issuer.certificate_authority]) : "--certificate-authority-data=${base64encode(pem)}"],
            )
          }
        }
      }]
    })))
  }))
}

output "recovery_bundle" {
  description = "Keys of the control plane, encrypted to `recovery_recipients`. Null if there are no recipients. Each snapshot contains them too."
  value       = ha_control_plane.this.recovery_bundle
}

output "load_balancer" {
  description = "Connection details of the load balancer, to pass to other resources. Contains no secrets. Null if there is no load balancer."
  value       = one(ha_load_balancer.this[*].access)
}

output "addresses" {
  description = "IP addresses at which clients reach the load balancer: the virtual IP, or else the address of every node. Null if there is no load balancer."
  value       = one(ha_load_balancer.this[*].addresses)
}

output "dns_name" {
  description = "Fully qualified name of the DNS record. Null if `dns_zone` is not set."
  value       = one(ha_dns_record.this[*].fqdn)
}

output "node_pools" {
  description = "Sorted names of the Kubernetes nodes, keyed by pool: `workers` for `nodes`, `control-plane`, and each entry of `node_pools`."
  value       = { for name, pool in ha_node_pool.this : name => nonsensitive(sensitive(keys(pool.nodes))) }
}

output "tolerated_failures" {
  description = "Number of hosts that can currently fail without an API outage: the minimum over etcd, the control plane and the load balancer."
  value = min(
    data.ha_etcd_status.this.tolerated_failures,
    data.ha_control_plane_status.this.tolerated_failures,
    data.ha_load_balancer_status.this[*].tolerated_failures...
  )
}

output "tolerates_zone_failure" {
  description = "True if all hosts of any one zone can currently fail without an API outage. Null unless all hosts of etcd, the control plane and the load balancer have a `zone`."
  value       = anytrue([for it in local.zone_tolerances : it == null]) ? null : alltrue([for it in local.zone_tolerances : it == true])
}

output "problems" {
  description = "Current problems of etcd, the control plane and the load balancer, one sentence each. Empty if all three are healthy."
  value = distinct(concat(
    data.ha_etcd_status.this.problems,
    data.ha_control_plane_status.this.problems,
    data.ha_load_balancer_status.this[*].problems...
  ))
}
