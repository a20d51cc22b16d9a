//! Removal of members whose keys were deleted or moved to another machine. It runs after all new members have joined.

use super::rescue::remove;
use super::{PhaseResult, purge};
use crate::Next;
use crate::etcd::observed::Facts;
use crate::etcd::observed::view::View;
use crate::etcd::steps::Step;

/// Removes members one at a time, with the leader last. Each removed member's host is cleaned before the next removal, unless it
/// waits for its `purge`.
pub(crate) fn next(view: &View) -> PhaseResult {
    decommission(view).or_else(|| {
        let voters = view.leaving.iter().filter(|it| !it.member.is_learner);
        let leaving = voters.map(|it| (it.member, it.key));
        // A member that still serves after its key moved to another machine is also removed here, since that is not urgent.
        let moved = view.absent().map(|(member_view, member)| (member, Some(member_view.name)));
        let (member, key) = leaving.chain(moved).min_by_key(|(it, _)| it.is_leader())?;
        if !view.observed.done.snapshot
            && let Some((from, _)) = view.helper(member.id)
        {
            return Some(Next::Act(view.snapshot(from)));
        }
        Some(remove(view, member, key))
    })
}

/// Returns a step that cleans a reachable former host that has our record and whose member is no longer listed.
fn decommission(view: &View) -> PhaseResult {
    let is_over = |facts: &Facts| view.has_left(facts) && !purge::is_wanted(view, facts);
    let mut over = view.other_hosts().filter(|(_, it)| it.host.seen().is_some_and(is_over));
    let (host, _) = over.next()?;
    Some(Next::Act(Step::Decommission { host: host.clone() }))
}
