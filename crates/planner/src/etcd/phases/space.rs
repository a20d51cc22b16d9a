//! Recovery from an exhausted quota. The cluster rejects all writes until its NOSPACE alarm is cleared.
//!
//! The steps follow etcd's maintenance guide: compact, defragment each member, clear the alarm. Members whose files already fit
//! into the quota are not defragmented. The hosts take the same steps by themselves in the usual case (ADR 0027).

use formats::defragmentation::{Shortage, fits_quota, with_headroom};

use super::{PhaseResult, rolling_update};
use crate::Next;
use crate::etcd::desired::Name;
use crate::etcd::observed::view::{MemberView, View};
use crate::etcd::observed::{Alarm, Facts, Member};
use crate::etcd::refusal::Refusal;
use crate::etcd::steps::Step;

/// Returns the next step towards clearing a NOSPACE alarm. Settings are applied first, because they may raise the quota. Does nothing
/// while a CORRUPT alarm is active, because etcd then rejects compaction.
pub(crate) fn next(view: &View) -> PhaseResult {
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
    let has_copies = |it: &&MemberView| {
        it.has_data
            && it.member.is_some_and(|member| !member.is_learner)
            && it.facts.is_some_and(|facts| !facts.database_copies.is_empty())
    };
    let hosts: Vec<_> =
        view.member_views.iter().filter(has_copies).map(|it| it.name.clone()).collect();
    if !hosts.is_empty() {
        return Some(Next::Act(Step::RemoveCopies { hosts }));
    }
    if let Some(decision) = rolling_update::settings(view) {
        return Some(decision);
    }
    let quota = view.desired.quota;
    let fits = |it: &Member| it.status.is_some_and(|status| fits_quota(status.db_size, quota));
    let is_waiting = |it: &&Member| !fits(it) && !done.defragmented.contains(&it.id);
    let waiting: Vec<_> = cluster.members.iter().filter(is_waiting).collect();
    if let Some(member) = waiting.iter().min_by_key(|it| it.is_leader()) {
        if !done.compacted {
            // No puts succeed during the alarm, so watchers such as API servers have already seen the slowest member's revision. API
            // servers normally compact too, but cannot now, because they have to write the compacted revision to etcd.
            let revisions = cluster.members.iter().filter_map(|it| Some(it.status?.revision));
            return Some(Next::Act(Step::Compact { revision: revisions.min()? }));
        }
        // Check all disks first: the alarm stays until the last member is defragmented, so pausing the others would gain nothing.
        let refusal = waiting.iter().find_map(|it| refuse_without_room(view, it));
        return Some(refusal.map_or_else(|| Next::Act(defragment(view, member)), Next::Refuse));
    }
    let full = |it: &&Member| it.status.is_some_and(|status| quota <= status.db_size);
    if let Some(member) = cluster.members.iter().find(full) {
        let size = member.status.map(|it| it.db_size).unwrap_or_default();
        return Some(Next::Refuse(Refusal::Full { name: member.label(), size, quota }));
    }
    Some(Next::Act(Step::AcceptWrites))
}

/// Refuses new settings whose quota a database already exceeds. One member's alarm stops the writes of all, so the quota cannot be
/// tried on one host.
pub(crate) fn refuse_quota(view: &View) -> PhaseResult {
    if view.cluster.has_alarm(Alarm::NoSpace) {
        return None;
    }
    let quota = view.desired.quota;
    view.member_views.iter().find_map(|member_view| {
        let size = member_view.member?.status?.db_size;
        let is_changed = !member_view.facts?.running?.is_current;
        let name = member_view.name.to_string();
        (is_changed && quota <= size).then_some(Next::Refuse(Refusal::QuotaTooSmall {
            name,
            size,
            quota,
        }))
    })
}

/// Returns a refusal if the member's disk is known to lack room for its defragmentation. The history must be compacted.
fn refuse_without_room(view: &View, member: &Member) -> Option<Refusal> {
    let (name, facts) = holder(view, member)?;
    let shortage = Shortage::find(member.status?.db_size_in_use, facts.data_free_space?)?;
    let sizes = view.cluster.members.iter().filter_map(|it| Some(it.status?.db_size));
    Some(Refusal::NoRoom {
        name: name.clone(),
        directory: view.desired.data_dir.clone(),
        shortage,
        enough_quota: with_headroom(sizes.max()?),
    })
}

/// Returns the desired or former host that has the member's data.
fn holder<'a>(view: &View<'a>, member: &Member) -> Option<(&'a Name, &'a Facts)> {
    let former = view.other_hosts().map(|(name, it)| (name, &it.host));
    view.observed.hosts.iter().chain(former).find_map(|(name, host)| {
        let facts = host.seen()?;
        facts.data.is_some_and(|it| it.member == member.id).then_some((name, facts))
    })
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
