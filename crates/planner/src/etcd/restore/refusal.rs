//! The reasons why a restore is refused, and the attribute that each concerns.

use crate::etcd;
use crate::etcd::{Name, Version};
use crate::name::List;

/// The attribute that a refusal concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// An attribute of the cluster outside `restore`, or the cluster as a whole.
    Cluster(etcd::Subject),
    /// An attribute of `restore`, or `None` for `restore` as a whole.
    Restore(Option<&'static str>),
}

/// A reason why the restore planner refuses to continue. Each message ends with the remedy, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A check that is shared with the cluster planner failed.
    #[error(transparent)]
    Cluster(#[from] etcd::Refusal),
    /// The cluster has a quorum, and the user has not agreed to discard its data.
    #[error(
        "the cluster has a quorum, and a restore would lose all writes since the snapshot: remove `restore`, or set `restore.discard_current_data = true` to accept the loss"
    )]
    HasQuorum,
    /// These former members are unreachable, and could keep running with the old data.
    #[error(
        "the restore must stop etcd on {}, but cannot connect: restore the connection, or add each host that is permanently gone to `lost_hosts`",
        List(.0)
    )]
    UnreachableMembers(Vec<Name>),
    /// These desired members are unreachable, so they cannot receive the restored data.
    #[error("{} cannot be reached, and every member must receive the restored data: restore the connection, or remove each unreachable host from `members`", List(.0))]
    Unreachable(Vec<Name>),
    /// The API servers of these control planes cannot be stopped, and could write cached data to the restored cluster.
    #[error(
        "the API servers of {} use the cluster, but the provider cannot reach them to stop them: stop them yourself, and set `restore.clients_stopped = true`",
        .0.join(", ")
    )]
    Clients(Vec<String>),
    /// These control planes share the cluster, and the user has not named all of them.
    #[error(
        "the control planes {} share this etcd cluster, and a restore replaces the data of all of them. To accept that, set `restore.control_planes = {:?}`. If one of them is gone for good, add it to `lost_control_planes` instead",
        .0.join(", "), .0
    )]
    Shared(Vec<String>),
    /// The snapshot belongs to an unrelated cluster.
    #[error(
        "the snapshot {name} belongs to another cluster (name {cluster}, id {resource}): choose a snapshot of this cluster. To make this cluster a copy of the other one, set `restore.clone_of` to {cluster:?}. If the other one is lost and this one takes its place, set `restore.cluster_resource` to {resource:?}"
    )]
    OtherCluster {
        /// The name of the snapshot.
        name: String,
        /// The name of the cluster that the snapshot was taken from.
        cluster: String,
        /// The Terraform id of that cluster.
        resource: String,
    },
    /// The snapshot was written by a different minor version of etcd.
    #[error(
        "the snapshot {name} was taken with {}, but `version` is {wanted}: set `version` to a release of the snapshot's minor version, and upgrade after the restore",
        version.map_or_else(|| "an unknown version of etcd".to_owned(), |it| format!("etcd {it}"))
    )]
    OtherMinor {
        /// The name of the snapshot.
        name: String,
        /// The etcd version that wrote the snapshot.
        version: Option<Version>,
        /// The configured version.
        wanted: Version,
    },
    /// A snapshot without a manifest was written by a newer minor version of etcd.
    #[error(
        "the snapshot was taken with etcd 3.{minor}, and `version` {wanted} cannot read the data of a newer minor version: {}",
        version_advice(*minor)
    )]
    NewerMinor {
        /// The minor version that wrote the snapshot.
        minor: u16,
        /// The configured version.
        wanted: Version,
    },
    /// A snapshot without a manifest is more than one minor version older than the configured etcd.
    #[error(
        "the snapshot was taken with etcd 3.{minor}, and `version` {wanted} is more than one minor version newer: {}",
        version_advice(*minor)
    )]
    OlderMinor {
        /// The minor version that wrote the snapshot.
        minor: u16,
        /// The configured version.
        wanted: Version,
    },
    /// A snapshot without a manifest has Secrets whose keys no control plane of the cluster has.
    #[error(
        "the snapshot has encrypted Secrets ({}), and no control plane that uses this cluster has their key. If its control plane had `recovery_recipients`, set `recovery_identity` of the provider to the private key of one of them. Otherwise decrypt the Secrets in the original cluster and take a new snapshot. If `recover_from` of `ha_control_plane` brings the key, or the Secrets may stay unreadable, set `restore.allow_unreadable_secrets = true`",
        .0.join(", ")
    )]
    UnreadableSecrets(Vec<String>),
    /// No surviving member has data from which to take a snapshot.
    #[error("no reachable host has data of the cluster: restore from a snapshot instead")]
    NoSurvivor,
    /// The member whose data should be kept has no data.
    #[error(
        "{0} has no data of the cluster: set `restore.member` to a key of `members` whose host has data"
    )]
    EmptyMember(Name),
    /// `members` changed after an unfinished restore of this generation had replaced data.
    #[error(
        "an unfinished restore has already replaced the data for other `members`: set `members` back and apply to finish it. To restore again onto the new members instead, stop etcd on the machines that you took out of `members`, and raise `restore.generation` to {}",
        .0 + 1
    )]
    OtherMembers(u64),
}

/// Returns the next action for a snapshot of etcd 3.`minor`.
fn version_advice(minor: u16) -> String {
    let lowest = |minor| Version::new(minor, 0).lowest();
    match lowest(minor).or_else(|| lowest(minor.saturating_add(1))) {
        Some(it) => format!("set `version` to {it} or a later release of 3.{}", it.minor),
        None if minor < 4 => {
            "upgrade the cluster that it came from to etcd 3.4 or later, and take a new snapshot"
                .to_owned()
        }
        None => format!("this provider does not support etcd 3.{minor}, so upgrade the provider"),
    }
}

impl Refusal {
    /// Returns the title of the error, which names the problem.
    pub fn title(&self) -> &'static str {
        match self {
            Self::Cluster(refusal) => refusal.title(),
            Self::HasQuorum => "The restore would discard the data of a working etcd cluster",
            Self::UnreachableMembers(_) => "Former etcd members cannot be stopped for the restore",
            Self::Unreachable(_) => "Hosts to restore are unreachable",
            Self::Clients(_) => "API servers cannot be stopped for the restore",
            Self::Shared(_) => "The restore would replace the data of several control planes",
            Self::OtherCluster { .. } => "The snapshot belongs to another etcd cluster",
            Self::OtherMinor { .. } | Self::NewerMinor { .. } | Self::OlderMinor { .. } => {
                "The snapshot does not match the etcd version"
            }
            Self::UnreadableSecrets(_) => {
                "No control plane can decrypt the Secrets in the snapshot"
            }
            Self::NoSurvivor | Self::EmptyMember(_) => "No surviving etcd member to restore from",
            Self::OtherMembers(_) => "`members` changed during a restore",
        }
    }

    /// Returns the attribute that the refusal concerns.
    pub fn subject(&self) -> Subject {
        match self {
            Self::Cluster(refusal) => Subject::Cluster(refusal.subject()),
            Self::UnreachableMembers(_) => Subject::Cluster(etcd::Subject::LostHosts),
            Self::Unreachable(_) => Subject::Cluster(etcd::Subject::Members),
            Self::HasQuorum => Subject::Restore(Some("discard_current_data")),
            Self::Clients(_) => Subject::Restore(Some("clients_stopped")),
            Self::Shared(_) => Subject::Restore(Some("control_planes")),
            Self::OtherCluster { .. } => Subject::Restore(None),
            Self::OtherMinor { .. } | Self::NewerMinor { .. } | Self::OlderMinor { .. } => {
                Subject::Cluster(etcd::Subject::Version)
            }
            Self::UnreadableSecrets(_) => Subject::Restore(Some("allow_unreadable_secrets")),
            Self::OtherMembers(_) => Subject::Restore(Some("generation")),
            Self::EmptyMember(_) => Subject::Restore(Some("member")),
            Self::NoSurvivor => Subject::Restore(Some("from")),
        }
    }
}
