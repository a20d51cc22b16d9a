# terraform apply -invoke=action.ha_restart.api_servers
action "ha_restart" "api_servers" {
  config {
    layer = "control_plane"

    etcd          = module.control_plane.etcd
    control_plane = module.control_plane.control_plane
    load_balancer = module.control_plane.load_balancer
  }
}
