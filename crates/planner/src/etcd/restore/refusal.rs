//! Why a restore does not continue, and which attribute can change that.

use crate::etcd;
use crate::etcd::{Name, Version};
use crate::name::List;

/// What a refusal is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// What one of the planner of the cluster is about.
    Cluster(etcd::Subject),
    /// An attribute of `restore`. None: `restore` as a whole.
    Restore(Option<&'static str>),
}

/// Why the planner does not continue. Each text ends with the way out where there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Hosts are not as they must be.
    #[error(transparent)]
    Cluster(#[from] etcd::Refusal),
    /// There is no need.
    #[error(
        "the cluster has a quorum, and what was written since the snapshot would be lost: leave `restore` out, or set discard_current_data if that is meant"
    )]
    HasQuorum,
    /// An old member might continue.
    #[error(
        "{} cannot be reached to be stopped: make it reachable, or add it to `lost_hosts` if its machine is gone permanently",
        List(.0)
    )]
    UnreachableMembers(Vec<Name>),
    /// All members get the same data.
    #[error("{} cannot be reached, and every member is restored: make it reachable, or remove it from `members`", List(.0))]
    Unreachable(Vec<Name>),
    /// A client might write what it still remembers.
    #[error(
        "API servers of {} use the cluster, and cannot be reached to be stopped: stop them, and set clients_stopped",
        .0.join(", ")
    )]
    Clients(Vec<String>),
    /// A snapshot of something else.
    #[error(
        "{name} is of another cluster ({cluster}, {resource}): name a snapshot of this one, or set `restore.cluster_resource` to {resource:?} to restore it here"
    )]
    OtherCluster {
        /// The snapshot.
        name: String,
        /// Its cluster.
        cluster: String,
        /// The id of that.
        resource: String,
    },
    /// A snapshot of another minor version.
    #[error(
        "{name} is of etcd {}, and {wanted} is configured: set `version` to a patch of that minor, and upgrade after the restore",
        version.map_or_else(|| "an unknown version".to_owned(), |it| it.to_string())
    )]
    OtherMinor {
        /// The snapshot.
        name: String,
        /// What its member ran.
        version: Option<Version>,
        /// The spec.
        wanted: Version,
    },
    /// There is no member to take a snapshot of.
    #[error("no host that answers holds data of the cluster: restore a snapshot")]
    NoSurvivor,
}

impl Refusal {
    /// What it is about.
    pub fn subject(&self) -> Subject {
        match self {
            Self::Cluster(refusal) => Subject::Cluster(refusal.subject()),
            Self::UnreachableMembers(_) => Subject::Cluster(etcd::Subject::LostHosts),
            Self::Unreachable(_) => Subject::Cluster(etcd::Subject::Members),
            Self::HasQuorum => Subject::Restore(Some("discard_current_data")),
            Self::Clients(_) => Subject::Restore(Some("clients_stopped")),
            Self::OtherCluster { .. } => Subject::Restore(None),
            Self::OtherMinor { .. } => Subject::Cluster(etcd::Subject::Version),
            Self::NoSurvivor => Subject::Restore(Some("from")),
        }
    }
}
