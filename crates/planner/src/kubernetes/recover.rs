//! A control plane whose keys no node has any more, and a bundle that holds them: its nodes are set up again in place.

use super::create;
use super::next::{all_hosts, unobserved};
use super::observed::{Facts, Observed};
use super::refusal::Refusal;
use super::steps::Step;
use super::view::{View, others};
use crate::Next;
use crate::host::Owner;

/// Whether it was whole once, and no host that answers has its keys, though there is a bundle.
pub(super) fn is_needed(observed: &Observed) -> bool {
    let holds = |it: &Facts| matches!(it.owner, Owner::Ours { .. }) && it.keys.is_some();
    observed.recovery.is_some() && !all_hosts(observed).any(|(_, it)| holds(it))
}

/// What is left goes, and then all begins as for the first time, with the keys of the bundle.
pub(super) fn next(view: &View) -> Next<Step, Refusal> {
    let unreachable = unobserved(view.observed.nodes.iter());
    if !unreachable.is_empty() {
        return Next::Refuse(Refusal::StateUnknown(unreachable));
    }
    let lost = &view.desired.lost_hosts;
    let unreachable = unobserved(others(view.observed).filter(|(name, _)| !lost.contains(*name)));
    if !unreachable.is_empty() {
        return Next::Refuse(Refusal::UnreachableAtRecovery(unreachable));
    }
    let is_left = |it: &Facts| {
        let is_rest = it.is_begun || matches!(it.owner, Owner::Ours { .. });
        it.owner.is_us() && it.keys.is_none() && is_rest
    };
    let hosts = view.names_of(is_left);
    if hosts.is_empty() { create::next(view) } else { Next::Act(Step::Reset { hosts }) }
}
