//! The network check of hosts that are about to become nodes.

use std::collections::{BTreeMap, BTreeSet};

use host::Locked;
use host::messages::ReadReply;
use host::messages::file::Kind;
use planner::host::Firewall;
use planner::name::Name;
use planner::node_pool::HostSettings;
use planner::node_pool::firewall::commands;

use crate::drivers::node_pool::{KUBELET, RunConfig};
use crate::drivers::stamp_path;
use crate::engine::preflight::{BlockedRoutes, NetworkNeeds, Port};
use crate::engine::{Fleet, FleetKey};

/// The problems that the check has found.
#[derive(Debug, Default)]
pub struct Problems {
    /// Hosts that lack their address, which is vital, and kubelet ports that an API server cannot reach.
    pub blocked: Option<BlockedRoutes>,
    /// The active firewalls.
    pub firewalls: Vec<ActiveFirewall>,
}

/// A firewall that is active on some hosts.
#[derive(Debug)]
pub struct ActiveFirewall {
    /// The kind of firewall.
    pub kind: Firewall,
    /// The names of the hosts.
    pub hosts: Vec<String>,
    /// The commands that add the rules for a node.
    pub commands: Vec<String>,
}

/// Checks the hosts that were `added` or replaced, except those on which the pool has already started a kubelet.
pub async fn check(
    fleet: &mut Fleet,
    config: &RunConfig,
    layouts: &BTreeMap<FleetKey, HostSettings>,
    added: &BTreeSet<FleetKey>,
) -> Problems {
    let new = new_hosts(fleet, layouts, added).await;
    if new.is_empty() {
        return Problems::default();
    }
    let port = config.settings.kubelet_port();
    let needs = NetworkNeeds {
        hosts: new.iter().map(|key| (key.clone(), layouts[key].address)).collect(),
        ports: vec![Port { number: port, is_vital: false }],
        ..NetworkNeeds::default()
    };
    let blocked = fleet.check_ports_from(&config.session.fleet, &needs).await;

    let mut active: BTreeMap<Firewall, Vec<String>> = BTreeMap::new();
    for (key, kind) in fleet.firewalls(&new).await {
        if kind != Firewall::Other {
            active.entry(kind).or_default().push(key.to_string());
        }
    }
    let mut firewalls = Vec::new();
    // If the control plane does not answer, the run that follows reports it.
    if !active.is_empty()
        && let Ok((cluster, _)) = config.session.settings().await
    {
        firewalls.extend(active.into_iter().map(|(kind, hosts)| ActiveFirewall {
            kind,
            hosts,
            commands: commands(kind, port, &cluster.pod_cidrs, &cluster.service_cidrs),
        }));
    }
    Problems { blocked, firewalls }
}

async fn new_hosts(
    fleet: &mut Fleet,
    layouts: &BTreeMap<FleetKey, HostSettings>,
    added: &BTreeSet<FleetKey>,
) -> BTreeSet<FleetKey> {
    let has_former = |name: &Name| layouts.contains_key(&FleetKey::former(name));
    let keys: BTreeSet<FleetKey> = layouts
        .iter()
        .filter(|(key, _)| !key.is_former() && !fleet.is_local(key))
        .filter(|(key, layout)| added.contains(*key) || has_former(&layout.name))
        .map(|(key, _)| key.clone())
        .collect();
    let path = stamp_path(KUBELET);
    let stamps = fleet.some(&keys, async |_, host: Locked| host.read(&path, 0).await).await;
    let is_absent = |it: &ReadReply| it.file.as_ref().is_none_or(|it| it.kind() == Kind::Absent);
    stamps.into_iter().filter(|it| it.1.as_ref().is_ok_and(is_absent)).map(|it| it.0).collect()
}
