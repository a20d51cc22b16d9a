//! Room for a cluster whose quota is used up: it refuses every write until its alarm is disarmed.
//!
//! The order is that of etcd's guide to maintenance: compact, defragment each member, disarm.

use super::change;
use super::next::PhaseResult;
use super::observed::{Alarm, Member};
use super::refusal::Refusal;
use super::steps::Step;
use super::view::View;
use crate::Next;

/// Settings come first, for a larger quota may be among them. Nothing is compacted while data is corrupt: etcd refuses it.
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
        // While the alarm stands nothing is put, so watchers such as API servers have seen the revision that the slowest
        // member has. They compact too, but cannot now: they would have to write down how far.
        let revision = statuses().map(|it| it.revision).min()?;
        return Some(Next::Act(Step::Compact { revision }));
    }
    let waiting = cluster.members.iter().filter(|it| !done.defragmented.contains(&it.id));
    if let Some(member) = waiting.min_by_key(|it| it.is_leader()) {
        return Some(Next::Act(defragment(view, member)));
    }
    let quota = view.desired.quota;
    let full = |it: &&Member| it.status.is_some_and(|it| quota <= it.db_size);
    if let Some(member) = cluster.members.iter().find(full) {
        let size = member.status.map(|it| it.db_size).unwrap_or_default();
        return Some(Next::Refuse(Refusal::Full { name: member.label(), size, quota }));
    }
    Some(Next::Act(Step::AcceptWrites))
}

/// It answers no client meanwhile, so another one leads.
fn defragment(view: &View, member: &Member) -> Step {
    if let Some((to, helper)) = view.next_leader(member.id)
        && member.is_leader()
    {
        return Step::MoveLeader { from: member.label(), to: to.clone(), member: helper.id };
    }
    let host = view.member_views.iter().find(|it| it.member.is_some_and(|it| it.id == member.id));
    Step::Defragment {
        label: member.label(),
        member: member.id,
        host: host.map(|it| it.name.clone()),
    }
}
