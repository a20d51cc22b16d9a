//! The phases that run keepalived, and the checks that no other machine uses the virtual IP.

use super::proxies::is_proven;
use super::{PhaseResult, keys_where};
use crate::Next;
use crate::load_balancer::desired::Desired;
use crate::load_balancer::observed::{Facts, FileState, Keepalived, Node, Observed};
use crate::load_balancer::refusal::Refusal;
use crate::load_balancer::steps::Step;

/// Checks that no foreign machine uses the virtual IP or the router id. Skipped if keepalived already runs with the spec on a node,
/// because this run then introduces no new conflict.
pub(super) fn check_unused(desired: &Desired, observed: &Observed) -> PhaseResult {
    let virtual_ip = desired.virtual_ip.as_ref()?;
    let current = Keepalived::Running { is_current: true };
    let is_settled = observed.seen().any(|(_, facts)| facts.keepalived == current);
    let hosts: Vec<_> = observed.seen().map(|(key, _)| key.clone()).collect();
    if is_settled || observed.is_listening || hosts.is_empty() {
        return None;
    }
    let Some(heard) = &observed.before else {
        let address = virtual_ip.address.address();
        return Some(Next::Act(Step::Listen { hosts, address, router_id: virtual_ip.router_id }));
    };
    if !heard.owners.is_empty() {
        return Some(Next::Refuse(Refusal::AddressTaken(heard.owners.clone())));
    }
    if !heard.routers.is_empty() {
        return Some(Next::Refuse(Refusal::RouterIdTaken(heard.routers.clone())));
    }
    None
}

/// Waits for the result of a [`Step::Listen`] that continues in the background.
pub(super) fn await_listening(observed: &Observed) -> PhaseResult {
    observed.is_listening.then(|| Next::Wait("the check that the virtual IP is unused".to_owned()))
}

/// Checks after a change, from the nodes that do not hold the virtual IP, that no foreign machine answers for it too.
pub(super) fn check_not_shared(desired: &Desired, observed: &Observed) -> PhaseResult {
    let address = desired.virtual_ip.as_ref()?.address.address();
    let Some(heard) = &observed.after else {
        let witnesses = keys_where(observed.seen(), |facts| !facts.holds);
        return (!witnesses.is_empty())
            .then_some(Next::Act(Step::Confirm { hosts: witnesses, address }));
    };
    (!heard.owners.is_empty()).then(|| Next::Refuse(Refusal::AddressShared(heard.owners.clone())))
}

/// Gives the virtual IP of a new load balancer to the first node that serves. In a migration or a recovery, clients are waiting for it.
pub(super) fn start_first_holder(desired: &Desired, observed: &Observed) -> PhaseResult {
    let all_nodes = observed.nodes.values().chain(observed.former.values());
    let runs_keepalived = all_nodes.filter_map(Node::seen).any(Facts::runs_keepalived);
    if observed.is_known || desired.virtual_ip.is_none() || runs_keepalived {
        return None;
    }
    let (key, _) = observed
        .seen()
        .find(|(_, facts)| facts.on_disk == FileState::Desired && is_proven(facts))?;
    Some(Next::Act(Step::StartKeepalived { host: key.clone() }))
}

/// Leaves keepalived running only on the holder while VRRP moves to another network or router. Nodes that differ would not hear each
/// other, and each would take the virtual IP. [`converge`] starts the standbys again once the holder has moved.
pub(super) fn stop_standbys(observed: &Observed) -> PhaseResult {
    let running = || observed.seen().filter(|(_, facts)| facts.runs_keepalived());
    if has_unreachable(observed) && running().any(|(_, facts)| facts.moves_vrrp) {
        let unreachable = keys_where(observed.nodes.iter(), |node| node.seen().is_none());
        return Some(Next::Refuse(Refusal::UnreachableAtMove(unreachable)));
    }
    if running().count() < 2 || !observed.seen().any(|(_, facts)| facts.moves_vrrp) {
        return None;
    }
    let (host, _) = running().min_by_key(|(_, facts)| (facts.holds, facts.serves()))?;
    Some(Next::Act(Step::StopKeepalived { host: host.clone() }))
}

/// Converges keepalived. Running instances learn the new peer list before a new instance starts, because a node that hears no peer takes
/// the address.
pub(super) fn converge(desired: &Desired, observed: &Observed) -> PhaseResult {
    if desired.virtual_ip.is_none() {
        let (key, _) = observed.seen().find(|(_, facts)| facts.keepalived != Keepalived::Absent)?;
        return Some(Next::Act(Step::RemoveKeepalived { host: key.clone() }));
    }
    let outdated = observed
        .seen()
        .filter(|(_, facts)| facts.keepalived == Keepalived::Running { is_current: false });
    // The holder is reloaded last.
    if let Some((key, _)) = outdated.min_by_key(|(_, facts)| facts.holds) {
        return Some(Next::Act(Step::ReloadKeepalived { host: key.clone() }));
    }
    if let Some((key, _)) = observed.seen().find(|(_, facts)| !facts.runs_keepalived()) {
        return Some(Next::Act(Step::StartKeepalived { host: key.clone() }));
    }
    let is_held = observed.seen().any(|(_, facts)| facts.holds);
    (!is_held && !has_unreachable(observed)).then(|| await_holder(desired, observed, "a node"))
}

fn has_unreachable(observed: &Observed) -> bool {
    observed.nodes.values().any(|node| node.seen().is_none())
}

/// Like [`await_holder`], after a node has released the virtual IP. Does not wait if an unreachable node may have taken the address,
/// because no other node would then ever hold it.
pub(crate) fn await_handover(
    desired: &Desired,
    observed: &Observed,
) -> Option<Next<Step, Refusal>> {
    match await_holder(desired, observed, "another node") {
        Next::Wait(_) if has_unreachable(observed) => None,
        next => Some(next),
    }
}

/// Waits for a node to take the virtual IP, or refuses if keepalived reports a fault on every node where it runs.
fn await_holder(desired: &Desired, observed: &Observed, who: &str) -> Next<Step, Refusal> {
    let candidates = keys_where(observed.seen(), Facts::runs_keepalived);
    if candidates.iter().all(|key| observed.faults.contains_key(key)) {
        return Next::Refuse(Refusal::NoHolder {
            name: desired.name.clone(),
            faults: observed.faults.clone(),
        });
    }
    Next::Wait(format!("{who} to hold the virtual IP"))
}
