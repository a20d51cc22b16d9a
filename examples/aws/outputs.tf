output "kubeconfig" {
  description = "Path of the kubeconfig file."
  value       = ha_kubeconfig_file.admin.path
}

output "cluster" {
  description = "Input `cluster` of the ephemeral resource `ha_kubeconfig`, for a configuration that installs workloads. Contains no secrets."
  value       = module.control_plane.cluster
}

output "ssh_addresses" {
  description = "Public IP address of each machine."
  value       = { for name, host in local.hosts : name => host.address }
}

output "recovery_bundle" {
  description = "Keys of the control plane, encrypted to `recovery_recipients`. Each snapshot contains them too."
  value       = module.control_plane.recovery_bundle
}
