import {
  to = ha_node_pool.workers
  id = "workers@192.0.2.21"
}
