output "etcd" {
  description = "What other resources and ephemeral credentials need to use etcd. It holds no secret."
  value       = ha_etcd_cluster.this.access
}

output "etcd_endpoints" {
  description = "Client URLs of etcd, in the order of the member names."
  value       = ha_etcd_cluster.this.endpoints
}

output "etcd_ca_certificate" {
  description = "CA certificate of etcd, in PEM."
  value       = ha_etcd_cluster.this.ca_certificate
}

output "control_plane" {
  description = "What other resources and ephemeral credentials need to use the control plane. It holds no secret."
  value       = ha_control_plane.this.access
}

output "api_servers" {
  description = "API servers by host name, each `address:port`."
  value       = ha_control_plane.this.api_servers
}

output "ca_certificate" {
  description = "CA certificate of the Kubernetes API, in PEM."
  value       = ha_control_plane.this.ca_certificate
}

output "ca_signing_requests" {
  description = "Requests in PEM for the next CAs, where `ca` or `etcd_ca` has no key."
  value       = { control_plane = ha_control_plane.this.ca_signing_request, etcd = ha_etcd_cluster.this.ca_signing_request }
}

output "oidc_kubeconfigs" {
  description = "A kubeconfig for `kubectl oidc-login` by the URL of each issuer in `authentication.jwt`. It holds no secret."
  value = {
    for it in try(coalesce(var.authentication.jwt, []), []) : it.issuer.url => yamlencode({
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
    })
  }
}

output "recovery_bundle" {
  description = "The keys of the control plane, encrypted to `recovery_recipients`; null without any. Keep a copy elsewhere."
  value       = ha_control_plane.this.recovery_bundle
}

output "load_balancer" {
  description = "What other resources need to find the load balancer; null without one. It holds no secret."
  value       = one(ha_load_balancer.this[*].access)
}

output "addresses" {
  description = "Where clients find the load balancer: the virtual IP, or the address of every node; null without one."
  value       = one(ha_load_balancer.this[*].addresses)
}

output "dns_name" {
  description = "DNS name of the record in `dns_zone`; null without one."
  value       = one(ha_dns_record.this[*].fqdn)
}

output "tolerated_failures" {
  description = "How many hosts can fail now without an outage of the API: the lowest number of etcd, control plane and load balancer."
  value = min(
    data.ha_etcd_status.this.tolerated_failures,
    data.ha_control_plane_status.this.tolerated_failures,
    data.ha_load_balancer_status.this[*].tolerated_failures...
  )
}

output "problems" {
  description = "What is wrong with etcd, the control plane and the load balancer now, one sentence each. Empty if all are healthy."
  value = distinct(concat(
    data.ha_etcd_status.this.problems,
    data.ha_control_plane_status.this.problems,
    data.ha_load_balancer_status.this[*].problems...
  ))
}
