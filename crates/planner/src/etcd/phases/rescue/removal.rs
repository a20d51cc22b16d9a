//! The removal of voters from a cluster that has a quorum.

use crate::Next;
use crate::etcd::desired::Name;
use crate::etcd::observed::view::View;
use crate::etcd::observed::{Member, Unit};
use crate::etcd::phases::PhaseResult;
use crate::etcd::phases::consistency::await_hashes;
use crate::etcd::phases::promote_learner::settling;
use crate::etcd::refusal::Refusal;
use crate::etcd::steps::{RemovalReason, Step};

/// Removes a member whose host is reachable but no longer holds the member's data.
pub(super) fn remove_without_data(view: &View) -> PhaseResult {
    // A healthy member whose key has moved still runs on its former host.
    let (member_view, member) = view
        .absent()
        .filter(|(member_view, member)| !(member.is_healthy() && has_moved(view, member_view.name)))
        .min_by_key(|(_, member)| member.is_healthy())?;
    if member_view.facts.is_some_and(|facts| facts.unit == Unit::Starting) {
        return Some(Next::Wait(format!("{} to join the cluster", member_view.name)));
    }
    if member.is_healthy() {
        return Some(Next::Refuse(Refusal::WrongMachine(member_view.name.clone())));
    }
    Some(remove(view, member, Some(member_view.name)))
}

/// Removes an unhealthy voter whose key is no longer in `members`. This precedes any addition, which would raise the quorum size.
pub(super) fn remove_dead_and_undesired(view: &View) -> PhaseResult {
    let dead = view
        .leaving
        .iter()
        .find(|leaving| !leaving.member.is_learner && !leaving.member.is_healthy())?;
    Some(remove(view, dead.member, dead.key))
}

/// Returns the next step towards removing a voter. A leader transfers leadership first.
pub(crate) fn remove(view: &View, member: &Member, host: Option<&Name>) -> Next<Step, Refusal> {
    let cluster = view.cluster;
    // The unreachable new host of a key may be this member's machine. The member would then have to be renamed, not removed.
    let unobserved: Vec<_> = view
        .member_views
        .iter()
        .filter(|member_view| member_view.facts.is_none() && has_moved(view, member_view.name))
        .map(|member_view| member_view.name.clone())
        .collect();
    if !unobserved.is_empty() {
        return Next::Refuse(Refusal::StateUnknown(unobserved));
    }
    if !cluster.tolerates_removal_of(member) {
        return Next::Refuse(Refusal::WouldLoseQuorum {
            without: member.label(),
            healthy: cluster.healthy() - usize::from(member.is_healthy()),
            voters: cluster.voters() - 1,
        });
    }
    if !cluster.is_settled {
        return settling();
    }
    if let Some(wait) = await_hashes(view) {
        return wait;
    }
    if member.is_leader()
        && let Some((key, successor)) = view.next_leader(member.id)
    {
        return Next::Act(Step::MoveLeader {
            from: member.label(),
            to: key.clone(),
            member: successor.id,
        });
    }
    Next::Act(Step::RemoveMember {
        label: member.label(),
        member: member.id,
        host: host.cloned(),
        reason: removal_reason(view, member),
    })
}

/// Returns the reason to show for a removal that the planner has already decided on.
fn removal_reason(view: &View, member: &Member) -> RemovalReason {
    let has_data_on_desired_host = view.member_views.iter().any(|member_view| {
        member_view.has_data && member_view.member.is_some_and(|own| own.id == member.id)
    });
    // Such a member is removed only if that data is corrupt or damaged.
    if has_data_on_desired_host {
        let is_corrupt = view.cluster.is_corrupt(member);
        return if is_corrupt { RemovalReason::Corrupt } else { RemovalReason::Damaged };
    }
    match view.desired.members.keys().find(|key| key.as_str() == member.name) {
        None => RemovalReason::NotConfigured,
        Some(key) if has_moved(view, key) => RemovalReason::HostChanged,
        Some(_) => RemovalReason::DataMissing,
    }
}

/// Returns true if this key's host was changed after its member was created.
fn has_moved(view: &View, name: &Name) -> bool {
    view.observed.former.contains_key(name)
}
