//! The steps that change an etcd cluster. The documentation of [`super`] lists the guarantees of each step.

pub(super) mod predict;

use std::fmt;

use super::desired::version::Version;
use super::desired::{ClusterName, Name, PeerUrl};
use super::observed::MemberId;
use crate::Kind;
use crate::name::List;

/// One operation on a cluster. `host` and `hosts` are keys of `members`, `member` is an etcd member id, and `label` is a display name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write a record that marks the creation as unfinished, with the same token on all hosts.
    TakeOwnership { hosts: Vec<Name> },
    /// Remove the leftovers of a creation that never reached a quorum.
    CleanUp { hosts: Vec<Name> },
    /// Issue or renew keys and certificates.
    IssueCertificates { hosts: Vec<Name> },
    /// Install the binaries of a version next to those already installed.
    InstallRelease { hosts: Vec<Name>, version: Version },
    /// Write the configuration files and the unit, without starting etcd.
    Prepare { hosts: Vec<Name>, version: Version },
    /// Start the first members together.
    Bootstrap { hosts: Vec<Name> },
    /// Record that the cluster has reached a quorum.
    RecordFormed { hosts: Vec<Name> },
    /// Start members that already have data.
    Start { hosts: Vec<Name> },
    /// Restore the ownership of the data files to the user that etcd runs as.
    CorrectOwner { hosts: Vec<Name> },
    /// Restart a member that does not serve.
    Restart { host: Name },
    /// Apply the desired settings and binary to a member, and restart it.
    Reconfigure { host: Name, version: Version },
    /// Add a non-voting member.
    AddLearner { host: Name, peer_url: PeerUrl },
    /// Start a member that was added and has no data yet.
    StartLearner { host: Name },
    /// Promote a learner to a voting member.
    Promote { host: Name, member: MemberId },
    /// Remove a learner that is not needed or cannot be used.
    DropLearner { label: String, member: MemberId, host: Option<Name>, has_started: bool },
    /// Remove a learner that fails to serve from the data it has received, and move that data aside so that it can join again.
    ResetLearner { host: Name, member: MemberId },
    /// Restart an API server, so that it no longer depends on the member `label` alone. `id` is the resource ID of its control plane.
    RestartApiServer { id: String, control_plane: String, node: String, label: String },
    /// Transfer leadership to another member.
    MoveLeader { from: String, to: Name, member: MemberId },
    /// Remove a voting member permanently.
    RemoveMember { label: String, member: MemberId, host: Option<Name>, reason: RemovalReason },
    /// Move aside data that no longer belongs to any member.
    MoveAside { host: Name },
    /// Stop a removed member, move its data aside, and wipe its copy of the CA.
    Decommission { host: Name },
    /// Stop a removed member, and delete its data and its copy of the CA.
    Purge { host: Name },
    /// Announce a member's new peer URL to the cluster.
    UpdatePeerUrl { host: Name, member: MemberId, peer_url: PeerUrl },
    /// Take a snapshot of each of these members, verify it, and store it on the member's host.
    Snapshot { hosts: Vec<Name>, cluster: ClusterName },
    /// Force a Raft snapshot, so that members no longer replay log entries from 3.5, which 3.7 cannot read.
    ForceRaftSnapshot { hosts: Vec<Name>, version: Version },
    /// Lower the version of the cluster to this minor version, so that the members convert their data for it.
    EnableDowngrade { minor: u16 },
    /// Cancel the downgrade that this member reports.
    CancelDowngrade { member: MemberId },
    /// Restore files that an administrator has edited.
    Rewrite { hosts: Vec<Name> },
    /// Clear a CORRUPT alarm, once the members have the same data.
    Disarm { member: MemberId },
    /// Delete the copies of the database that failed defragmentations have left.
    RemoveCopies { hosts: Vec<Name> },
    /// Discard the history of all keys before this revision.
    Compact { revision: u64 },
    /// Release a member's unused database space.
    Defragment { label: String, member: MemberId, host: Option<Name> },
    /// Clear the alarm that makes the cluster refuse writes.
    AcceptWrites,
    /// Install or update the defragmentation service, or remove it if `is_enabled` is false.
    Schedule { hosts: Vec<Name>, is_enabled: bool },
    /// Store the applied spec in the hosts' records.
    Record { hosts: Vec<Name> },
    /// Destroy the cluster on these hosts.
    Destroy { hosts: Vec<Name>, is_purged: bool },
}

/// The reason why a voting member is removed. It is only displayed, and does not affect how the step is performed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// The member's key was removed from `members`.
    NotConfigured,
    /// The member's key now refers to a different host.
    HostChanged,
    /// The member's host no longer has its data.
    DataMissing,
    /// A majority of the voters has other data than the member.
    Corrupt,
    /// The member exits at every start because its data is damaged.
    Damaged,
}

impl fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotConfigured => "it is no longer in `members`",
            Self::HostChanged => "its `host` changed",
            Self::DataMissing => "its data is missing",
            Self::Corrupt => "its data differs from the other members' data (CORRUPT)",
            Self::Damaged => "its data is damaged",
        })
    }
}

/// Returns the directory on each host for the cluster's state other than etcd's own data.
pub fn state_directory(cluster: &ClusterName) -> String {
    format!("/var/lib/ha/etcd-{cluster}")
}

/// Returns the directory in which a host stores the snapshots of its member.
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
            | Self::EnableDowngrade { .. }
            | Self::CancelDowngrade { .. }
            | Self::Rewrite { .. }
            | Self::CorrectOwner { .. }
            | Self::Disarm { .. }
            | Self::RemoveCopies { .. }
            | Self::Compact { .. }
            | Self::AcceptWrites
            | Self::Schedule { .. }
            | Self::Record { .. } => Kind::Prepare,
            Self::Bootstrap { .. }
            | Self::AddLearner { .. }
            | Self::StartLearner { .. }
            // The learner never voted, and holds no data that the other members lack.
            | Self::ResetLearner { .. }
            | Self::Promote { .. } => Kind::Join,
            Self::Start { .. }
            | Self::Restart { .. }
            | Self::Reconfigure { .. }
            | Self::RestartApiServer { .. }
            | Self::Defragment { .. }
            | Self::UpdatePeerUrl { .. } => Kind::Restart,
            Self::RemoveMember { .. } | Self::DropLearner { has_started: true, .. } => Kind::Remove,
            Self::MoveAside { .. } | Self::Decommission { .. } | Self::Purge { .. } | Self::Destroy { .. } => {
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
            | Self::Snapshot { hosts, .. }
            | Self::ForceRaftSnapshot { hosts, .. }
            | Self::Rewrite { hosts }
            | Self::CorrectOwner { hosts }
            | Self::RemoveCopies { hosts }
            | Self::Schedule { hosts, .. }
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
            | Self::Purge { host }
            | Self::UpdatePeerUrl { host, .. }
            | Self::MoveLeader { to: host, .. } => vec![host.as_str()],
            Self::DropLearner { host, .. }
            | Self::Defragment { host, .. }
            | Self::RemoveMember { host, .. } => host.iter().map(Name::as_str).collect(),
            Self::RestartApiServer { node, .. } => vec![node.as_str()],
            Self::EnableDowngrade { .. }
            | Self::CancelDowngrade { .. }
            | Self::Disarm { .. }
            | Self::Compact { .. }
            | Self::AcceptWrites => Vec::new(),
        }
    }

    fn is_bookkeeping(&self) -> bool {
        matches!(self, Self::TakeOwnership { .. } | Self::RecordFormed { .. } | Self::Record { .. })
    }
}

impl fmt::Display for Step {
    #[expect(clippy::too_many_lines, reason = "one text for each step")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeOwnership { hosts } => write!(f, "take ownership of {}", List(hosts)),
            Self::CleanUp { hosts } => {
                write!(f, "remove the leftovers of an unfinished create from {}", List(hosts))
            }
            Self::IssueCertificates { hosts } => {
                write!(f, "issue certificates for {}", List(hosts))
            }
            Self::InstallRelease { hosts, version } => {
                write!(f, "install etcd {version} on {}", List(hosts))
            }
            Self::Prepare { hosts, version } => {
                write!(f, "write the unit and configuration of etcd {version} on {}", List(hosts))
            }
            Self::Bootstrap { hosts } => write!(f, "start the initial members {}", List(hosts)),
            Self::RecordFormed { hosts } => {
                write!(f, "record on {} that the cluster has reached its first quorum", List(hosts))
            }
            Self::Start { hosts } => write!(f, "start etcd on {}", List(hosts)),
            Self::CorrectOwner { hosts } => {
                write!(f, "restore the etcd user as owner of the data files on {}", List(hosts))
            }
            Self::Restart { host } => {
                write!(f, "restart etcd on {host}: it is not serving requests")
            }
            Self::Reconfigure { host, version } => write!(
                f,
                "restart etcd on {host} with version {version}: its version or settings differ from the configuration"
            ),
            Self::AddLearner { host, peer_url } => {
                write!(f, "add {host} as a learner at {peer_url}")
            }
            Self::StartLearner { host } => write!(f, "start the learner {host}"),
            Self::Promote { host, .. } => write!(f, "promote learner {host} to voting member"),
            Self::DropLearner { label, .. } => {
                write!(f, "remove the learner {label}: it is not needed or cannot finish joining")
            }
            Self::ResetLearner { host, .. } => write!(
                f,
                "remove the learner {host} and rename its data to `*.aside-*`: it is still unhealthy after a restart"
            ),
            Self::RestartApiServer { control_plane, node, label, .. } => write!(
                f,
                "restart the API server of {control_plane} on {node}: {label} is the last etcd member that it uses"
            ),
            Self::MoveLeader { from, to, .. } => {
                write!(f, "transfer leadership from {from} to {to}")
            }
            Self::RemoveMember { label, reason, .. } => {
                write!(f, "remove {label} from the cluster: {reason}")
            }
            Self::MoveAside { host } => write!(
                f,
                "stop etcd on {host} and rename its data to `*.aside-*`: it is left over from a removed member"
            ),
            Self::Decommission { host } => write!(
                f,
                "stop etcd on {host} permanently and rename its data to `*.aside-*`: that machine is no longer a member"
            ),
            Self::Purge { host } => write!(
                f,
                "stop etcd on {host} permanently and delete its data: that machine is no longer a member, and `on_destroy` is \"purge\""
            ),
            Self::UpdatePeerUrl { host, peer_url, .. } => {
                write!(f, "change the peer URL of {host} to {peer_url}")
            }
            Self::Snapshot { hosts, cluster } => {
                write!(f, "save a verified snapshot on {} in {}", List(hosts), snapshots(cluster))
            }
            Self::ForceRaftSnapshot { hosts, version } => write!(
                f,
                "force a Raft snapshot on {}: etcd {version} cannot read log entries that 3.5 wrote",
                List(hosts)
            ),
            Self::EnableDowngrade { minor } => {
                write!(f, "start etcd's downgrade to 3.{minor}: the members convert their data")
            }
            Self::CancelDowngrade { .. } => f.write_str("cancel etcd's unfinished downgrade"),
            Self::Rewrite { hosts } => {
                write!(f, "rewrite etcd's unit and configuration on {} (no restart)", List(hosts))
            }
            Self::Disarm { .. } => {
                f.write_str("clear the CORRUPT alarm: the members have the same data")
            }
            Self::RemoveCopies { hosts } => {
                write!(f, "delete the `db.tmp.*` of failed defragmentations on {}", List(hosts))
            }
            Self::Schedule { hosts, is_enabled } => {
                let verb = if *is_enabled { "set up" } else { "remove" };
                write!(f, "{verb} the defragmentation service on {}", List(hosts))
            }
            Self::Compact { .. } => f.write_str("compact the history of all keys"),
            Self::Defragment { label, .. } => {
                write!(f, "defragment {label} to free space, which pauses that member")
            }
            Self::AcceptWrites => {
                f.write_str("clear the NOSPACE alarm, so that etcd accepts writes again")
            }
            Self::Record { hosts } => {
                write!(f, "record the applied configuration on {}", List(hosts))
            }
            Self::Destroy { hosts, is_purged } => {
                let fate =
                    if *is_purged { "delete its data" } else { "rename its data to `*.aside-*`" };
                write!(f, "stop etcd on {} permanently and {fate}", List(hosts))
            }
        }
    }
}
