output "etcd_endpoints" {
  description = "Client URLs of etcd. Certificates for connecting to them are in `etc/etcd-local` in each host's directory."
  value       = module.control_plane.etcd_endpoints
}

output "api_servers" {
  description = "Addresses of the API servers, keyed by host name."
  value       = module.control_plane.api_servers
}

output "addresses" {
  description = "IP addresses at which clients reach the load balancer."
  value       = module.control_plane.addresses
}

output "kubeconfig" {
  description = "Path of the kubeconfig file, which connects through the load balancer. Usage: `kubectl --kubeconfig $(terraform output -raw kubeconfig) get namespaces`."
  value       = ha_kubeconfig_file.admin.path
}
