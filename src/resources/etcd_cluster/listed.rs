//! Who is in the cluster, where that is not who the state has: what an apply that was stopped has left, for plans to report.

use std::collections::BTreeMap;

use planner::etcd::{
    Cluster, Data, Facts, HealthIssue, Host, Member, MemberId, Observed, PeerUrl, Status, Unit,
    Version,
};
use serde::{Deserialize, Serialize};

use crate::actions::etcd::HostObservation;
use crate::actions::{former_key, is_former};

/// All members, by their ids. Empty: one voter for each member of the state, and no other member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Listed(BTreeMap<u64, Entry>);

/// A member as the cluster lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// Empty until it has started for the first time.
    name: String,
    peer_urls: Vec<String>,
    is_learner: bool,
    /// The host that holds its data, by its key in the fleet.
    held_by: Option<String>,
}

impl Entry {
    fn is_of(&self, key: &str) -> bool {
        self.held_by.as_deref().unwrap_or(&self.name) == key
    }

    /// Whether its host is one that a run has begun with and the state does not name.
    fn is_begun(&self) -> bool {
        self.held_by.as_deref().is_some_and(is_former)
    }

    fn label(&self, id: u64) -> String {
        if self.name.is_empty() { format!("member {}", MemberId(id)) } else { self.name.clone() }
    }
}

impl Listed {
    /// What was seen of a cluster whose state has these keys.
    pub(super) fn found(
        cluster: &Cluster,
        observations: &BTreeMap<String, HostObservation>,
        keys: &[&str],
    ) -> Self {
        let entry = |it: &Member| {
            let mut holders =
                observations.iter().filter(|(_, observation)| observation.holds(it.id));
            let entry = Entry {
                name: it.name.clone(),
                peer_urls: it.peer_urls.iter().map(ToString::to_string).collect(),
                is_learner: it.is_learner,
                held_by: holders.next().map(|(key, _)| key.clone()),
            };
            (it.id.0, entry)
        };
        let all = Self(cluster.members.iter().map(entry).collect());
        // A host that did not answer holds what it held.
        let is_as_known = all.0.len() == keys.len() && keys.iter().all(|key| all.has_vote(key));
        if is_as_known { Self::default() } else { all }
    }

    /// Whether a member of the state has a vote, as far as is known.
    pub(super) fn has_vote(&self, key: &str) -> bool {
        self.0.is_empty() || self.0.values().any(|it| !it.is_learner && it.is_of(key))
    }

    /// What an apply would repair, in sentences.
    pub(super) fn drift(&self, keys: &[&str]) -> Vec<String> {
        let is_stray = |it: &Entry| !it.is_begun() && !keys.iter().any(|key| it.is_of(key));
        let strays = self.0.iter().filter(|(_, it)| it.is_learner && is_stray(it));
        let strays = strays.map(|(id, it)| {
            let (label, urls) = (it.label(*id), it.peer_urls.join(", "));
            format!("{label}: an apply that was stopped has left this learner at {urls}")
        });
        let lacking = keys.iter().filter(|key| !self.has_vote(key)).map(|key| {
            if self.0.values().any(|it| it.is_of(key)) {
                format!("{key}: it is a learner still, and has no vote")
            } else {
                format!("{key}: it is not a member of the cluster")
            }
        });
        lacking.chain(strays).collect()
    }

    /// Voters that neither the state nor a run that was stopped accounts for.
    pub(super) fn conflicts(&self, keys: &[&str]) -> Vec<HealthIssue> {
        let is_known = |it: &Entry| it.is_begun() || keys.iter().any(|key| it.is_of(key));
        let conflicts = self.0.iter().filter(|(_, it)| !it.is_learner && !is_known(it));
        conflicts.map(|(id, it)| HealthIssue::UnmanagedVoter(it.label(*id))).collect()
    }

    /// Puts them in the place of the members that follow from the state.
    pub(super) fn put_into(&self, observed: &mut Observed, version: Version) {
        let Some(cluster) = observed.cluster.as_mut().filter(|_| !self.0.is_empty()) else {
            return;
        };
        // Who leads is not known: the first one, most likely.
        let voters = self.0.iter().filter(|(_, it)| !it.is_learner);
        let first = voters.clone().min_by_key(|(_, it)| it.name.clone()).map(|(id, _)| *id);
        let member = |(id, it): (&u64, &Entry)| {
            let is_leader = first == Some(*id);
            let status = Status { is_leader, version, raft_index: 1, revision: 1, db_size: 1 };
            Member {
                id: MemberId(*id),
                name: it.name.clone(),
                peer_urls: it.peer_urls.iter().map(|it| PeerUrl::listed(it)).collect(),
                is_learner: it.is_learner,
                status: (!it.name.is_empty()).then_some(status),
            }
        };
        cluster.members = self.0.iter().map(member).collect();
        observed.last_voters = voters.map(|(id, _)| MemberId(*id)).collect();
        let cluster = cluster.id;
        let data = |key: &str| {
            let held = self.0.iter().find(|(_, it)| it.is_of(key));
            held.map(|(id, _)| Data { cluster, member: MemberId(*id) })
        };
        for (name, host) in &mut observed.hosts {
            let Host::Seen(facts) = host else { continue };
            // One that is wanted again continues from where it was.
            let is_again = !observed.former.contains_key(name);
            let begun = || data(&former_key(name)).filter(|_| is_again);
            hold(facts, data(name.as_str()).or_else(begun));
        }
        for (name, former) in &mut observed.former {
            let Host::Seen(facts) = &mut former.host else { continue };
            hold(facts, data(&former_key(name)).or_else(|| data(name.as_str())));
        }
    }
}

/// What is on a host: the data of a member, or of one that was removed and belongs to no member any more.
fn hold(facts: &mut Facts, data: Option<Data>) {
    match (data, &mut facts.data) {
        (Some(data), held) => *held = Some(data),
        (None, Some(held)) => {
            held.member = MemberId(0);
            (facts.unit, facts.running) = (Unit::Stopped, None);
        }
        (None, None) => {}
    }
}
