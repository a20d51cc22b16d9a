data "ha_load_balancer_status" "api" {
  load_balancer = ha_load_balancer.api.access
}

# Every plan evaluates this check. A failed check is only a warning.
check "load_balancer" {
  assert {
    condition     = alltrue([for it in data.ha_load_balancer_status.api.nodes : it.serving])
    error_message = "These load balancer nodes are not serving: ${join(", ", [for name, it in data.ha_load_balancer_status.api.nodes : name if !it.serving])}."
  }
}
