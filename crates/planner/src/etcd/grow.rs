//! New members: a learner first, one at a time.

use super::bootstrap::{prepare_hosts, too_small};
use super::finish::{joining_version, settling};
use super::next::PhaseResult;
use super::refusal::Refusal;
use super::steps::Step;
use super::view::View;
use crate::Next;

/// All new members are made ready together, and join one at a time.
pub(super) fn next(view: &View) -> PhaseResult {
    let has_learner = |it: &&super::view::MemberView| it.member.is_some_and(|it| it.is_learner);
    if let Some(member_view) = view.member_views.iter().find(has_learner) {
        return Some(Next::Refuse(Refusal::Unreachable(vec![member_view.name.clone()])));
    }
    let new = view.member_views.iter().filter(|it| it.member.is_none());
    let new: Vec<_> = new.filter_map(|it| Some((it, it.facts?))).collect();
    let (first, _) = new.first()?;
    let unhealthy = view.unhealthy();
    if !unhealthy.is_empty() {
        return Some(Next::Refuse(Refusal::Unhealthy(unhealthy)));
    }
    let version = joining_version(view);
    if version == view.desired.version
        && let Err(error) = version.check_new()
    {
        return Some(Next::Refuse(Refusal::Version(error)));
    }
    // Its member is not in the list any more, so no member can ever use it again. Without its data it may still be started
    // over and over by systemd, and would be taken for a learner that hangs.
    if let Some((member_view, _)) =
        new.iter().find(|(_, it)| it.data.is_some() || !it.unit.is_down())
    {
        return Some(Next::Act(Step::MoveAside { host: member_view.name.clone() }));
    }
    let hosts: Vec<_> = new.iter().map(|(member_view, facts)| (member_view.name, *facts)).collect();
    if let Some(refusal) = too_small(&hosts, view.desired) {
        return Some(Next::Refuse(refusal));
    }
    if let Some(step) = prepare_hosts(&hosts, version, None) {
        return Some(Next::Act(step));
    }
    if !view.cluster.is_settled {
        return Some(settling());
    }
    let peer_url = view.url(first);
    Some(Next::Act(Step::AddLearner { host: first.name.clone(), peer_url }))
}
