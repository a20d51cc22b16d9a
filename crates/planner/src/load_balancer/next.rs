//! The planner's entry points, and the phases that choose the next step.

use std::collections::BTreeMap;

use super::desired::{Desired, Install};
use super::interrupt::interrupt;
use super::observed::{
    Backend, Facts, FileState, Keepalived, Node, Observed, Predecessor, Process, Running,
};
use super::refusal::Refusal;
use super::steps::{Reason, Step};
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
        .or_else(|| failed(observed))
        .or_else(|| prepare(desired, observed))
        .or_else(|| first_holder(desired, observed))
        .or_else(|| stop_standbys(observed))
        .or_else(|| proxies(desired, observed))
        .or_else(|| former(desired, observed))
        .or_else(|| virtual_ip(desired, observed))
        .or_else(|| finish(desired, observed))
        .unwrap_or(Next::Done)
}

fn refuse(observed: &Observed) -> PhaseResult {
    let mut machines: BTreeMap<&MachineId, &Name> = BTreeMap::new();
    for (key, facts) in observed.seen() {
        if let Some(refusal) = foreign(key, facts) {
            return Some(Next::Refuse(refusal));
        }
        if let Some(other) = machines.insert(&facts.machine, key) {
            let (name, other) = (key.clone(), other.clone());
            return Some(Next::Refuse(Refusal::SameMachine { name, other }));
        }
    }
    let is_unreachable = |it: &Node| it.seen().is_none();
    // Before the first successful apply, an unreachable host may not exist at all.
    if !observed.is_known {
        let unobserved = observed.nodes.iter().filter(|(_, it)| is_unreachable(it));
        let unobserved: Vec<_> = unobserved.map(|(key, _)| key.clone()).collect();
        if !unobserved.is_empty() {
            return Some(Next::Refuse(Refusal::StateUnknown(unobserved)));
        }
    }
    None
}

fn foreign(key: &Name, facts: &Facts) -> Option<Refusal> {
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
fn failed(observed: &Observed) -> PhaseResult {
    let (key, printed) = observed.failed.first_key_value()?;
    let facts = observed.nodes.get(key).and_then(Node::seen);
    if facts.is_some_and(|it| it.proxy == Process::Starting) {
        return Some(Next::Wait(format!("the proxy on {key} to become ready after the rollback")));
    }
    let (name, printed) = (key.clone(), printed.clone());
    Some(Next::Refuse(Refusal::DidNotComeUp { name, printed }))
}

fn prepare(desired: &Desired, observed: &Observed) -> PhaseResult {
    let names_where = |predicate: fn(&Facts) -> bool| -> Vec<Name> {
        observed.seen().filter(|it| predicate(it.1)).map(|it| it.0.clone()).collect()
    };
    if let Some((key, _)) = observed.seen().find(|(_, it)| !it.has_network) {
        return Some(Next::Refuse(Refusal::NoNetwork(key.clone())));
    }
    let too_limited = observed.seen().find(|(_, it)| it.max_open_files < desired.open_files());
    if let Some((key, facts)) = too_limited {
        let fits = desired.connections_for(facts.max_open_files);
        return Some(Next::Refuse(Refusal::OpenFileLimitTooLow { name: key.clone(), fits }));
    }
    if let Some(decision) = conflicts(desired, observed) {
        return Some(decision);
    }
    let unclaimed = names_where(|it| it.owner == Owner::Unowned);
    if !unclaimed.is_empty() {
        return Some(Next::Act(Step::TakeOwnership { hosts: unclaimed }));
    }
    let without_programs = names_where(|it| !it.has_programs);
    match (without_programs.is_empty(), desired.install) {
        (true, _) => outdated(desired, observed),
        (false, Install::Package) => Some(Next::Act(Step::Install { hosts: without_programs })),
        (false, Install::Never) => Some(Next::Refuse(Refusal::NoPrograms {
            engine: desired.engine,
            hosts: without_programs,
        })),
    }
}

fn outdated(desired: &Desired, observed: &Observed) -> PhaseResult {
    observed.seen().find_map(|(key, facts)| {
        let (found, least) = facts.versions.outdated(desired)?;
        let (name, engine) = (key.clone(), desired.engine);
        Some(Next::Refuse(Refusal::OldProxy { name, engine, found, least }))
    })
}

/// Checks that no foreign machine uses the virtual IP or the router id. Skipped if keepalived already runs with the spec on a node,
/// because this run then introduces no new conflict.
fn conflicts(desired: &Desired, observed: &Observed) -> PhaseResult {
    let current = Keepalived::Running { is_current: true };
    let is_settled = observed.seen().any(|(_, it)| it.keepalived == current);
    let hosts: Vec<_> = observed.seen().map(|(key, _)| key.clone()).collect();
    let virtual_ip = desired.virtual_ip.as_ref()?;
    if is_settled || hosts.is_empty() {
        return None;
    }
    let (address, router_id) = (virtual_ip.address.address(), virtual_ip.router_id);
    match &observed.before {
        None => Some(Next::Act(Step::Listen { hosts, address, router_id })),
        Some(it) if !it.owners.is_empty() => {
            Some(Next::Refuse(Refusal::AddressTaken(it.owners.clone())))
        }
        Some(it) if !it.routers.is_empty() => {
            Some(Next::Refuse(Refusal::RouterIdTaken(it.routers.clone())))
        }
        Some(_) => None,
    }
}

/// Gives the virtual IP of a new load balancer to the first node that serves. In a migration or a recovery, clients are waiting for it.
fn first_holder(desired: &Desired, observed: &Observed) -> PhaseResult {
    let mut all = observed.nodes.values().chain(observed.former.values()).filter_map(Node::seen);
    if observed.is_known || desired.virtual_ip.is_none() || all.any(Facts::runs_keepalived) {
        return None;
    }
    let (key, _) =
        observed.seen().find(|(_, it)| it.on_disk == FileState::Desired && is_proven(it))?;
    Some(Next::Act(Step::StartKeepalived { host: key.clone() }))
}

/// Leaves keepalived running only on the holder while VRRP moves to another network. Nodes on different networks would not hear each
/// other, and each would take the virtual IP. [`virtual_ip`] starts the standbys again once the holder has moved.
fn stop_standbys(observed: &Observed) -> PhaseResult {
    let running = || observed.seen().filter(|(_, facts)| facts.runs_keepalived());
    if running().count() < 2 || !observed.seen().any(|(_, facts)| facts.moves_vrrp) {
        return None;
    }
    let (host, _) = running().min_by_key(|(_, facts)| (facts.holds, facts.serves()))?;
    Some(Next::Act(Step::StopKeepalived { host: host.clone() }))
}

/// Returns true if the proxy runs with the spec and needs no restart.
fn is_proven(facts: &Facts) -> bool {
    matches!(&facts.proxy, Process::Running(it) if it.matches_spec && it.restart_reason.is_none())
}

/// Updates the proxies one at a time. A partly updated node comes first and the holder of the virtual IP last. Otherwise, nodes that do
/// not serve come first, since they have no clients to lose.
fn proxies(desired: &Desired, observed: &Observed) -> PhaseResult {
    let mut nodes: Vec<_> = observed.seen().collect();
    let is_partly_updated = |it: &Facts| it.on_disk == FileState::Desired && !is_proven(it);
    nodes.sort_by_key(|(_, it)| (!is_partly_updated(it), it.holds, it.serves()));
    nodes.into_iter().find_map(|(key, facts)| proxy(desired, observed, key, facts))
}

fn proxy(desired: &Desired, observed: &Observed, key: &Name, facts: &Facts) -> PhaseResult {
    let (host, engine) = (|| key.clone(), desired.engine);
    if facts.on_disk != FileState::Desired {
        return Some(Next::Act(Step::Write { host: host() }));
    }
    let is_tried = observed.tried.contains(key);
    let step = match &facts.proxy {
        Process::Starting => {
            return Some(Next::Wait(format!("the proxy on {key} to become ready")));
        }
        Process::Running(Running { restart_reason: Some(reason), .. }) if !is_tried => {
            let restart = Step::Restart { host: host(), engine, reason: *reason };
            return Some(interrupt(desired, observed, (key, facts), restart));
        }
        Process::Running(Running { matches_spec: true, backends, .. }) => {
            match change_backends(desired, key, backends) {
                Some(Step::Reload { .. }) if is_tried => return Some(roll_back(key, facts)),
                Some(step) => step,
                None if facts.good != FileState::Desired => Step::SaveLastGood { host: host() },
                None if facts.predecessor != Predecessor::Absent => {
                    Step::CleanUp { host: host(), engine: engine.other() }
                }
                None => return None,
            }
        }
        _ if is_tried => return Some(roll_back(key, facts)),
        Process::Running(_) => {
            Step::Reload { host: host(), engine, reason: Reason::OutdatedConfig }
        }
        Process::Absent | Process::Stopped => match facts.predecessor {
            Predecessor::Absent | Predecessor::Stopped => Step::Start { host: host(), engine },
            Predecessor::Stuck => Step::Replace { host: host(), engine },
            Predecessor::Serving => {
                let replace = Step::Replace { host: host(), engine };
                return Some(interrupt(desired, observed, (key, facts), replace));
            }
        },
        Process::Stuck => Step::Restart { host: host(), engine, reason: Reason::Unresponsive },
    };
    Some(Next::Act(step))
}

fn roll_back(key: &Name, facts: &Facts) -> Next<Step, Refusal> {
    if facts.good == FileState::Other || facts.predecessor == Predecessor::Stopped {
        return Next::Act(Step::Rollback { host: key.clone() });
    }
    let printed = "there is no earlier working configuration to roll back to; read the proxy's log on that host".to_owned();
    Next::Refuse(Refusal::DidNotComeUp { name: key.clone(), printed })
}

/// Returns the next change to a proxy's backends, additions first. A removed backend that still has connections is dropped by a reload,
/// so that the old process keeps serving those connections.
fn change_backends(
    desired: &Desired,
    key: &Name,
    present: &BTreeMap<Name, Backend>,
) -> Option<Step> {
    let host = || key.clone();
    let matches_spec =
        |(name, it): &(&Name, &Backend)| desired.backends.get(*name) == Some(&it.endpoint);
    let names_where = |predicate: &dyn Fn(&(&Name, &Backend)) -> bool| -> Vec<Name> {
        present.iter().filter(|it| predicate(it)).map(|it| it.0.clone()).collect()
    };
    let missing = desired.backends.keys().filter(|it| !present.contains_key(*it));
    let names: Vec<_> = missing.cloned().collect();
    if !names.is_empty() {
        return Some(Step::AddBackends { host: host(), names });
    }
    let names = names_where(&|it| matches_spec(it) && it.1.is_drained);
    if !names.is_empty() {
        return Some(Step::ReadyBackends { host: host(), names });
    }
    let names = names_where(&|it| !matches_spec(it) && !it.1.is_drained);
    if !names.is_empty() {
        return Some(Step::DrainBackends { host: host(), names });
    }
    let names = names_where(&|it| !matches_spec(it) && it.1.sessions == 0);
    if !names.is_empty() {
        return Some(Step::DropBackends { host: host(), names });
    }
    let has_others = present.iter().any(|it| !matches_spec(&it));
    let reason = Reason::BusyBackends;
    has_others.then(|| Step::Reload { host: host(), engine: desired.engine, reason })
}

/// Removes former nodes one at a time, once other nodes have taken over their work.
fn former(desired: &Desired, observed: &Observed) -> PhaseResult {
    let ours = observed.leaving().filter_map(|(key, it)| Some((key, it.seen()?)));
    let (key, facts) = ours.filter(|(_, it)| it.is_ours()).min_by_key(|(_, it)| it.holds)?;
    if facts.serves() && !observed.seen().any(|(_, it)| it.serves()) {
        let name = key.clone();
        return Some(Next::Refuse(Refusal::WouldStopLast(name)));
    }
    if facts.runs_keepalived() {
        return Some(Next::Act(Step::StopFormerKeepalived { host: key.clone() }));
    }
    let is_orphan = observed.seen().any(|(_, it)| it.runs_keepalived()) && !observed.is_held();
    if desired.virtual_ip.is_some() && is_orphan && facts.serves() {
        return Some(await_holder(desired, observed, "another node"));
    }
    Some(Next::Act(Step::Decommission { host: key.clone() }))
}

/// Converges keepalived. Running instances learn the new peer list before a new instance starts, because a node that hears no peer takes
/// the address.
fn virtual_ip(desired: &Desired, observed: &Observed) -> PhaseResult {
    let find = |predicate: fn(&Facts) -> bool| {
        observed.seen().find(|(_, it)| predicate(it)).map(|(key, _)| key.clone())
    };
    if desired.virtual_ip.is_none() {
        let host = find(|it| it.keepalived != Keepalived::Absent)?;
        return Some(Next::Act(Step::RemoveKeepalived { host }));
    }
    let outdated = Keepalived::Running { is_current: false };
    let mut to_reload: Vec<_> =
        observed.seen().filter(|(_, it)| it.keepalived == outdated).collect();
    to_reload.sort_by_key(|(_, it)| it.holds);
    if let Some((key, _)) = to_reload.first() {
        return Some(Next::Act(Step::ReloadKeepalived { host: (*key).clone() }));
    }
    if let Some(host) = find(|it| !it.runs_keepalived()) {
        return Some(Next::Act(Step::StartKeepalived { host }));
    }
    let is_held = observed.seen().any(|(_, it)| it.holds);
    let has_unreachable = observed.nodes.values().any(|it| it.seen().is_none());
    (!is_held && !has_unreachable).then(|| await_holder(desired, observed, "a node"))
}

/// Waits for a node to take the virtual IP, or refuses if keepalived reports a fault on every node where it runs.
pub(super) fn await_holder(
    desired: &Desired,
    observed: &Observed,
    who: &str,
) -> Next<Step, Refusal> {
    let mut candidates = observed.seen().filter(|(_, it)| it.runs_keepalived());
    if candidates.all(|(key, _)| observed.faults.contains_key(key)) {
        let (name, faults) = (desired.name.clone(), observed.faults.clone());
        return Next::Refuse(Refusal::NoHolder { name, faults });
    }
    Next::Wait(format!("{who} to hold the virtual IP"))
}

fn finish(desired: &Desired, observed: &Observed) -> PhaseResult {
    let is_healthy = |facts: &Facts| match &facts.proxy {
        Process::Running(it) => it.backends.values().any(|it| it.is_up),
        _ => false,
    };
    if observed.in_grace_period && !observed.seen().all(|(_, it)| is_healthy(it)) {
        return Some(Next::Wait("a backend to become healthy".to_owned()));
    }
    let unreachable_leaving = observed
        .leaving()
        .filter(|(key, it)| it.seen().is_none() && !desired.lost_hosts.contains(*key));
    let unreachable_leaving: Vec<_> = unreachable_leaving.map(|(key, _)| key.clone()).collect();
    if !unreachable_leaving.is_empty() {
        return Some(Next::Refuse(Refusal::UnreachableLeaving(unreachable_leaving)));
    }
    let is_behind = |it: &Node| matches!(it, Node::Unreachable { is_current: false });
    let unreachable = observed.nodes.iter().filter(|(_, it)| is_behind(it));
    let unreachable: Vec<_> = unreachable.map(|(key, _)| key.clone()).collect();
    if !unreachable.is_empty() {
        return Some(Next::Refuse(Refusal::Unreachable(unreachable)));
    }
    let needs_record = |it: &Facts| it.owner != Owner::Ours { is_current: true };
    let hosts: Vec<_> =
        observed.seen().filter(|it| needs_record(it.1)).map(|it| it.0.clone()).collect();
    if !hosts.is_empty()
        && let Some(virtual_ip) = &desired.virtual_ip
    {
        let witnesses = observed.seen().filter(|it| !it.1.holds).map(|it| it.0.clone());
        let witnesses: Vec<_> = witnesses.collect();
        match &observed.after {
            None if !witnesses.is_empty() => {
                let address = virtual_ip.address.address();
                return Some(Next::Act(Step::Confirm { hosts: witnesses, address }));
            }
            Some(it) if !it.owners.is_empty() => {
                return Some(Next::Refuse(Refusal::AddressShared(it.owners.clone())));
            }
            _ => {}
        }
    }
    (!hosts.is_empty()).then_some(Next::Act(Step::Record { hosts }))
}

/// Returns the next step towards destroying the load balancer. Refuses before changing anything if a host is unreachable and is not
/// listed in `lost_hosts`.
pub fn leave(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let hosts: Vec<_> = observed.nodes.iter().chain(observed.leaving()).collect();
    let is_awaited =
        |it: &(&Name, &Node)| it.1.seen().is_none() && !desired.lost_hosts.contains(it.0);
    let unreachable: Vec<_> =
        hosts.iter().copied().filter(is_awaited).map(|it| it.0.clone()).collect();
    if !unreachable.is_empty() {
        return Next::Refuse(Refusal::UnreachableLeaving(unreachable));
    }
    let ours = hosts.iter().filter(|it| it.1.seen().is_some_and(Facts::is_ours));
    let ours: Vec<_> = ours.map(|it| it.0.clone()).collect();
    if ours.is_empty() { Next::Done } else { Next::Act(Step::Destroy { hosts: ours }) }
}
