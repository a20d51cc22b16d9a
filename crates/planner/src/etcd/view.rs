//! Which member of the list belongs to which key, and which host holds its data.

use std::collections::BTreeSet;

use super::desired::{Desired, Name, PeerUrl, Placement};
use super::observed::{Cluster, Facts, Former, Host, MachineId, Member, MemberId, Observed};
use super::steps::Step;

/// A spec, an observation, and how they belong together.
pub(super) struct View<'a> {
    pub(super) desired: &'a Desired,
    pub(super) observed: &'a Observed,
    pub(super) cluster: &'a Cluster,
    /// One for each key, in order.
    pub(super) member_views: Vec<MemberView<'a>>,
    /// Members that belong to no key.
    pub(super) leaving: Vec<Leaving<'a>>,
}

/// A key, with what there is of its member.
pub(super) struct MemberView<'a> {
    pub(super) name: &'a Name,
    pub(super) placement: Placement,
    /// None: it did not answer.
    pub(super) facts: Option<&'a Facts>,
    pub(super) member: Option<&'a Member>,
    /// Whether the data of that member was seen on its host.
    pub(super) holds: bool,
}

/// A member that belongs to no key.
pub(super) struct Leaving<'a> {
    pub(super) member: &'a Member,
    /// The key that it had, if this resource has made it.
    pub(super) key: Option<&'a Name>,
}

impl<'a> View<'a> {
    /// Data decides before an address, an address before a name: a key may have been renamed, an address given on.
    pub(super) fn new(desired: &'a Desired, observed: &'a Observed, cluster: &'a Cluster) -> Self {
        let mut free: Vec<&Member> = cluster.members.iter().collect();
        let mut member_views: Vec<MemberView> = desired
            .members
            .iter()
            .map(|(name, placement)| {
                let facts = observed.hosts.get(name).and_then(Host::seen);
                let member = take(&mut free, |it| holds(facts, it.id));
                MemberView { name, placement: *placement, facts, member, holds: member.is_some() }
            })
            .collect();
        for member_view in member_views.iter_mut().filter(|it| it.member.is_none()) {
            let url = desired.peer_url(member_view.placement);
            member_view.member = take(&mut free, |it| it.peer_urls.contains(&url));
        }
        for member_view in member_views.iter_mut().filter(|it| it.member.is_none()) {
            member_view.member = take(&mut free, |it| it.name == member_view.name.as_str());
        }
        let view = Self { desired, observed, cluster, member_views, leaving: Vec::new() };
        let former: Vec<_> = view.other_hosts().collect();
        let leaving = free.into_iter().map(|member| {
            let is_it = |it: &&(&'a Name, &'a Former)| {
                holds(it.1.host.seen(), member.id) || member.peer_urls.contains(&it.1.peer_url)
            };
            // A key that has moved on leaves its name behind.
            let namesake = || observed.former.keys().find(|it| it.as_str() == member.name);
            let key = former.iter().find(is_it).map(|(name, _)| *name).or_else(namesake);
            Leaving { member, key }
        });
        let leaving = leaving.collect();
        Self { leaving, ..view }
    }

    /// Former hosts that are not the machine of a wanted member.
    pub(super) fn other_hosts(&self) -> impl Iterator<Item = (&'a Name, &'a Former)> + use<'a> {
        others(self.observed)
    }

    /// Where the member of this key should be reached.
    pub(super) fn url(&self, member_view: &MemberView) -> PeerUrl {
        self.desired.peer_url(member_view.placement)
    }

    /// Whether the list has a member with this id.
    pub(super) fn lists(&self, id: MemberId) -> bool {
        self.cluster.members.iter().any(|it| it.id == id)
    }

    /// Voters whose hosts answer and do not hold their data.
    pub(super) fn absent(&self) -> impl Iterator<Item = (&MemberView<'a>, &'a Member)> {
        let member_views = self.member_views.iter().filter(|it| it.facts.is_some() && !it.holds);
        member_views.filter_map(|it| Some((it, it.member.filter(|it| !it.is_learner)?)))
    }

    /// Another member that still has the address that this one is to get.
    pub(super) fn taken_by(&self, member_view: &MemberView) -> Option<&'a Member> {
        let (url, own) = (self.url(member_view), member_view.member.map(|it| it.id));
        let mut others = self.cluster.members.iter().filter(|it| Some(it.id) != own);
        others.find(|it| it.peer_urls.contains(&url))
    }

    pub(super) fn snapshot(&self, from: &Name) -> Step {
        Step::Snapshot { from: from.clone(), cluster: self.desired.name.clone() }
    }

    /// A healthy voter other than this one that may lead or be asked for a snapshot: a wanted one, the first by name.
    pub(super) fn helper(&self, other_than: MemberId) -> Option<(&'a Name, &'a Member)> {
        let fit = |member_view: &MemberView<'a>| {
            let member = member_view.member?;
            let is_fit = !member.is_learner && member.is_healthy() && member.id != other_than;
            is_fit.then_some((member_view.name, member))
        };
        self.member_views.iter().filter_map(fit).min_by_key(|(_, it)| it.is_leader())
    }

    /// Which voter leads after this one: where no voter that stays is healthy, one that is to leave.
    pub(super) fn next_leader(&self, after: MemberId) -> Option<(&'a Name, &'a Member)> {
        let fit = |it: &&Leaving<'a>| !it.member.is_learner && it.member.is_healthy();
        let mut leaving = self.leaving.iter().filter(fit).filter(|it| it.member.id != after);
        self.helper(after).or_else(|| leaving.find_map(|it| Some((it.key?, it.member))))
    }

    /// Keys whose voter does not serve.
    pub(super) fn unhealthy(&self) -> Vec<Name> {
        let is_degraded = |it: &Member| !it.is_learner && !it.is_healthy();
        let degraded = self.member_views.iter().filter(|it| it.member.is_some_and(is_degraded));
        degraded.map(|it| it.name.clone()).collect()
    }
}

fn take<'a>(free: &mut Vec<&'a Member>, is_it: impl Fn(&Member) -> bool) -> Option<&'a Member> {
    let at = free.iter().position(|it| is_it(it))?;
    Some(free.remove(at))
}

fn holds(facts: Option<&Facts>, id: MemberId) -> bool {
    facts.and_then(|it| it.data).is_some_and(|it| it.member == id)
}

/// Former hosts that are not the machine of a wanted member.
pub(super) fn others(observed: &Observed) -> impl Iterator<Item = (&Name, &Former)> {
    let wanted: BTreeSet<&MachineId> =
        observed.hosts.values().filter_map(Host::seen).map(|it| &it.machine).collect();
    let is_other = move |it: &Host| it.seen().is_none_or(|it| !wanted.contains(&it.machine));
    observed.former.iter().filter(move |(_, it)| is_other(&it.host))
}
