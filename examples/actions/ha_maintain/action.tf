# terraform apply -invoke=action.ha_maintain.patch
action "ha_maintain" "patch" {
  config {
    hosts   = ["a"]
    command = ["apt-get", "-y", "upgrade"]
    reboot  = true

    etcd          = module.control_plane.etcd
    control_plane = module.control_plane.control_plane
    load_balancer = module.control_plane.load_balancer
  }
}
