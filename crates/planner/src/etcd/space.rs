//! Recovery from an exhausted quota. The cluster rejects all writes until its NOSPACE alarm is cleared.
//!
//! The steps follow etcd's maintenance guide: compact, defragment each member, clear the alarm.

use super::change;
use super::next::PhaseResult;
use super::observed::{Alarm, Member};
use super::refusal::Refusal;
use super::steps::Step;
use super::view::View;
use crate::Next;

/// Returns the next step towards clearing a NOSPACE alarm. Settings are applied first, because they may raise the quota. Does nothing
/// while a CORRUPT alarm is active, because etcd then rejects compaction.
pub(super) fn next(view: &View) -> PhaseResult {
    let (cluster, done) = (view.cluster, &view.observed.done);
    if !cluster.has_alarm(Alarm::NoSpace) || cluster.has_alarm(Alarm::Corrupt) {
        return None;
    }
    // A member that comes back with its old size would raise the alarm again.
    let unhealthy = view.unhealthy();
    if !unhealthy.is_empty() {
        return Some(Next::Refuse(Refusal::Unhealthy(unhealthy)));
    }
    let is_away = |it: &Member| it.is_learner && !it.is_healthy();
    if let Some(learner) = view.member_views.iter().find(|it| it.member.is_some_and(is_away)) {
        return Some(Next::Refuse(Refusal::Unreachable(vec![learner.name.clone()])));
    }
    if let Some(decision) = change::settings(view) {
        return Some(decision);
    }
    let statuses = || cluster.members.iter().filter_map(|it| it.status);
    if !done.compacted {
        // No puts succeed during the alarm, so watchers such as API servers have already seen the slowest member's revision. API servers
        // normally compact too, but cannot now, because they have to write the compacted revision to etcd.
        let revision = statuses().map(|it| it.revision).min()?;
        return Some(Next::Act(Step::Compact { revision }));
    }
    let waiting = cluster.members.iter().filter(|it| !done.defragmented.contains(&it.id));
    if let Some(member) = waiting.min_by_key(|it| it.is_leader()) {
        return Some(Next::Act(defragment(view, member)));
    }
    let quota = view.desired.quota;
    let full = |it: &&Member| it.status.is_some_and(|status| quota <= status.db_size);
    if let Some(member) = cluster.members.iter().find(full) {
        let size = member.status.map(|it| it.db_size).unwrap_or_default();
        return Some(Next::Refuse(Refusal::Full { name: member.label(), size, quota }));
    }
    Some(Next::Act(Step::AcceptWrites))
}

/// Returns the step that defragments a member. A leader transfers leadership first, because it cannot serve while it is defragmented.
fn defragment(view: &View, member: &Member) -> Step {
    if let Some((to, helper)) = view.next_leader(member.id)
        && member.is_leader()
    {
        return Step::MoveLeader { from: member.label(), to: to.clone(), member: helper.id };
    }
    let host = view.member_views.iter().find(|it| it.member.is_some_and(|own| own.id == member.id));
    Step::Defragment {
        label: member.label(),
        member: member.id,
        host: host.map(|it| it.name.clone()),
    }
}
