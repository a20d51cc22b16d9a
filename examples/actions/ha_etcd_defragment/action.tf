# terraform apply -invoke=action.ha_etcd_defragment.all
action "ha_etcd_defragment" "all" {
  config {
    etcd = module.control_plane.etcd
  }
}
