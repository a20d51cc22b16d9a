//! The checks that precede every step of a node pool.

use std::collections::BTreeMap;

use super::{MAX_MINORS_BEHIND, SeenHost, seen_hosts};
use crate::host::{MachineId, Owner};
use crate::name::Name;
use crate::node_pool::{Cluster, Desired, Files, Health, Observed, Refusal};

/// Returns the first reason why the pool must not be changed.
pub(super) fn refuse(desired: &Desired, observed: &Observed, cluster: &Cluster) -> Option<Refusal> {
    if let Some(refusal) = refuse_version(desired, cluster) {
        return Some(refusal);
    }
    let names = names_by_machine(observed, cluster);
    for host in seen_hosts(observed) {
        if let Some(refusal) = refuse_host(host).or_else(|| refuse_node(observed, cluster, host)) {
            return Some(refusal);
        }
        let names_of_machine = &names[&host.facts.machine];
        if let Some(other) = names_of_machine.iter().copied().find(|name| *name != host.name) {
            return Some(Refusal::SameMachine(host.name.clone(), other.clone()));
        }
    }
    let joining = seen_hosts(observed).filter(|host| observed.node(host.name).is_none()).count();
    (cluster.free_ranges < joining).then_some(Refusal::NoPodRange(joining, cluster.free_ranges))
}

/// Refuses kubelets that would be newer than the API servers, or too far behind them.
fn refuse_version(desired: &Desired, cluster: &Cluster) -> Option<Refusal> {
    let server_minor = cluster.emulated.unwrap_or(cluster.version.minor);
    let minors_behind = server_minor.checked_sub(desired.version.minor);
    if minors_behind.is_some_and(|minors| minors <= MAX_MINORS_BEHIND) {
        return None;
    }
    Some(match cluster.emulated {
        Some(emulated) => Refusal::Emulated(desired.version, emulated),
        None => Refusal::Skew(desired.version, cluster.version),
    })
}

/// Refuses a host that another resource owns, or an unsuitable host whose kubelet would have to start.
fn refuse_host(host: SeenHost) -> Option<Refusal> {
    let SeenHost { name, facts } = host;
    match &facts.owner {
        Owner::Foreign(owner) => Some(Refusal::Foreign(name.clone(), owner.clone())),
        Owner::Newer(_) => {
            let owner = "a pool that a newer provider version manages".to_owned();
            Some(Refusal::Foreign(name.clone(), owner))
        }
        Owner::Unowned | Owner::Unfinished | Owner::Ours { .. } => {
            let obstacle = facts.obstacle.clone()?;
            let needs_start = facts.files != Files::Current || facts.health == Health::Down;
            needs_start.then(|| Refusal::Unsuitable(name.clone(), obstacle))
        }
    }
}

/// Refuses a host whose Node object does not belong to the pool, or has another provider ID.
fn refuse_node(observed: &Observed, cluster: &Cluster, host: SeenHost) -> Option<Refusal> {
    let SeenHost { name, facts } = host;
    let node = cluster.nodes.get(name)?;
    if !node.is_ours {
        return Some(Refusal::NameTaken(name.clone()));
    }
    let provider_id = node.other_provider_id.as_ref()?;
    let keeps_node = facts.files != Files::Absent && !observed.is_leaving(name);
    keeps_node.then(|| Refusal::ProviderId(name.clone(), provider_id.clone()))
}

/// Returns the names under which each machine appears, as a Node object of the pool or as a host that answered.
fn names_by_machine<'a>(
    observed: &'a Observed,
    cluster: &'a Cluster,
) -> BTreeMap<&'a MachineId, Vec<&'a Name>> {
    let mut names: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, node) in &cluster.nodes {
        if node.is_ours
            && let Some(machine) = &node.machine
        {
            names.entry(machine).or_default().push(name);
        }
    }
    for (name, facts) in observed.seen() {
        names.entry(&facts.machine).or_default().push(name);
    }
    names
}
