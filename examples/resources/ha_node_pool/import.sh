terraform import ha_node_pool.workers workers@root@192.0.2.21:22
