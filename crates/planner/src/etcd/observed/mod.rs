//! The observed state of an etcd cluster and its hosts.

pub(super) mod comparison;
pub(super) mod damage;
pub(super) mod evidence;
pub(super) mod health_issues;
pub(super) mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

pub use formats::disk::Disk;
use serde::{Deserialize, Serialize};

use self::comparison::Hashes;
use self::damage::Exit;
use self::evidence::Evidence;
use super::desired::version::Version;
use super::desired::{Name, PeerUrl};
use super::phases::api_servers::ControlPlane;
use super::phases::downgrade::Storage;
use super::steps::Step;
pub use crate::host::{Certificates, MachineId, Owner, Unit};

/// The result of observing all hosts and the cluster once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The host of each desired member, by member key.
    pub hosts: BTreeMap<Name, Host>,
    /// Hosts that the state or the host records name but the spec does not, by former key: keys removed from `members`, and the previous
    /// host of a key whose `host.address` was edited. An entry that turns out to be the machine of a desired member is ignored, because
    /// the member was only renamed or given a new address.
    pub former: BTreeMap<Name, Former>,
    /// The cluster id according to the state or a host record. `None` if the cluster was never formed.
    pub known: Option<ClusterId>,
    /// The voters in the last member list known to the state or a journal, plus any member that may have been promoted since.
    pub last_voters: BTreeSet<MemberId>,
    /// The state reported by etcd itself. `None` if no linearizable member list could be read.
    pub cluster: Option<Cluster>,
    /// Hosts that lack the disk that held their member's data. They count as unreachable.
    pub missing_disks: BTreeMap<Name, Disk>,
    /// The control planes that use the cluster. They are observed only before a step that takes down a serving member.
    pub control_planes: Vec<ControlPlane>,
    /// The results of the comparisons of the members' data so far, including the one in `cluster`.
    pub evidence: Evidence,
    /// The steps already performed in this run.
    pub done: Done,
}

/// Steps performed in this run whose effect an observation cannot show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Done {
    /// A snapshot was taken and verified.
    pub snapshot: bool,
    /// Members were forced to take a Raft snapshot, so they will not replay earlier log entries.
    pub forced_raft_snapshot: bool,
    /// The history of the keys was compacted.
    pub compacted: bool,
    /// Members that were defragmented.
    pub defragmented: BTreeSet<MemberId>,
    /// Members that were started or restarted with their existing data.
    pub started: BTreeSet<Name>,
    /// A member has failed its trial, and the spec has the previous settings again.
    pub has_failed_trial: bool,
}

impl Done {
    /// Records a successful step.
    pub fn note(&mut self, step: &Step) {
        match step {
            Step::Snapshot { .. } => self.snapshot = true,
            Step::ForceRaftSnapshot { .. } => self.forced_raft_snapshot = true,
            Step::Compact { .. } => self.compacted = true,
            Step::Defragment { member, .. } => {
                self.defragmented.insert(*member);
            }
            Step::Start { hosts } => self.started.extend(hosts.iter().cloned()),
            Step::Restart { host } => {
                self.started.insert(host.clone());
            }
            // The new learner starts with fresh data, so earlier start attempts no longer count.
            Step::AddLearner { host, .. } => {
                self.started.remove(host);
            }
            _ => {}
        }
    }
}

/// The location of a member that the spec no longer names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Former {
    /// The peer URL that the member had.
    pub peer_url: PeerUrl,
    /// The host that the member ran on.
    pub host: Host,
}

/// The result of observing one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// The host did not respond. This does not imply that anything on it is gone.
    Unreachable {
        /// The settings that were running when the host was last observed.
        last: Option<Settings>,
    },
    /// The host responded with these facts.
    Seen(Box<Facts>),
}

/// The facts that a host reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The identity of the machine.
    pub machine: MachineId,
    /// The machine's memory in bytes, if known.
    pub memory: Option<u64>,
    /// The owner according to the host's record.
    pub owner: Owner,
    /// The token in the host's record. Each incarnation of a cluster has its own token.
    pub token: Option<Token>,
    /// True if the host's journal records that the cluster once had a quorum.
    pub is_formed: bool,
    /// The cluster ID in the host's journal, which stays there while the data is moved aside or deleted.
    pub cluster: Option<ClusterId>,
    /// The identity of the data in the data directory and the separate WAL directory, if there is any data.
    pub data: Option<Data>,
    /// The state of the etcd service.
    pub unit: Unit,
    /// The initial members in the file that etcd reads at its first start. `None` unless that file has the cluster state `new`.
    pub seeds: Option<BTreeMap<Name, PeerUrl>>,
    /// The versions whose binaries are installed and verified.
    pub installed: BTreeSet<Version>,
    /// The peer address announced to the other members, according to the journal. It is written before the first start, before the
    /// member is added, and before each change of its peer URL is requested.
    pub reported: Option<IpAddr>,
    /// The settings in the files on the host.
    pub on_disk: Option<Settings>,
    /// True if the host no longer has the address in the member's files, so etcd cannot bind to it.
    pub is_address_gone: bool,
    /// The settings that the running process was started with. `None` if no process is running.
    pub running: Option<Settings>,
    /// The state of the member's leaf certificates and of its copy of the CA.
    pub certificates: Certificates,
    /// The last exit of the member, if it exited a moment ago and was not stopped since.
    pub exit: Option<Exit>,
    /// A path in the data directories that does not belong to the user of the member.
    pub misowned: Option<String>,
    /// Available bytes on the fuller of the file systems of the data directory and the WAL directory, if known.
    pub free_space: Option<u64>,
    /// Available bytes on the file system of the data directory, if known.
    pub data_free_space: Option<u64>,
    /// The paths of the copies of the database (`db.tmp.*`) that defragmentations have begun.
    pub database_copies: Vec<String>,
    /// True if the defragmentation service must be installed, updated, started or removed.
    pub is_schedule_outdated: bool,
}

/// An etcd member id. Unlike a member name, it is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId(pub u64);

/// An etcd cluster id, derived from the token and the initial members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

/// A value that distinguishes one incarnation of a cluster from another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub String);

/// The cluster and member that the data on a host belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Data {
    /// The cluster id stored in the data.
    pub cluster: ClusterId,
    /// The member id stored in the data.
    pub member: MemberId,
}

/// Binary and settings of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The etcd version.
    pub version: Version,
    /// The address that the member binds to.
    pub address: IpAddr,
    /// True if the arguments, environment and unit match those rendered from the spec for this version, key and address.
    pub is_current: bool,
}

/// The state of a cluster, obtained by a linearizable read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster id.
    pub id: ClusterId,
    /// Voters and learners.
    pub members: Vec<Member>,
    /// The active alarms, each with the affected member.
    pub alarms: BTreeSet<(MemberId, Alarm)>,
    /// True if enough healthy voters have been connected to each other for 5 s. Until then, etcd rejects membership changes
    /// (`HealthInterval` in `server.go`).
    pub is_settled: bool,
    /// The result of comparing the data of the voters that serve.
    pub hashes: Hashes,
}

/// An alarm that a cluster raises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    /// The quota is used up.
    NoSpace,
    /// The data of a member differs from that of the others.
    Corrupt,
}

/// An entry of the member list, with the status that the member reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The id, which never changes.
    pub id: MemberId,
    /// The name, which is empty until the member has started for the first time.
    pub name: String,
    /// The URLs at which the other members reach this member.
    pub peer_urls: Vec<PeerUrl>,
    /// True if the member cannot vote yet.
    pub is_learner: bool,
    /// The member's status, queried through its own host or another. `None` if the member is not serving.
    pub status: Option<Status>,
}

/// The status that a serving member reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// True if the member is the leader.
    pub is_leader: bool,
    /// The running etcd version.
    pub version: Version,
    /// The member's position in the Raft log.
    pub raft_index: u64,
    /// The revision of the key-value store.
    pub revision: u64,
    /// The size of the database in bytes.
    pub db_size: u64,
    /// The bytes of the database that are not free pages. They include history until the member has finished compacting it.
    pub db_size_in_use: u64,
    /// The format of the data, and the downgrade that is in progress.
    pub storage: Storage,
}

impl MemberId {
    /// The ID that no member has. It marks data that cannot be used as a member.
    pub const NOBODY: Self = Self(0);
}

impl Host {
    /// Returns the host's facts, or `None` if it was unreachable.
    pub fn seen(&self) -> Option<&Facts> {
        match self {
            Self::Seen(facts) => Some(facts),
            Self::Unreachable { .. } => None,
        }
    }
}

impl Settings {
    /// Returns these settings with the binary's actual version, if known. A different version also clears `is_current`.
    #[must_use]
    pub fn with_actual(self, version: Option<Version>) -> Self {
        match version {
            Some(version) if version != self.version => Self { version, is_current: false, ..self },
            _ => self,
        }
    }

    /// Returns true if these settings match the spec and have this version.
    pub fn is_spec(self, version: Version) -> bool {
        self.is_current && self.version == version
    }
}

impl Facts {
    /// Returns the facts of a machine with nothing installed.
    pub fn new(machine: MachineId) -> Self {
        Self {
            machine,
            memory: None,
            owner: Owner::Unowned,
            token: None,
            is_formed: false,
            cluster: None,
            data: None,
            unit: Unit::Absent,
            seeds: None,
            installed: BTreeSet::new(),
            reported: None,
            on_disk: None,
            is_address_gone: false,
            running: None,
            certificates: Certificates::Missing,
            exit: None,
            misowned: None,
            free_space: None,
            data_free_space: None,
            database_copies: Vec::new(),
            is_schedule_outdated: false,
        }
    }

    /// Returns true if the host has data that names its member.
    pub fn has_member_data(&self) -> bool {
        self.data.is_some_and(|it| it.member != MemberId::NOBODY)
    }

    /// Returns true if this resource has claimed the host and may change it.
    pub fn is_ours(&self) -> bool {
        self.owner.is_us()
    }
}

impl Member {
    /// Returns true if the member is serving.
    pub fn is_healthy(&self) -> bool {
        self.status.is_some()
    }

    /// Returns true if the member is the leader.
    pub fn is_leader(&self) -> bool {
        self.status.is_some_and(|it| it.is_leader)
    }

    /// Returns the member's name for display, or its id if it has no name yet.
    pub fn label(&self) -> String {
        if self.name.is_empty() { format!("member {}", self.id) } else { self.name.clone() }
    }
}

/// Returns the size of a majority. `voters` must include the unhealthy voters.
pub fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl Cluster {
    /// Returns the number of voters, healthy or not.
    pub fn voters(&self) -> usize {
        self.members.iter().filter(|it| !it.is_learner).count()
    }

    /// Returns the number of healthy voters.
    pub fn healthy(&self) -> usize {
        self.members.iter().filter(|it| !it.is_learner && it.is_healthy()).count()
    }

    /// Returns true if the cluster keeps its quorum while `member` is down.
    pub fn tolerates_loss_of(&self, member: &Member) -> bool {
        let is_counted = !member.is_learner && member.is_healthy();
        quorum(self.voters()) <= self.healthy() - usize::from(is_counted)
    }

    /// Returns true if the cluster keeps its quorum after `member` is removed.
    pub fn tolerates_removal_of(&self, member: &Member) -> bool {
        let is_counted = !member.is_learner && member.is_healthy();
        let voters = self.voters() - usize::from(!member.is_learner);
        voters != 0 && quorum(voters) <= self.healthy() - usize::from(is_counted)
    }

    /// Returns true if the learner has reached 90% of the leader's Raft index, which etcd requires for promotion.
    pub fn is_in_sync(&self, learner: &Member) -> bool {
        let leader = self.members.iter().filter_map(|it| it.status).find(|it| it.is_leader);
        match (learner.status, leader) {
            (Some(learner), Some(leader)) => {
                u128::from(leader.raft_index) * 9 <= u128::from(learner.raft_index) * 10
            }
            _ => false,
        }
    }

    /// Returns true if any member has raised this alarm.
    pub fn has_alarm(&self, alarm: Alarm) -> bool {
        self.alarms.iter().any(|(_, it)| *it == alarm)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}
