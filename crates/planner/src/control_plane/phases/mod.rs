//! The planner's entry point, and the checks that precede all phases.

mod add_nodes;
mod create;
pub(super) mod destroy;
pub(super) mod etcd_members;
pub(super) mod key_rotation;
pub(super) mod minor_versions;
mod recover;
mod recovery_bundle;
pub(super) mod redundancy;
mod remove_nodes;
mod renew;
mod rescue;
mod rolling_update;
mod undecryptable;

use std::collections::BTreeMap;

use super::desired::Desired;
use super::observed::view::{View, others};
use super::observed::{Facts, KeysId, Node, Observed};
use super::refusal::Refusal;
use super::steps::Step;
use crate::Next;
use crate::host::{MachineId, Owner};
use crate::name::Name;

/// The decision of a phase, or `None` if the phase has nothing left to do.
pub(super) type PhaseResult = Option<Next<Step, Refusal>>;

/// Returns the next step towards the desired state.
///
/// # Guarantees
/// - Nothing is started, removed or generated merely because a host is unreachable.
/// - If an API server was serving, one serves before, during and after each step. The exception is the restart of a single node.
/// - With three or more nodes, a serving API server is taken down only while two others serve that the load balancers know. If the load
///   balancers must learn of a new node first, the planner is done early: see [`postponed`](super::postponed).
/// - The planner takes down at most one API server at a time, and stops no component during the election of a leader.
/// - A node that [is failing](Facts::is_failing) counts as down in the rules above. It gets new settings before any working node.
/// - The versions of any two nodes differ by at most one minor version. A controller manager or scheduler is never newer than the API
///   server on its node.
/// - No API server is given a lower minor version to act as than one that has written to etcd, except by a rollback.
/// - An encryption configuration is never replaced while any node's configuration has keys that the provider does not manage.
/// - Keys are generated only after all hosts were inspected. Existing data in etcd is used only if it belongs to this control plane.
/// - While a Secret cannot be decrypted, no ready API server is stopped, except to give it keys or to replace expired certificates.
/// - Work that Kubernetes has refused in this run is skipped, and delays no other step.
/// - A control plane that matches the spec is not touched.
pub fn next(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    if let Some(refusal) = refuse_hosts(observed).or_else(|| unmanaged(observed)) {
        return Next::Refuse(refusal);
    }
    let view = View::new(desired, observed);
    match decide(&view) {
        Next::Act(step) => match undecryptable::refuse(&view, &step) {
            Some(refusal) => Next::Refuse(refusal),
            None => minor_versions::protect(&view, &step).unwrap_or(Next::Act(step)),
        },
        next => next,
    }
}

/// Asks the phases in order.
fn decide(view: &View) -> Next<Step, Refusal> {
    let View { desired, observed, .. } = view;
    if let Some(next) = key_rotation::prepare(view) {
        return next;
    }
    if !is_formed(observed) {
        return create::next(view);
    }
    if recover::is_needed(observed) {
        return recover::next(view);
    }
    // If too few nodes remain, update them first: the departing nodes serve while they restart.
    let updates_first = || desired.nodes.len() == 1 || redundancy::needs_leaving_nodes(view);
    refuse(view)
        .or_else(|| minor_versions::next(view))
        .or_else(|| rescue::next(view))
        .or_else(|| rescue::administrators(view))
        .or_else(|| add_nodes::next(view))
        .or_else(|| if updates_first() { rolling_update::next(view) } else { None })
        .or_else(|| remove_nodes::next(view, |it| redundancy::bars_stop(view, it)))
        .or_else(|| rolling_update::next(view))
        .or_else(|| renew::next(view))
        .unwrap_or(Next::Done)
}

/// Returns true if the creation has finished, according to the state or to any reachable host.
fn is_formed(observed: &Observed) -> bool {
    let is_done = |it: &Facts| matches!(it.owner, Owner::Ours { .. });
    observed.is_known || all_hosts(observed).any(|(_, it)| is_done(it))
}

/// Returns all reachable hosts, desired and former. A former host that is also a desired node's machine is listed once.
pub(super) fn all_hosts(observed: &Observed) -> impl Iterator<Item = (&Name, &Facts)> {
    let all = observed.nodes.iter().chain(others(observed));
    all.filter_map(|(name, it)| Some((name, it.seen()?)))
}

/// Refuses hosts that belong to another control plane or to a newer provider, and two nodes on the same machine.
fn refuse_hosts(observed: &Observed) -> Option<Refusal> {
    let mut machines: BTreeMap<&MachineId, &Name> = BTreeMap::new();
    let wanted = observed.nodes.iter().filter_map(|(name, it)| Some((name, it.seen()?)));
    for (name, facts) in wanted {
        let own = || name.clone();
        match &facts.owner {
            Owner::Foreign(owner) => {
                return Some(Refusal::Foreign { name: own(), owner: owner.clone() });
            }
            Owner::Newer(format) => {
                return Some(Refusal::Newer { name: own(), format: *format });
            }
            Owner::Unowned | Owner::Unfinished | Owner::Ours { .. } => {}
        }
        if let Some(other) = machines.insert(&facts.machine, name) {
            return Some(Refusal::SameMachine { name: own(), other: other.clone() });
        }
    }
    None
}

/// Refuses to replace an encryption configuration with manually added keys, which would be lost. Hosts on which no API server was ever
/// started are ignored, because they have encrypted nothing.
fn unmanaged(observed: &Observed) -> Option<Refusal> {
    let mut begun = all_hosts(observed).filter(|(_, it)| it.owner.is_us() && it.is_begun);
    begun.find_map(|(name, it)| {
        let found = it.unmanaged.clone()?;
        Some(Refusal::UnmanagedEncryption { name: name.clone(), found })
    })
}

/// Refuses two hosts that were started with different keys: neither could read what the other wrote.
pub(super) fn differ(observed: &Observed) -> Option<Refusal> {
    let begun = all_hosts(observed).filter(|(_, it)| it.owner.is_us() && it.is_begun);
    let mut begun = begun.filter_map(|(name, it)| Some((name, it.keys.as_ref()?)));
    let (other, keys) = begun.next()?;
    let (name, _) = begun.find(|(_, it)| *it != keys)?;
    Some(Refusal::KeysDiffer { name: name.clone(), other: other.clone() })
}

/// Returns the desired nodes that hold unused keys from an earlier attempt, which differ from the keys of the other nodes or of the
/// recovery bundle.
pub(super) fn strays(view: &View) -> Vec<Name> {
    let has_begun = |it: &(&Name, &Facts)| it.1.owner.is_us() && it.1.is_begun;
    let keys: Option<&KeysId> = all_hosts(view.observed)
        .filter(has_begun)
        .find_map(|(_, it)| it.keys.as_ref())
        .or(view.observed.recovery.as_ref())
        .or_else(|| {
            view.seen().filter(|(_, it)| it.owner.is_us()).find_map(|it| it.1.keys.as_ref())
        });
    let is_stray = |it: &Facts| it.owner.is_us() && !it.is_begun && it.keys.is_some();
    view.names_of(|it| is_stray(it) && it.keys.as_ref() != keys)
}

/// Refuses to continue if the nodes' keys differ or are lost, or if no existing node remains.
fn refuse(view: &View) -> PhaseResult {
    let observed = view.observed;
    if let Some(refusal) = differ(observed) {
        return Some(Next::Refuse(refusal));
    }
    let has_keys = |it: &Facts| it.owner.is_us() && it.keys.is_some();
    if !all_hosts(observed).any(|(_, it)| has_keys(it)) {
        let unobserved = unobserved(observed.nodes.iter().chain(others(observed)));
        let refusal = if unobserved.is_empty() {
            unusable_bundle(observed).unwrap_or(Refusal::KeysLost)
        } else {
            Refusal::StateUnknown(unobserved)
        };
        return Some(Next::Refuse(refusal));
    }
    // One existing node must remain, so that clients that use the nodes' addresses can follow the change.
    let stays = |it: &super::observed::view::NodeView| it.facts.map_or(it.last.is_some(), has_keys);
    (!view.node_views.iter().any(stays)).then_some(Next::Refuse(Refusal::NothingInCommon))
}

/// Returns the refusal for a bundle in etcd from which the keys cannot be recovered.
fn unusable_bundle(observed: &Observed) -> Option<Refusal> {
    observed.in_cluster.unusable_bundle.clone().map(Refusal::UnusableBundle)
}

/// Returns the names of the unreachable hosts.
pub(super) fn unobserved<'a>(nodes: impl Iterator<Item = (&'a Name, &'a Node)>) -> Vec<Name> {
    nodes.filter(|(_, it)| it.seen().is_none()).map(|(name, _)| name.clone()).collect()
}
