//! The promotion of a learner to a voter, or its removal if it cannot join.

use super::PhaseResult;
use super::bootstrap::prepare_hosts;
use super::consistency::await_hashes;
use crate::Next;
use crate::etcd::desired::version::Version;
use crate::etcd::observed::comparison::Hashes;
use crate::etcd::observed::view::{MemberView, View};
use crate::etcd::observed::{Member, Unit};
use crate::etcd::refusal::Refusal;
use crate::etcd::steps::Step;

/// Returns the next step for a learner, if the cluster has one.
pub(super) fn next(view: &View) -> PhaseResult {
    let learners: Vec<_> = view.cluster.members.iter().filter(|it| it.is_learner).collect();
    let member_view = |learner: &Member| view_of_member(view, learner);
    // With several learners, first remove those that belong to no desired host.
    let learner = match learners.as_slice() {
        [] => return None,
        [one] => one,
        several => {
            let unwanted = several.iter().find(|it| member_view(it).is_none());
            return Some(drop_learner(view, unwanted.unwrap_or(&several[several.len() - 1])));
        }
    };
    match member_view(learner) {
        Some(member_view) => advance_learner(view, member_view, learner),
        None => Some(drop_learner(view, learner)),
    }
}

/// Returns the key that this learner belongs to, matched by data or by address.
fn view_of_member<'a, 'b>(view: &'b View<'a>, learner: &Member) -> Option<&'b MemberView<'a>> {
    let member_view = view
        .member_views
        .iter()
        .find(|it| it.member.is_some_and(|member| member.id == learner.id))?;
    let is_ours = member_view.has_data || learner.peer_urls.contains(&view.url(member_view));
    is_ours.then_some(member_view)
}

/// Returns the next step towards making the learner a voter: start it, wait for it or promote it. Removes a learner that cannot join.
fn advance_learner(view: &View, member_view: &MemberView, learner: &Member) -> PhaseResult {
    let host = || member_view.name.clone();
    if learner.is_healthy() {
        if !view.cluster.is_in_sync(learner) {
            return Some(Next::Wait(format!(
                "the learner {} to catch up with the leader",
                member_view.name
            )));
        }
        if !view.cluster.is_settled {
            return Some(settling());
        }
        return Some(if_consistent(
            view,
            learner,
            Step::Promote { host: host(), member: learner.id },
        ));
    }
    // If the host is unreachable, the phase `add_members` reports it.
    let facts = member_view.facts?;
    if member_view.has_data {
        // A learner with data is restarted like any other member. If that has already failed, reset it: nothing depends on a learner.
        let is_degraded = facts.unit.is_down() || facts.unit == Unit::Stuck;
        let has_start_failed = is_degraded && view.observed.done.started.contains(member_view.name);
        return has_start_failed
            .then(|| Next::Act(Step::ResetLearner { host: host(), member: learner.id }));
    }
    if facts.data.is_some() {
        return Some(drop_learner(view, learner));
    }
    // The host was observed before the member list was read. The learner may have created its data and published its name in between.
    if facts.unit == Unit::Starting {
        return Some(Next::Wait(format!("{} to join the cluster", member_view.name)));
    }
    if !learner.name.is_empty() || !facts.unit.is_down() {
        return Some(drop_learner(view, learner));
    }
    let step = prepare_hosts(&[(member_view.name, facts)], joining_version(view), None);
    let start = || if_consistent(view, learner, Step::StartLearner { host: host() });
    Some(step.map_or_else(start, Next::Act))
}

/// Returns `step` if all voters have the same data. Otherwise removes the learner, whose data may be a copy of the wrong data.
fn if_consistent(view: &View, learner: &Member, step: Step) -> Next<Step, Refusal> {
    if matches!(view.cluster.hashes, Hashes::Differ(_)) {
        return drop_learner(view, learner);
    }
    // The learner gets its data from the leader, so the leader must be among the compared members.
    if !view.cluster.members.iter().any(Member::is_leader) {
        return Next::Wait("the leader to answer".to_owned());
    }
    await_hashes(view).unwrap_or(Next::Act(step))
}

/// Returns the version for a new member: the desired one if a voter already runs that minor version, otherwise the oldest running one.
pub(crate) fn joining_version(view: &View) -> Version {
    let wanted = view.desired.version;
    let voters = view.cluster.members.iter().filter(|it| !it.is_learner);
    let running: Vec<_> = voters.filter_map(|it| it.status).map(|it| it.version).collect();
    if running.iter().any(|it| it.minor == wanted.minor) {
        return wanted;
    }
    running.into_iter().min().unwrap_or(wanted)
}

pub(crate) fn settling() -> Next<Step, Refusal> {
    Next::Wait(
        "the members to stay connected for 5 s, which etcd requires before a membership change"
            .to_owned(),
    )
}

fn drop_learner(view: &View, learner: &Member) -> Next<Step, Refusal> {
    let has_it = |it: &&MemberView| it.member.is_some_and(|member| member.id == learner.id);
    let left = view.leaving.iter().find(|it| it.member.id == learner.id);
    let host = view.member_views.iter().find(has_it).map(|it| it.name);
    let host = host.or_else(|| left.and_then(|it| it.key));
    Next::Act(Step::DropLearner {
        label: learner.label(),
        member: learner.id,
        host: host.cloned(),
        has_started: !learner.name.is_empty(),
    })
}
