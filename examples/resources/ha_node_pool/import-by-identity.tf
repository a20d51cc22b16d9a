import {
  to = ha_node_pool.workers
  identity = {
    name    = "workers"
    address = "192.0.2.21"
  }
}
