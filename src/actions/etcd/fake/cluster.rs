//! A cluster as its quorum knows it. Nothing recovers automatically but the leadership, and nothing is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sha256::Sha256;
use tokio::time::Instant;
use tonic::Status;

use planner::etcd::{Name, PeerUrl, quorum};

/// How many entries a member holds back before it writes down its state. It is informed of so many by one observation of the provider.
const WRITES_AFTER: u64 = 1_000;

/// etcd changes no membership until its voters have been connected for so long.
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    pub(super) members: BTreeMap<u64, SimulatedMember>,
    pub(super) leader: Option<u64>,
    /// Member and kind.
    pub(super) alarms: BTreeSet<(u64, i32)>,
    /// Members that have had data.
    pub(super) started: BTreeSet<u64>,
    pub(super) has_quorum: bool,
    /// The minor that all have agreed on.
    pub(super) minor: u16,
    /// How often a member was added.
    pub(super) additions: u64,
    /// Entries that changed nothing.
    pub(super) entries: u64,
    /// Members with nothing in their logs that 3.7 cannot read.
    pub(super) is_readable: BTreeSet<u64>,
    /// The last values of all keys, in bytes.
    pub(super) live: u64,
    pub(super) is_compacted: bool,
    /// What members hold on their disks, in bytes, where that is more.
    pub(super) sizes: BTreeMap<u64, u64>,
}

#[derive(Clone, Debug)]
pub(super) struct SimulatedMember {
    /// Empty until it was started.
    pub(super) name: String,
    pub(super) peer_url: String,
    pub(super) is_learner: bool,
}

impl SimulatedMember {
    /// Of one of the first members.
    pub(super) fn first(name: &Name, peer_url: &PeerUrl) -> Self {
        let (name, peer_url) = (name.to_string(), peer_url.to_string());
        Self { name, peer_url, is_learner: false }
    }
}

/// Since when each member takes part, by its id.
pub(super) type Present = BTreeMap<u64, Instant>;

impl Cluster {
    pub(super) fn voters(&self) -> impl Iterator<Item = u64> {
        self.members.iter().filter(|(_, it)| !it.is_learner).map(|(id, _)| *id)
    }

    pub(super) fn is_voter(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|it| !it.is_learner)
    }

    pub(super) fn has_majority(&self, present: &Present) -> bool {
        let voters = self.voters().count();
        quorum(voters) <= self.voters().filter(|it| present.contains_key(it)).count()
    }

    /// A member leads while a quorum is there: the member that did, otherwise the one that is first by its URL.
    pub(super) fn keep_up(&mut self, present: &Present) {
        self.has_quorum = self.has_majority(present);
        let is_fit = |id: &u64| self.is_voter(*id) && present.contains_key(id);
        let first = self.voters().filter(&is_fit).min_by_key(|it| &self.members[it].peer_url);
        self.leader = if self.has_quorum { self.leader.filter(is_fit).or(first) } else { None };
    }

    /// `mayAddMember` of etcd; asked of the member `own`.
    pub(super) fn add(
        &mut self,
        url: String,
        own: u64,
        present: &Present,
        now: Instant,
    ) -> Result<(), Status> {
        if self.voters().any(|it| !is_connected(own, it, present, now)) {
            return Err(unhealthy());
        }
        if self.members.values().any(|it| it.peer_url == url) {
            return Err(Status::failed_precondition("etcdserver: Peer URLs already exists"));
        }
        if self.members.values().any(|it| it.is_learner) {
            return Err(Status::failed_precondition("etcdserver: too many learner members"));
        }
        self.additions += 1;
        // In etcd it follows from the URL and the time.
        let digest = Sha256::digest(format!("{url} {}", self.additions));
        let id = digest.iter().fold(0, |id, byte| id << 8 | u64::from(*byte));
        self.members
            .insert(id, SimulatedMember { name: String::new(), peer_url: url, is_learner: true });
        Ok(())
    }

    pub(super) fn promote(&mut self, id: u64, present: &Present) -> Result<(), Status> {
        let simulated = self.members.get_mut(&id).ok_or_else(not_found)?;
        if !simulated.is_learner {
            return Err(Status::failed_precondition("etcdserver: can only promote a learner"));
        }
        if !present.contains_key(&id) {
            return Err(Status::failed_precondition(
                "etcdserver: can only promote a learner member which is in sync with leader",
            ));
        }
        simulated.is_learner = false;
        Ok(())
    }

    /// `mayRemoveMember` of etcd; asked of the member `own`.
    pub(super) fn remove(
        &mut self,
        id: u64,
        own: u64,
        present: &Present,
        now: Instant,
    ) -> Result<SimulatedMember, Status> {
        let simulated = self.members.get(&id).ok_or_else(not_found)?;
        let is_active = id == own || present.contains_key(&id);
        if !simulated.is_learner && is_active {
            let counts = |it: &u64| *it == own || is_connected(own, *it, present, now);
            let active = self.voters().filter(counts).count();
            let voters = self.voters().count();
            if active < 2 + voters.saturating_sub(2) / 2 {
                return Err(unhealthy());
            }
        }
        self.alarms.retain(|(member, _)| *member != id);
        self.members.remove(&id).ok_or_else(not_found)
    }

    pub(super) fn update(&mut self, id: u64, url: String) -> Result<(), Status> {
        if self.members.iter().any(|(other, it)| *other != id && it.peer_url == url) {
            return Err(Status::failed_precondition("etcdserver: Peer URLs already exists"));
        }
        self.members.get_mut(&id).ok_or_else(not_found)?.peer_url = url;
        Ok(())
    }

    /// How often each member has written down its state, up to so many entries.
    pub(super) fn written(entries: u64) -> u64 {
        entries / WRITES_AFTER
    }

    pub(super) fn move_leader(
        &mut self,
        own: u64,
        target: u64,
        present: &Present,
    ) -> Result<(), Status> {
        if self.leader != Some(own) {
            return Err(Status::failed_precondition("etcdserver: not leader"));
        }
        if !self.is_voter(target) || !present.contains_key(&target) {
            return Err(Status::failed_precondition("etcdserver: bad leader transferee"));
        }
        self.leader = Some(target);
        Ok(())
    }
}

/// Whether `other` has been connected to `own` for long enough.
fn is_connected(own: u64, other: u64, present: &Present, now: Instant) -> bool {
    let since = |id: u64| present.get(&id).copied();
    since(own).zip(since(other)).is_some_and(|(a, b)| a.max(b) + HEALTH_INTERVAL <= now)
}

fn unhealthy() -> Status {
    Status::unavailable("etcdserver: unhealthy cluster")
}

fn not_found() -> Status {
    Status::not_found("etcdserver: member not found")
}
