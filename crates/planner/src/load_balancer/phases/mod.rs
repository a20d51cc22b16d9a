//! The planner's entry points, and the phases that begin and end a run. `proxies` updates the proxies, and `virtual_ip` keepalived.

mod interrupt;
mod proxies;
mod virtual_ip;

use std::collections::BTreeMap;

pub(super) use self::virtual_ip::await_handover;
use super::desired::{Desired, Install};
use super::observed::{Facts, Node, Observed, Process};
use super::refusal::Refusal;
use super::steps::Step;
use crate::Next;
use crate::host::{MachineId, Owner};
use crate::name::Name;

/// The decision of a phase, or `None` if the phase has nothing left to do.
type PhaseResult = Option<Next<Step, Refusal>>;

/// Returns the next step towards the desired state.
///
/// # Guarantees
/// - Nodes change one at a time. The next node is touched only once the previous one serves with the spec, and the holder of the virtual
///   IP comes last.
/// - A configuration that does not become ready is rolled back, and no other node receives it.
/// - A serving proxy is not stopped unless another desired node serves. The virtual IP is moved away first.
/// - Nothing is started, removed or overwritten merely because a host is unreachable. Foreign files are never overwritten.
/// - Anything that already matches the spec is left untouched. When everything matches, the result is [`Next::Done`].
pub fn next(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    refuse(observed)
        .or_else(|| stop_after_rollback(observed))
        .or_else(|| prepare(desired, observed))
        .or_else(|| virtual_ip::start_first_holder(desired, observed))
        .or_else(|| virtual_ip::stop_standbys(observed))
        .or_else(|| proxies::update(desired, observed))
        .or_else(|| virtual_ip::await_listening(observed))
        .or_else(|| remove_former(desired, observed))
        .or_else(|| virtual_ip::converge(desired, observed))
        .or_else(|| finish(desired, observed))
        .unwrap_or(Next::Done)
}

/// Returns the first reason why no node may be changed.
fn refuse(observed: &Observed) -> PhaseResult {
    let mut machines: BTreeMap<&MachineId, &Name> = BTreeMap::new();
    for (key, facts) in observed.seen() {
        if let Some(refusal) = refuse_foreign(key, facts) {
            return Some(Next::Refuse(refusal));
        }
        if let Some(other) = machines.insert(&facts.machine, key) {
            return Some(Next::Refuse(Refusal::SameMachine {
                name: key.clone(),
                other: other.clone(),
            }));
        }
    }
    if let Some((key, rival)) = observed.rivals.first_key_value() {
        let (name, other) = (key.clone(), rival.name.clone());
        return Some(Next::Refuse(if rival.has_address {
            Refusal::NeighbourHasAddress { name, other }
        } else {
            Refusal::NeighbourHasRouterId { name, other }
        }));
    }
    // Before the first successful apply, an unreachable host may not exist at all.
    if !observed.is_known {
        let unobserved = keys_where(observed.nodes.iter(), |node| node.seen().is_none());
        if !unobserved.is_empty() {
            return Some(Next::Refuse(Refusal::StateUnknown(unobserved)));
        }
    }
    None
}

/// Refuses a node whose load balancer or files this resource must not overwrite.
fn refuse_foreign(key: &Name, facts: &Facts) -> Option<Refusal> {
    let name = key.clone();
    match &facts.owner {
        Owner::Foreign(owner) => Some(Refusal::Foreign { name, owner: owner.clone() }),
        Owner::Newer(format) => Some(Refusal::Newer { name, format: *format }),
        // Our own host can have a foreign file too: a unit at the path that the new engine needs.
        Owner::Unowned | Owner::Unfinished | Owner::Ours { .. } => {
            facts.foreign.clone().map(|path| Refusal::ForeignFile { name, path })
        }
    }
}

/// Stops the run after a rollback, so that the failed configuration is not tried again on any node.
fn stop_after_rollback(observed: &Observed) -> PhaseResult {
    let (key, printed) = observed.failed.first_key_value()?;
    let facts = observed.nodes.get(key).and_then(Node::seen);
    if facts.is_some_and(|facts| facts.proxy == Process::Starting) {
        return Some(Next::Wait(format!("the proxy on {key} to become ready after the rollback")));
    }
    Some(Next::Refuse(Refusal::DidNotComeUp { name: key.clone(), printed: printed.clone() }))
}

/// Checks that the hosts are suitable, takes ownership of them, and installs the programs.
fn prepare(desired: &Desired, observed: &Observed) -> PhaseResult {
    if let Some((key, _)) = observed.seen().find(|(_, facts)| !facts.has_network) {
        return Some(Next::Refuse(Refusal::NoNetwork(key.clone())));
    }
    let too_limited =
        observed.seen().find(|(_, facts)| facts.max_open_files < desired.open_files());
    if let Some((key, facts)) = too_limited {
        let fits = desired.connections_for(facts.max_open_files);
        return Some(Next::Refuse(Refusal::OpenFileLimitTooLow { name: key.clone(), fits }));
    }
    if let Some(decision) = virtual_ip::check_unused(desired, observed) {
        return Some(decision);
    }
    let unowned = keys_where(observed.seen(), |facts| facts.owner == Owner::Unowned);
    if !unowned.is_empty() {
        return Some(Next::Act(Step::TakeOwnership { hosts: unowned }));
    }
    let hosts = keys_where(observed.seen(), |facts| !facts.has_programs);
    if hosts.is_empty() {
        return refuse_old_proxy(desired, observed);
    }
    Some(match desired.install {
        Install::Package => Next::Act(Step::Install { hosts }),
        Install::Never => Next::Refuse(Refusal::NoPrograms { engine: desired.engine, hosts }),
    })
}

fn refuse_old_proxy(desired: &Desired, observed: &Observed) -> PhaseResult {
    observed.seen().find_map(|(key, facts)| {
        let (found, least) = facts.versions.outdated(desired)?;
        Some(Next::Refuse(Refusal::OldProxy {
            name: key.clone(),
            engine: desired.engine,
            found,
            least,
        }))
    })
}

/// Removes former nodes one at a time, once other nodes have taken over their work. The holder of the virtual IP comes last.
fn remove_former(desired: &Desired, observed: &Observed) -> PhaseResult {
    let (key, former) = observed
        .leaving()
        .filter_map(|(key, node)| Some((key, node.seen()?)))
        .filter(|(_, facts)| facts.is_ours())
        .min_by_key(|(_, facts)| facts.holds)?;
    if former.serves() && !observed.seen().any(|(_, facts)| facts.serves()) {
        return Some(Next::Refuse(Refusal::WouldStopLast(key.clone())));
    }
    if former.runs_keepalived() {
        return Some(Next::Act(Step::StopFormerKeepalived { host: key.clone() }));
    }
    let has_candidate = observed.seen().any(|(_, facts)| facts.runs_keepalived());
    let is_address_moving = desired.virtual_ip.is_some() && has_candidate && !observed.is_held();
    if is_address_moving
        && former.serves()
        && let Some(next) = await_handover(desired, observed)
    {
        return Some(next);
    }
    Some(Next::Act(Step::Decommission { host: key.clone() }))
}

/// Waits for the backends, reports the unreachable hosts that still need a change, and writes the records.
fn finish(desired: &Desired, observed: &Observed) -> PhaseResult {
    if observed.in_grace_period && !observed.seen().all(|(_, facts)| has_healthy_backend(facts)) {
        return Some(Next::Wait("a backend to become healthy".to_owned()));
    }
    let awaited = awaited_keys(desired, observed.leaving());
    if !awaited.is_empty() {
        return Some(Next::Refuse(Refusal::UnreachableLeaving(awaited)));
    }
    let behind = keys_where(observed.nodes.iter(), |node| {
        matches!(node, Node::Unreachable { is_current: false })
    });
    if !behind.is_empty() {
        return Some(Next::Refuse(Refusal::Unreachable(behind)));
    }
    let unrecorded =
        keys_where(observed.seen(), |facts| facts.owner != Owner::Ours { is_current: true });
    if unrecorded.is_empty() {
        return None;
    }
    virtual_ip::check_not_shared(desired, observed)
        .or(Some(Next::Act(Step::Record { hosts: unrecorded })))
}

fn has_healthy_backend(facts: &Facts) -> bool {
    match &facts.proxy {
        Process::Running(running) => running.backends.values().any(|backend| backend.is_up),
        _ => false,
    }
}

/// Returns the next step towards destroying the load balancer. Refuses before changing anything if a host is unreachable and is not
/// listed in `lost_hosts`.
pub fn leave(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let all_nodes = || observed.nodes.iter().chain(observed.leaving());
    let awaited = awaited_keys(desired, all_nodes());
    if !awaited.is_empty() {
        return Next::Refuse(Refusal::UnreachableLeaving(awaited));
    }
    let ours = keys_where(all_nodes(), |node| node.seen().is_some_and(Facts::is_ours));
    if ours.is_empty() { Next::Done } else { Next::Act(Step::Destroy { hosts: ours }) }
}

/// Returns the keys of the unreachable nodes that are not listed in `lost_hosts`.
fn awaited_keys<'a>(
    desired: &Desired,
    nodes: impl Iterator<Item = (&'a Name, &'a Node)>,
) -> Vec<Name> {
    let mut unreachable = keys_where(nodes, |node| node.seen().is_none());
    unreachable.retain(|key| !desired.lost_hosts.contains(key));
    unreachable
}

/// Returns the keys whose value matches.
fn keys_where<'a, T: 'a>(
    entries: impl Iterator<Item = (&'a Name, &'a T)>,
    matches: impl Fn(&T) -> bool,
) -> Vec<Name> {
    entries.filter(|(_, value)| matches(value)).map(|(key, _)| key.clone()).collect()
}
