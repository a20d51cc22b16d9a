//! Choice of the next node pool step from the observed state. `refusals` has the checks that precede every step, and `rollout` drains,
//! starts and removes nodes.

pub mod eviction;
mod refusals;
mod rollout;

use std::collections::BTreeMap;

use super::postponement::describe;
use super::{Action, Cordon, Desired, Facts, Files, Observed, Progress, Reason, Refusal, Step};
use crate::Next;
use crate::host::Owner;
use crate::name::Name;

/// The decision of a phase, or `None` if the phase has nothing left to do.
type PhaseResult = Option<Next<Step, Refusal>>;

/// A configured host that answered.
#[derive(Clone, Copy)]
struct SeenHost<'a> {
    name: &'a Name,
    facts: &'a Facts,
}

/// Maximum number of minor versions by which a kubelet may lag behind the API servers (Kubernetes version skew policy).
pub const MAX_MINORS_BEHIND: u16 = 3;

/// Returns the next step towards the desired pool.
///
/// # Guarantees
/// - The pool never has more than `max_unavailable` nodes drained, even across interrupted runs.
/// - A running node is reconfigured or removed only after it has been drained.
/// - No drain begins until every kubelet that this run has started is serving. New nodes join first.
/// - A restarted node is uncordoned only after its sandbox test, and no drain begins until the new nodes have passed theirs. A broken
///   container runtime therefore takes at most `max_unavailable` nodes, even across repeated runs.
/// - The same holds for a change that breaks the pods of a DaemonSet.
/// - A node that was started with the configured settings is never drained, whatever its files contain.
/// - A new endpoint needs no drain. It reaches the kubelets before any drain begins, and before the add-ons.
/// - An unreachable host does not block other hosts, unless its node is drained.
/// - A write that Kubernetes refuses keeps no kubelet that had joined from starting. It fails the run only if a running node must leave.
pub fn next(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let Some(cluster) = &observed.cluster else {
        return Next::Wait("an API server to answer".to_owned());
    };
    if let Some(refusal) = refusals::refuse(desired, observed, cluster) {
        return Next::Refuse(refusal);
    }
    let joins_or_leaves =
        |name: &Name| observed.former.contains_key(name) || observed.node(name).is_none();
    let next = rollout::switch(desired, observed)
        .or_else(|| prepare_hosts(observed))
        .or_else(|| act_on_objects(Action::ApplyObjects, observed))
        .or_else(|| rollout::remove(observed))
        .or_else(|| rollout::start(observed))
        .or_else(|| rollout::drain(desired, observed))
        .or_else(|| catch_up(observed))
        .or_else(|| refuse_undrained(observed, rollout::undrained(observed)))
        .or_else(|| refuse_unreachable(observed, joins_or_leaves))
        .or_else(|| record(observed))
        .unwrap_or(Next::Done);
    with_reasons(next, |action, name| reason(observed, action, name))
}

/// Returns the next of the steps that disturb no running node.
fn prepare_hosts(observed: &Observed) -> PhaseResult {
    let act_where = |action: Action, is_due: fn(&Facts) -> bool| {
        act_on_hosts(action, seen_hosts(observed).filter(|host| is_due(host.facts)))
    };
    act_where(Action::TakeOwnership, |facts| facts.owner == Owner::Unowned)
        .or_else(|| act_where(Action::Install, |facts| !facts.is_installed))
        .or_else(|| act_where(Action::ImportImages, |facts| facts.lacks_images))
        .or_else(|| {
            act_where(Action::Rewrite, |facts| facts.needs_rewrite && facts.files != Files::Absent)
        })
}

/// Repeats the writes that an earlier run has postponed, and then tells the hosts what remains.
fn catch_up(observed: &Observed) -> PhaseResult {
    let behind = seen_hosts(observed).filter(|host| {
        host.facts.has_backlog && !observed.is_postponed(Action::CatchUp, host.name)
    });
    act_on_hosts(Action::CatchUp, behind).or_else(|| {
        act_on_hosts(Action::Note, seen_hosts(observed).filter(|host| host.facts.needs_note))
    })
}

/// Refuses if postponed work has kept these leaving nodes from being drained. After a successful run, Terraform would forget their
/// hosts, and might destroy their machines.
fn refuse_undrained<'a>(observed: &Observed, nodes: impl Iterator<Item = &'a Name>) -> PhaseResult {
    let nodes: Vec<_> = nodes.cloned().collect();
    if nodes.is_empty() || observed.postponed.is_empty() {
        return None;
    }
    Some(Next::Refuse(Refusal::Undrained(nodes, describe(&observed.postponed))))
}

/// Writes the record on the hosts where it is unfinished or out of date.
fn record(observed: &Observed) -> PhaseResult {
    let current = Owner::Ours { is_current: true };
    act_on_hosts(Action::Record, seen_hosts(observed).filter(|host| host.facts.owner != current))
}

/// Returns the next step towards destroying the pool. Unless the nodes must be drained, hosts are cleaned up even if no API server is
/// reachable. Objects whose deletion Kubernetes refuses stay in the cluster.
pub fn leave(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let our_hosts = || seen_hosts(observed).filter(|host| host.facts.owner.is_us());
    let may_run_pods = our_hosts().any(|host| host.facts.files != Files::Absent);
    if desired.drains_on_destroy && observed.cluster.is_none() && may_run_pods {
        return Next::Refuse(Refusal::NoApiAtDestroy);
    }
    // An unreachable host keeps its Node object, unless the user has declared the host lost.
    let is_awaited = |name: &Name| observed.hosts[name].is_none() && !desired.lost.contains(name);
    let nodes =
        || observed.hosts.keys().filter(|name| !is_awaited(name) && observed.node(name).is_some());
    let undrained = || nodes().filter(|name| observed.cordon(name) != Cordon::Drained);
    let refuse_awaited = || {
        let awaited: Vec<_> =
            observed.hosts.keys().filter(|name| is_awaited(name)).cloned().collect();
        (!awaited.is_empty()).then_some(Next::Refuse(Refusal::UnreachableAtDestroy(awaited)))
    };
    let deletable = nodes().filter(|name| !observed.is_postponed(Action::Delete, name));
    let next = drain_for_destroy(desired, observed, undrained())
        .or_else(|| act(Action::StopPods, undrained()))
        .or_else(|| act_on_hosts(Action::Clean, our_hosts()))
        .or_else(|| act(Action::Delete, deletable))
        .or_else(refuse_awaited)
        .or_else(|| act_on_objects(Action::ReleaseObjects, observed))
        .unwrap_or(Next::Done);
    with_reasons(next, |_, _| Some(Reason::Destroyed))
}

/// Drains up to `max_unavailable` live nodes, if the pool drains on destroy. Unfinished drains come first.
fn drain_for_destroy<'a>(
    desired: &Desired,
    observed: &Observed,
    undrained: impl Iterator<Item = &'a Name>,
) -> PhaseResult {
    if !desired.drains_on_destroy {
        return None;
    }
    let mut alive: Vec<_> =
        undrained.filter(|name| observed.node(name).is_some_and(|node| node.is_alive)).collect();
    if observed.has_postponed(Action::Drain) {
        return refuse_undrained(observed, alive.into_iter());
    }
    alive.sort_by_key(|name| observed.cordon(name) == Cordon::None);
    act(Action::Drain, alive.into_iter().take(desired.max_unavailable))
}

/// Adds to a step the reason for each of its nodes.
fn with_reasons(
    mut next: Next<Step, Refusal>,
    reason_for: impl Fn(Action, &Name) -> Option<Reason>,
) -> Next<Step, Refusal> {
    if let Next::Act(Step { action, nodes, reasons }) = &mut next {
        for name in nodes.iter() {
            if let Some(reason) = reason_for(*action, name) {
                reasons.entry(reason).or_default().push(name.clone());
            }
        }
    }
    next
}

/// Returns the reason why an action drains, restarts or removes a node. Other actions, and a node's first start, have no reason.
fn reason(observed: &Observed, action: Action, name: &Name) -> Option<Reason> {
    let host = observed.hosts.get(name);
    match action {
        Action::Drain if !observed.is_leaving(name) => Some(Reason::Outdated),
        Action::Drain | Action::Clean | Action::Delete => {
            Some(if host.is_some() { Reason::Replaced } else { Reason::Removed })
        }
        Action::Start => match host?.as_ref()?.files {
            Files::Absent => None,
            Files::Outdated => Some(Reason::Outdated),
            Files::Current => Some(Reason::Unhealthy),
        },
        _ => None,
    }
}

fn seen_hosts(observed: &Observed) -> impl Iterator<Item = SeenHost<'_>> {
    observed.seen().map(|(name, facts)| SeenHost { name, facts })
}

/// Returns a step for these nodes, or `None` if there are none.
fn act<'a>(action: Action, nodes: impl Iterator<Item = &'a Name>) -> PhaseResult {
    let nodes: Vec<_> = nodes.cloned().collect();
    (!nodes.is_empty()).then_some(Next::Act(Step { action, nodes, reasons: BTreeMap::new() }))
}

fn act_on_hosts<'a>(action: Action, hosts: impl Iterator<Item = SeenHost<'a>>) -> PhaseResult {
    act(action, hosts.map(|host| host.name))
}

/// Returns a step for the pool's objects in the cluster, if they are pending.
fn act_on_objects(action: Action, observed: &Observed) -> PhaseResult {
    if observed.cluster.as_ref()?.objects == Progress::Done || observed.has_postponed(action) {
        return None;
    }
    Some(Next::Act(Step { action, nodes: Vec::new(), reasons: BTreeMap::new() }))
}

/// Refuses if a host that the run needs is unreachable.
fn refuse_unreachable(observed: &Observed, is_needed: impl Fn(&Name) -> bool) -> PhaseResult {
    let names: Vec<_> = observed
        .hosts
        .iter()
        .filter(|(name, facts)| facts.is_none() && is_needed(name))
        .map(|(name, _)| name.clone())
        .collect();
    (!names.is_empty()).then_some(Next::Refuse(Refusal::Unreachable(names)))
}
