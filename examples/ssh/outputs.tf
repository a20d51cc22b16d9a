output "endpoint" {
  description = "Address at which clients reach the Kubernetes API, as `host:port`."
  value       = module.control_plane.control_plane.endpoint
}

output "api_servers" {
  description = "Addresses of the API servers, keyed by host name."
  value       = module.control_plane.api_servers
}

output "etcd_endpoints" {
  description = "Client URLs of etcd. `ha_etcd_client` creates credentials for them."
  value       = module.control_plane.etcd_endpoints
}

output "kubeconfig" {
  description = "Path of the kubeconfig file. Usage: `kubectl --kubeconfig $(terraform output -raw kubeconfig) get namespaces`."
  value       = ha_kubeconfig_file.admin.path
}
