//! The matching of etcd members to the keys of `members` and to the hosts that hold their data.

use std::collections::BTreeSet;

use super::{Cluster, Facts, Former, Host, MachineId, Member, MemberId, Observed};
use crate::etcd::desired::{Desired, Name, PeerUrl, Placement};
use crate::etcd::steps::Step;

/// The desired and observed state, with each etcd member matched to its key.
pub(crate) struct View<'a> {
    pub(crate) desired: &'a Desired,
    pub(crate) observed: &'a Observed,
    pub(crate) cluster: &'a Cluster,
    /// One entry for each key of `members`, in key order.
    pub(crate) member_views: Vec<MemberView<'a>>,
    /// Members that belong to no key.
    pub(crate) leaving: Vec<Leaving<'a>>,
}

/// A key of `members`, with its host's facts and its etcd member, if any.
pub(crate) struct MemberView<'a> {
    pub(crate) name: &'a Name,
    pub(crate) placement: Placement,
    /// The host's facts, or `None` if the host is unreachable.
    pub(crate) facts: Option<&'a Facts>,
    pub(crate) member: Option<&'a Member>,
    /// True if the member's data was found on this host.
    pub(crate) has_data: bool,
}

/// A member that belongs to no key.
pub(crate) struct Leaving<'a> {
    pub(crate) member: &'a Member,
    /// The member's former key, if this resource created the member.
    pub(crate) key: Option<&'a Name>,
}

impl<'a> MemberView<'a> {
    /// Returns the key and its host's facts, or `None` if the host is unreachable.
    pub(crate) fn seen(&self) -> Option<(&'a Name, &'a Facts)> {
        Some((self.name, self.facts?))
    }
}

impl<'a> View<'a> {
    /// Matches members to keys by data first, then by address, then by name, because keys can be renamed and addresses reassigned.
    pub(crate) fn new(desired: &'a Desired, observed: &'a Observed, cluster: &'a Cluster) -> Self {
        let mut free: Vec<&Member> = cluster.members.iter().collect();
        let mut member_views: Vec<MemberView> = desired
            .members
            .iter()
            .map(|(name, placement)| {
                let facts = observed.hosts.get(name).and_then(Host::seen);
                let member = take(&mut free, |it| has_data_of(facts, it.id));
                MemberView {
                    name,
                    placement: *placement,
                    facts,
                    member,
                    has_data: member.is_some(),
                }
            })
            .collect();
        for member_view in member_views.iter_mut().filter(|it| it.member.is_none()) {
            let url = desired.peer_url(member_view.placement);
            member_view.member = take(&mut free, |it| it.peer_urls.contains(&url));
        }
        for member_view in member_views.iter_mut().filter(|it| it.member.is_none()) {
            member_view.member = take(&mut free, |it| it.name == member_view.name.as_str());
        }
        let leaving = free
            .into_iter()
            .map(|member| Leaving { member, key: former_key(observed, member) })
            .collect();
        Self { desired, observed, cluster, member_views, leaving }
    }

    /// Returns the desired hosts that are reachable.
    pub(crate) fn seen(&self) -> Vec<(&'a Name, &'a Facts)> {
        self.member_views.iter().filter_map(MemberView::seen).collect()
    }

    /// Returns the former hosts that are not the machine of a desired member.
    pub(crate) fn other_hosts(&self) -> impl Iterator<Item = (&'a Name, &'a Former)> + use<'a> {
        others(self.observed)
    }

    /// Returns the desired peer URL for this key.
    pub(crate) fn url(&self, member_view: &MemberView) -> PeerUrl {
        self.desired.peer_url(member_view.placement)
    }

    /// Returns true if the member list contains this id.
    pub(crate) fn lists(&self, id: MemberId) -> bool {
        self.cluster.members.iter().any(|it| it.id == id)
    }

    /// Returns true if a former host has our record, and no data of a listed member.
    pub(crate) fn has_left(&self, facts: &Facts) -> bool {
        facts.is_ours() && facts.data.is_none_or(|it| !self.lists(it.member))
    }

    /// Returns the voters whose hosts are reachable but do not hold their data.
    pub(crate) fn absent(&self) -> impl Iterator<Item = (&MemberView<'a>, &'a Member)> {
        let member_views = self.member_views.iter().filter(|it| it.facts.is_some() && !it.has_data);
        member_views.filter_map(|it| Some((it, it.member.filter(|member| !member.is_learner)?)))
    }

    /// Returns another member that still uses the peer URL desired for this key.
    pub(crate) fn taken_by(&self, member_view: &MemberView) -> Option<&'a Member> {
        let url = self.url(member_view);
        let own = member_view.member.map(|member| member.id);
        let mut others = self.cluster.members.iter().filter(|it| Some(it.id) != own);
        others.find(|it| it.peer_urls.contains(&url))
    }

    /// Returns the step that saves a snapshot on `from`, and on a second member that stays, so that it survives the loss of one host.
    pub(crate) fn snapshot(&self, from: &Name) -> Step {
        let others = self.member_views.iter().filter(|it| it.has_data && it.name != from);
        let second = others
            .filter_map(|it| Some((it.name, it.member?)))
            .filter(|(_, member)| self.is_reliable(member))
            .min_by_key(|(_, member)| member.is_leader());
        let mut hosts = vec![from.clone()];
        hosts.extend(second.map(|(name, _)| name.clone()));
        hosts.sort();
        Step::Snapshot { hosts, cluster: self.desired.name.clone() }
    }

    /// Returns a healthy, desired voter other than `other_than`, to take over leadership or provide a snapshot. Prefers followers, in
    /// key order.
    pub(crate) fn helper(&self, other_than: MemberId) -> Option<(&'a Name, &'a Member)> {
        let fit = |member_view: &MemberView<'a>| {
            let member = member_view.member?;
            let is_fit = self.is_reliable(member) && member.id != other_than;
            is_fit.then_some((member_view.name, member))
        };
        self.member_views.iter().filter_map(fit).min_by_key(|(_, it)| it.is_leader())
    }

    /// Returns the voter that should take over leadership from `after`. Falls back to a leaving voter if no remaining voter is healthy.
    pub(crate) fn next_leader(&self, after: MemberId) -> Option<(&'a Name, &'a Member)> {
        let fit = |it: &&Leaving<'a>| self.is_reliable(it.member);
        let mut leaving = self.leaving.iter().filter(fit).filter(|it| it.member.id != after);
        self.helper(after).or_else(|| leaving.find_map(|it| Some((it.key?, it.member))))
    }

    /// Returns true for a serving voter that is not known to be corrupt.
    pub(crate) fn is_reliable(&self, member: &Member) -> bool {
        !member.is_learner && member.is_healthy() && !self.cluster.is_corrupt(member)
    }

    /// Returns the keys whose voter is not serving.
    pub(crate) fn unhealthy(&self) -> Vec<Name> {
        let is_degraded = |it: &Member| !it.is_learner && !it.is_healthy();
        let degraded = self.member_views.iter().filter(|it| it.member.is_some_and(is_degraded));
        degraded.map(|it| it.name.clone()).collect()
    }
}

/// Returns the key that a member had before it was removed from the spec or its host was changed.
fn former_key<'a>(observed: &'a Observed, member: &Member) -> Option<&'a Name> {
    let host_of_member = others(observed).find(|(_, former)| {
        has_data_of(former.host.seen(), member.id) || member.peer_urls.contains(&former.peer_url)
    });
    match host_of_member {
        Some((key, _)) => Some(key),
        // If the key now points to another host, the old member still has the key as its name.
        None => observed.former.keys().find(|key| key.as_str() == member.name),
    }
}

/// Removes the first matching member from `free`, and returns it.
fn take<'a>(free: &mut Vec<&'a Member>, is_it: impl Fn(&Member) -> bool) -> Option<&'a Member> {
    let at = free.iter().position(|it| is_it(it))?;
    Some(free.remove(at))
}

fn has_data_of(facts: Option<&Facts>, id: MemberId) -> bool {
    facts.and_then(|it| it.data).is_some_and(|it| it.member == id)
}

/// Returns the former hosts that are not the machine of a desired member.
pub(crate) fn others(observed: &Observed) -> impl Iterator<Item = (&Name, &Former)> {
    let wanted: BTreeSet<&MachineId> =
        observed.hosts.values().filter_map(Host::seen).map(|it| &it.machine).collect();
    let is_other = move |host: &Host| host.seen().is_none_or(|it| !wanted.contains(&it.machine));
    observed.former.iter().filter(move |(_, it)| is_other(&it.host))
}
