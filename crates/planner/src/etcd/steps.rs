//! One thing to do with an etcd cluster. What each must guarantee is in the documentation of [`super`].

use std::fmt;

use super::desired::{ClusterName, Name, PeerUrl};
use super::observed::MemberId;
use super::version::Version;
use crate::Kind;
use crate::name::List;

/// One thing to do. `host` and `hosts` are keys, `member` is an id of the list, a label is for people.
#[expect(missing_docs, reason = "a field means the same in every step")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the record of an unfinished creation, with one token for all.
    TakeOwnership { hosts: Vec<Name> },
    /// Clean what an unfinished creation left that never had a quorum.
    CleanUp { hosts: Vec<Name> },
    /// Make and renew keys and certificates.
    IssueCertificates { hosts: Vec<Name> },
    /// Put the binaries of a version next to those that are there.
    InstallRelease { hosts: Vec<Name>, version: Version },
    /// Write files and unit, and start nothing.
    Prepare { hosts: Vec<Name>, version: Version },
    /// Start the first members together.
    Bootstrap { hosts: Vec<Name> },
    /// Note that a quorum was seen.
    RecordFormed { hosts: Vec<Name> },
    /// Start members whose data is there.
    Start { hosts: Vec<Name> },
    /// Give the files of members back to the user that they run as.
    CorrectOwner { hosts: Vec<Name> },
    /// Restart a member that does not serve.
    Restart { host: Name },
    /// Give a member its settings and binary, and restart it.
    Reconfigure { host: Name, version: Version },
    /// Add a member without a vote.
    AddLearner { host: Name, peer_url: PeerUrl },
    /// Start a member that was added and has no data yet.
    StartLearner { host: Name },
    /// Give a learner its vote.
    Promote { host: Name, member: MemberId },
    /// Drop a learner that is of no use.
    DropLearner { label: String, member: MemberId, host: Option<Name>, has_started: bool },
    /// Drop a learner that does not serve with what it has read so far, and put that aside, so that it can begin again.
    ResetLearner { host: Name, member: MemberId },
    /// Let another member lead.
    MoveLeader { from: String, to: Name, member: MemberId },
    /// Take the vote of a member, permanently.
    RemoveMember { label: String, member: MemberId, host: Option<Name> },
    /// Put data aside that belongs to no member any more.
    MoveAside { host: Name },
    /// Stop what was a member, put its data aside, and wipe its copy of the CA.
    Decommission { host: Name },
    /// Announce to others where a member will be.
    UpdatePeerUrl { host: Name, member: MemberId, peer_url: PeerUrl },
    /// Keep a snapshot on the host of the member, once it is verified.
    Snapshot { from: Name, cluster: ClusterName },
    /// Let members put the log of 3.5 behind them, which 3.7 could not read.
    ForceRaftSnapshot { hosts: Vec<Name>, version: Version },
    /// Write files that an administrator has edited.
    Rewrite { hosts: Vec<Name> },
    /// Clear the alarm of a corrupt member that is not there any more.
    Disarm { member: MemberId },
    /// Drop all but the last value of each key, as of this revision.
    Compact { revision: u64 },
    /// Let a member give back the space that it does not need any more.
    Defragment { label: String, member: MemberId, host: Option<Name> },
    /// Clear the alarm that makes the cluster refuse writes.
    AcceptWrites,
    /// Write what was applied into the records.
    Record { hosts: Vec<Name> },
    /// End the cluster on these hosts.
    Destroy { hosts: Vec<Name>, is_purged: bool },
}

/// What is kept of a cluster on its hosts next to its data.
pub fn state_directory(cluster: &ClusterName) -> String {
    format!("/var/lib/ha/etcd-{cluster}")
}

/// Where snapshots are kept, on the host of the member that they are of.
pub fn snapshots(cluster: &ClusterName) -> String {
    format!("{}/snapshots", state_directory(cluster))
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        match self {
            Self::TakeOwnership { .. }
            | Self::CleanUp { .. }
            | Self::IssueCertificates { .. }
            | Self::InstallRelease { .. }
            | Self::Prepare { .. }
            | Self::RecordFormed { .. }
            | Self::MoveLeader { .. }
            | Self::DropLearner { has_started: false, .. }
            | Self::Snapshot { .. }
            | Self::ForceRaftSnapshot { .. }
            | Self::Rewrite { .. }
            | Self::CorrectOwner { .. }
            | Self::Disarm { .. }
            | Self::Compact { .. }
            | Self::AcceptWrites
            | Self::Record { .. } => Kind::Prepare,
            Self::Bootstrap { .. }
            | Self::AddLearner { .. }
            | Self::StartLearner { .. }
            // It never had a vote, and nothing that only it holds.
            | Self::ResetLearner { .. }
            | Self::Promote { .. } => Kind::Join,
            Self::Start { .. }
            | Self::Restart { .. }
            | Self::Reconfigure { .. }
            | Self::Defragment { .. }
            | Self::UpdatePeerUrl { .. } => Kind::Restart,
            Self::RemoveMember { .. } | Self::DropLearner { has_started: true, .. } => Kind::Remove,
            Self::MoveAside { .. } | Self::Decommission { .. } | Self::Destroy { .. } => {
                Kind::MoveAside
            }
        }
    }

    fn hosts(&self) -> Vec<&str> {
        match self {
            Self::TakeOwnership { hosts }
            | Self::CleanUp { hosts }
            | Self::IssueCertificates { hosts }
            | Self::InstallRelease { hosts, .. }
            | Self::Prepare { hosts, .. }
            | Self::Bootstrap { hosts }
            | Self::RecordFormed { hosts }
            | Self::Start { hosts }
            | Self::ForceRaftSnapshot { hosts, .. }
            | Self::Rewrite { hosts }
            | Self::CorrectOwner { hosts }
            | Self::Record { hosts }
            | Self::Destroy { hosts, .. } => hosts.iter().map(Name::as_str).collect(),
            Self::Restart { host }
            | Self::Reconfigure { host, .. }
            | Self::AddLearner { host, .. }
            | Self::StartLearner { host }
            | Self::ResetLearner { host, .. }
            | Self::Promote { host, .. }
            | Self::MoveAside { host }
            | Self::Decommission { host }
            | Self::UpdatePeerUrl { host, .. }
            | Self::MoveLeader { to: host, .. }
            | Self::Snapshot { from: host, .. } => vec![host.as_str()],
            Self::DropLearner { host, .. }
            | Self::Defragment { host, .. }
            | Self::RemoveMember { host, .. } => host.iter().map(Name::as_str).collect(),
            Self::Disarm { .. } | Self::Compact { .. } | Self::AcceptWrites => Vec::new(),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeOwnership { hosts } => write!(f, "take ownership of {}", List(hosts)),
            Self::CleanUp { hosts } => {
                write!(f, "clean what an unfinished creation left on {}", List(hosts))
            }
            Self::IssueCertificates { hosts } => {
                write!(f, "make or renew the certificates of {}", List(hosts))
            }
            Self::InstallRelease { hosts, version } => {
                write!(f, "install etcd {version} on {}", List(hosts))
            }
            Self::Prepare { hosts, version } => {
                write!(f, "prepare {} for etcd {version}", List(hosts))
            }
            Self::Bootstrap { hosts } => write!(f, "start the first members {}", List(hosts)),
            Self::RecordFormed { hosts } => {
                write!(f, "note on {} that the cluster was formed", List(hosts))
            }
            Self::Start { hosts } => write!(f, "start etcd on {}", List(hosts)),
            Self::CorrectOwner { hosts } => {
                write!(f, "give the data files on {} back to the user etcd", List(hosts))
            }
            Self::Restart { host } => write!(f, "restart etcd on {host}, where it does not serve"),
            Self::Reconfigure { host, version } => {
                write!(f, "restart etcd on {host} with {version} and its new settings")
            }
            Self::AddLearner { host, peer_url } => {
                write!(f, "add {host} as a learner at {peer_url}")
            }
            Self::StartLearner { host } => write!(f, "start the learner {host}"),
            Self::Promote { host, .. } => write!(f, "promote learner {host} to voting member"),
            Self::DropLearner { label, .. } => write!(f, "remove the learner {label}"),
            Self::ResetLearner { host, .. } => {
                write!(
                    f,
                    "remove the learner {host}, which does not serve, and rename its data to `*.aside-*`"
                )
            }
            Self::MoveLeader { from, to, .. } => {
                write!(f, "transfer leadership from {from} to {to}")
            }
            Self::RemoveMember { label, .. } => write!(f, "remove {label} from the cluster"),
            Self::MoveAside { host } => {
                write!(
                    f,
                    "stop what is left on {host} of a former member and rename its data to `*.aside-*`"
                )
            }
            Self::Decommission { host } => {
                write!(f, "stop etcd on {host} permanently and rename its data to `*.aside-*`")
            }
            Self::UpdatePeerUrl { host, peer_url, .. } => {
                write!(f, "change the peer URL of {host} to {peer_url}")
            }
            Self::Snapshot { from, cluster } => {
                write!(
                    f,
                    "keep a verified snapshot of {from} on its host, in {}",
                    snapshots(cluster)
                )
            }
            Self::ForceRaftSnapshot { hosts, version } => write!(
                f,
                "write a Raft snapshot on {}, for etcd {version} cannot read the log of 3.5",
                List(hosts)
            ),
            Self::Rewrite { hosts } => write!(f, "rewrite the files of etcd on {}", List(hosts)),
            Self::Disarm { member } => write!(f, "clear the alarm of the former member {member}"),
            Self::Compact { .. } => f.write_str("compact the history of all keys"),
            Self::Defragment { label, .. } => {
                write!(f, "defragment {label}, which does not answer meanwhile")
            }
            Self::AcceptWrites => {
                f.write_str("disarm the alarm NOSPACE, so that writes are accepted")
            }
            Self::Record { hosts } => write!(f, "record on {} what was applied", List(hosts)),
            Self::Destroy { hosts, is_purged: false } => {
                write!(
                    f,
                    "stop etcd on {} permanently and rename its data to `*.aside-*`",
                    List(hosts)
                )
            }
            Self::Destroy { hosts, is_purged: true } => {
                write!(f, "stop etcd on {} permanently and delete its data", List(hosts))
            }
        }
    }
}
