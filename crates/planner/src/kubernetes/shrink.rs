//! Nodes whose keys have left the map or went to another machine, once all others serve.

use super::arguments::Component;
use super::next::PhaseResult;
use super::refusal::Refusal;
use super::steps::Step;
use super::view::{View, others};
use crate::Next;
use crate::host::Owner;

/// One at a time, the leaders last.
pub(super) fn next(view: &View) -> PhaseResult {
    let seen = others(view.observed).filter_map(|(name, it)| Some((name, it.seen()?)));
    let ours = seen.filter(|(_, it)| it.owner.is_us());
    let is_leader = |name| {
        [Component::ControllerManager, Component::Scheduler].map(|it| view.is_leader(name, it))
    };
    let (name, facts) = ours.min_by_key(|(name, _)| is_leader(name))?;
    // It may be that machine under another key and address: no node leaves before it was checked.
    let unobserved = view.never_seen();
    if !unobserved.is_empty() {
        return Some(Next::Refuse(Refusal::StateUnknown(unobserved)));
    }
    let was_whole = matches!(facts.owner, Owner::Ours { .. });
    let decision = Some(Next::Act(Step::Decommission { host: name.clone(), was_whole }));
    if !view.seen().any(|(_, it)| it.serves()) {
        return Some(Next::Refuse(Refusal::WouldStopLast(name.clone())));
    }
    if facts.serves() { view.bars_stop_of(name).or(decision) } else { decision }
}
