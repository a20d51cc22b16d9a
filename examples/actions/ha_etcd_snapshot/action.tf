# terraform apply -invoke=action.ha_etcd_snapshot.now
action "ha_etcd_snapshot" "now" {
  config {
    etcd = module.control_plane.etcd
  }
}

# The same action also runs before each change of this release.
resource "helm_release" "operator" {
  name  = "operator"
  chart = "./charts/operator"

  lifecycle {
    action_trigger {
      events  = [before_update]
      actions = [action.ha_etcd_snapshot.now]
    }
  }
}
