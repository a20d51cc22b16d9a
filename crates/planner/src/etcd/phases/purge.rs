//! Deletion of the data on hosts that have left a cluster with `on_destroy = "purge"`. It cannot be undone, so it is the last phase.

use super::PhaseResult;
use crate::Next;
use crate::etcd::desired::OnDestroy;
use crate::etcd::observed::Facts;
use crate::etcd::observed::view::{MemberView, View};
use crate::etcd::refusal::Refusal;
use crate::etcd::steps::Step;

/// Purges the former hosts once every desired member is healthy. Until then it refuses, which keeps these hosts in the state for the
/// next apply.
pub(crate) fn next(view: &View) -> PhaseResult {
    let is_due = |facts: &Facts| view.has_left(facts) && is_wanted(view, facts);
    let (host, _) = view.other_hosts().find(|(_, it)| it.host.seen().is_some_and(is_due))?;
    let unhealthy = view.member_views.iter().filter(|it| !is_healthy(view, it));
    let unhealthy: Vec<_> = unhealthy.map(|it| it.name.clone()).collect();
    if !unhealthy.is_empty() {
        return Some(Next::Refuse(Refusal::Unhealthy(unhealthy)));
    }
    Some(Next::Act(Step::Purge { host: host.clone() }))
}

/// Returns true if the data of a former host is to be deleted. Data that a restore has replaced has another cluster ID, and is kept.
pub(super) fn is_wanted(view: &View, facts: &Facts) -> bool {
    let cluster = facts.data.map(|data| data.cluster).or(facts.cluster);
    view.desired.on_destroy == OnDestroy::Purge && cluster.is_none_or(|it| it == view.cluster.id)
}

/// Returns true for a serving voter with intact data. An alarm makes every member refuse writes.
fn is_healthy(view: &View, member_view: &MemberView) -> bool {
    view.cluster.alarms.is_empty() && member_view.member.is_some_and(|it| view.is_reliable(it))
}
