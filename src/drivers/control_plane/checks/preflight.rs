//! Preflight requirements for the hosts and for the network between them.

use host::{HostError, Locked};
use planner::control_plane::Component;

use crate::drivers::control_plane::{HostLayout, RunConfig};
use crate::drivers::{Recorded, record_name};
use crate::engine::FleetKey;
use crate::engine::preflight::{Needs, NetworkNeeds, Port};

/// Returns the requirements for the host of a node. Ports must be free only if the host has no record of this control plane yet.
///
/// # Errors
/// Fails if the host's record cannot be read.
pub async fn needs(
    host: &Locked,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<Needs, HostError> {
    let mut needs =
        Needs { root: !layout.placement.is_local, certificates: true, ..Needs::default() };
    let claim = &run_config.own.claim;
    let is_new =
        Recorded::of(&host.records(&[&record_name(claim)]).await?, claim) == Recorded::Absent;
    // A migration has its own check of the old components, which says how to stop them.
    let is_migration = run_config.old_hosts.as_ref().is_some_and(|hosts| !hosts.is_empty());
    if is_new && !is_migration {
        let sockets = Component::ALL.iter().map(|it| layout.socket(&run_config.desired, *it));
        needs.ports = sockets.map(|it| (it.ip().to_string(), it.port())).collect();
    }
    Ok(needs)
}

/// Returns the network requirements. The API port is not vital: API servers do not connect to each other, although load balancers,
/// kubelets and pods on these hosts do. The etcd members are already running.
pub fn network_needs(run_config: &RunConfig) -> NetworkNeeds {
    let RunConfig { desired, etcd, .. } = run_config;
    let nodes = desired.nodes.iter().filter(|(_, it)| !it.is_local);
    let members = etcd.members.iter().map(|(key, at)| (format!("etcd {key}"), *at));
    let name = Some(&desired.endpoint).filter(|it| it.address().is_none());
    NetworkNeeds {
        hosts: nodes.map(|(key, it)| (FleetKey::current(key), it.address)).collect(),
        ports: vec![Port { number: desired.port, is_vital: false }],
        servers: members.collect(),
        names: name.map(|it| it.host().to_owned()).into_iter().collect(),
        ..NetworkNeeds::default()
    }
}
