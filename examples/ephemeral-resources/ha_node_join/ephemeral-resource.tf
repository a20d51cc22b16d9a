# Pass `cloud_init` to a write-only attribute, such as the value of a secret that new machines read.
ephemeral "ha_node_join" "machines" {
  control_plane = ha_control_plane.this.access
  ttl           = "2h"
}
