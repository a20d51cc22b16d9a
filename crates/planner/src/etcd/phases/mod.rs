//! The planner's entry point, which runs the safety checks and then each phase in order.

mod add_members;
pub(super) mod api_servers;
pub(super) mod bootstrap;
pub(super) mod consistency;
pub(super) mod destroy;
pub(super) mod downgrade;
pub(super) mod finish;
mod promote_learner;
mod purge;
mod remove_members;
mod renew;
pub(super) mod rescue;
mod rolling_update;
pub(super) mod space;
mod swapped_addresses;

use std::collections::BTreeMap;

use super::desired::{Desired, Name};
use super::observed::view::{View, others};
use super::observed::{ClusterId, Facts, Host, MachineId, Observed, Owner, quorum};
use super::refusal::Refusal;
use super::steps::Step;
use crate::Next;

/// The decision of a phase, or `None` if the phase has nothing left to do.
pub(super) type PhaseResult = Option<Next<Step, Refusal>>;

/// Returns the next step towards the desired state.
///
/// # Guarantees
/// - Nothing is started, removed or renamed to `*.aside-*` merely because a host is unreachable.
/// - A quorum is available before, during and after each step. The exception is a cluster of one or two members, which pauses while a
///   member restarts.
/// - Membership changes happen one at a time. There is at most one learner, and the planner takes down at most one member at a time.
/// - A member is removed only if its key was removed from `members`, its machine or its data is proven to be gone, or its data is known
///   to be corrupt or damaged.
/// - A voter is added or removed only after the data of the serving voters was compared. If it differs, only a minority is removed.
/// - While the members disagree without a majority, nothing is started or changed.
/// - A serving member is not removed while it is the last one that a serving API server uses, unless the cluster has an alarm.
/// - The data of a removed member is deleted only on request, and only while every desired member is healthy.
/// - Anything that already matches the spec is left untouched. When everything matches, the result is [`Next::Done`].
pub fn next(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    match decide(desired, observed) {
        Next::Refuse(refusal) => Next::Refuse(name_disk(observed, refusal)),
        Next::Act(step) => api_servers::protect(observed, &step).unwrap_or(Next::Act(step)),
        next => next,
    }
}

/// Replaces `refusal` with [`Refusal::DiskMissing`] if it concerns a host that counts as unreachable only because a disk is missing.
pub(super) fn name_disk(observed: &Observed, refusal: Refusal) -> Refusal {
    let mut missing = observed.missing_disks.iter();
    let disk = match &refusal {
        Refusal::StateUnknown(names)
        | Refusal::AllUnreachable(names)
        | Refusal::FormerUnreachable(names)
        | Refusal::Unreachable(names)
        | Refusal::Unhealthy(names)
        | Refusal::UnreachableAtDestroy(names) => missing.find(|(name, _)| names.contains(name)),
        Refusal::QuorumLost { .. } | Refusal::WouldLoseQuorum { .. } => missing.next(),
        _ => None,
    };
    let disk = disk.map(|(name, disk)| (name.clone(), disk.clone()));
    disk.map_or(refusal, |(name, disk)| Refusal::DiskMissing { name, disk })
}

fn decide(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    if let Some(refusal) = refuse_hosts(observed) {
        return Next::Refuse(refusal);
    }
    if !observed.evidence.dispute.is_empty() {
        return Next::Refuse(Refusal::Inconsistent(observed.evidence.dispute.clone()));
    }
    let Some(cluster) = &observed.cluster else {
        if is_formed(observed) {
            return rescue::revive(desired, observed);
        }
        return bootstrap::next(desired, observed);
    };
    let view = View::new(desired, observed, cluster);
    refuse(&view)
        .or_else(|| consistency::refuse_dispute(&view))
        .or_else(|| space::refuse_quota(&view))
        .or_else(|| finish::next(&view))
        .or_else(|| promote_learner::next(&view))
        .or_else(|| rescue::next(&view))
        .or_else(|| space::next(&view))
        .or_else(|| rolling_update::before_membership(&view))
        .or_else(|| add_members::next(&view))
        .or_else(|| remove_members::next(&view))
        .or_else(|| rolling_update::next(&view))
        .or_else(|| renew::next(&view))
        .or_else(|| purge::next(&view))
        .unwrap_or(Next::Done)
}

/// Returns true if the state or any reachable host shows that the cluster once had a quorum.
fn is_formed(observed: &Observed) -> bool {
    let knows = |it: &Facts| it.is_formed || matches!(it.owner, Owner::Ours { .. });
    let former = others(observed).map(|(_, it)| &it.host);
    observed.known.is_some()
        || observed.hosts.values().chain(former).filter_map(Host::seen).any(knows)
}

/// Returns a refusal if the hosts belong to another cluster, owner or newer provider, or if two keys refer to the same machine.
pub(super) fn refuse_hosts(observed: &Observed) -> Option<Refusal> {
    let found = observed.cluster.as_ref().map(|it| it.id);
    if let (Some(found), Some(known)) = (found, observed.known)
        && found != known
    {
        return Some(Refusal::OtherCluster { found, known });
    }
    let mut machines: BTreeMap<&MachineId, &Name> = BTreeMap::new();
    for (name, facts) in seen(observed) {
        let own = || name.clone();
        match &facts.owner {
            Owner::Foreign(owner) => {
                return Some(Refusal::Foreign { name: own(), owner: owner.clone() });
            }
            Owner::Newer(format) => {
                return Some(Refusal::Newer { name: own(), format: *format });
            }
            Owner::Unowned | Owner::Unfinished | Owner::Ours { .. } => {}
        }
        if let Some(other) = machines.insert(&facts.machine, name) {
            return Some(Refusal::SameMachine { name: own(), other: other.clone() });
        }
        if is_foreign(facts, found.or(observed.known)) {
            return Some(Refusal::ForeignData { name: own() });
        }
    }
    None
}

/// Returns true unless the host's data has the cluster's ID. While that ID is unknown, only our record shows whose data it is.
fn is_foreign(facts: &Facts, ours: Option<ClusterId>) -> bool {
    facts.data.is_some_and(|data| ours.map_or(!facts.is_ours(), |it| it != data.cluster))
}

fn seen(observed: &Observed) -> impl Iterator<Item = (&Name, &Facts)> {
    observed.hosts.iter().filter_map(|(name, host)| Some((name, host.seen()?)))
}

/// Checks for conditions under which no phase may run, such as a lost quorum or an unmanaged voter.
fn refuse(view: &View) -> PhaseResult {
    let (healthy, voters) = (view.cluster.healthy(), view.cluster.voters());
    if healthy < quorum(voters) {
        let needed = quorum(voters);
        let lost = Next::Refuse(Refusal::QuorumLost { healthy, voters, needed });
        // Reading the member list required a quorum, so the members that did not respond may just be slow.
        return Some(rescue::await_data_holders(view).unwrap_or(lost));
    }
    let unmanaged = view.leaving.iter().find(|it| it.key.is_none() && !it.member.is_learner);
    if let Some(unmanaged) = unmanaged {
        let urls: Vec<_> = unmanaged.member.peer_urls.iter().map(ToString::to_string).collect();
        let label = format!("{} ({})", unmanaged.member.label(), urls.join(", "));
        return Some(Next::Refuse(Refusal::UnmanagedVoter(label)));
    }
    // An unreachable new host may be an existing member under a new name and address. Remove no member until that host has been checked.
    let unknown = view.member_views.iter().filter(|it| it.member.is_none() && it.facts.is_none());
    let unknown: Vec<_> = unknown.map(|it| it.name.clone()).collect();
    if !unknown.is_empty() {
        return Some(Next::Refuse(Refusal::StateUnknown(unknown)));
    }
    let stays = |it: &super::observed::view::MemberView| {
        it.member.is_some_and(|member| !member.is_learner) && (it.has_data || it.facts.is_none())
    };
    (!view.member_views.iter().any(stays)).then_some(Next::Refuse(Refusal::NothingInCommon))
}
