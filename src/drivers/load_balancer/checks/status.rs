//! The status of a load balancer, as its health check has read it.

use std::collections::BTreeMap;

use clients::haproxy::Server;
use planner::health::Unusable;

use crate::engine::FleetKey;

/// The status of a load balancer.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The node that holds the virtual IP.
    pub holder: Option<String>,
    /// The status of each node, by key.
    pub nodes: BTreeMap<FleetKey, NodeReport>,
    /// The backends as one serving node sees them, preferably the holder of the virtual IP.
    pub backends: BTreeMap<String, Server>,
}

/// The status of one node.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// True if the host responds.
    pub is_reachable: bool,
    /// True if the proxy responds.
    pub serves: bool,
    /// The reason why the host could not be checked.
    pub trouble: Option<Unusable>,
}
