//! The restore planner: a pure function that returns the next step towards replacing a cluster's data with a snapshot.
//!
//! [`next`] runs before the cluster planner while the configuration requests a restore that the hosts have not completed. All checks
//! come first. The slow work then happens next to the current data, while the cluster keeps running. Finally all members stop, switch to
//! the restored data and start. Once the first host has switched, the restore cannot be undone, and every host already has everything
//! that it needs to finish.
//!
//! A host that reboots during the switch does not start etcd: the stopped units stay disabled until they start with the restored data.
//! The restored cluster has a new token, and therefore a new cluster id, so it rejects any old member that comes back.
//!
//! # Requirements for observations
//! - A host that answered only in part counts as unobserved.
//! - A data directory counts as prepared or switched only if its marker file, which is written last, matches the restore in that host's
//!   journal.
//!
//! # Requirements for performing steps
//! | step | required guarantee |
//! |---|---|
//! | `PrepareHost` | The same as in the cluster planner. |
//! | `Find` | Reads the whole snapshot and verifies its digests, its pages and its manifest, if it has one. Stops all members first if [`must_stop_survivors`] is true, or if no survivor answers. |
//! | `Begin` | Copies another host's restore into the journals, or records the snapshot with a new token. Drops any earlier one. |
//! | `CopySnapshot` | Puts the file with the expected digest on each host, and records that in the journal. |
//! | `Prepare` | Writes the directories, the unit and the restored data, owned by etcd's user and synced. Writes the marker last. |
//! | `StopClients` | Stops all known API servers. |
//! | `Stop` | Stops and disables the unit, so that a reboot does not start it. |
//! | `Switch` | Moves the current data aside, and moves the prepared data into its place. |
//! | `Start` | Records the new member in the journal first, then enables and starts the unit. |
//! | `StartClients` | Starts the API servers that `StopClients` stopped. |
//! | `Finish` | Records the generation in the journal, and removes the temporary files of the restore. |

mod phases;
mod refusal;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::UnixSeconds;

pub use self::phases::woken_quorum::must_stop_survivors;
pub use self::phases::{next, refuse_origin, unfinished_generation};
pub use self::refusal::{Refusal, Subject};
pub use self::steps::Step;
pub use self::steps::predict::predict;
use super::desired::version::Version;
use super::desired::{ClusterName, Name};
use super::observed::{ClusterId, Token};

/// The minimum increase of the revision. It exceeds the number of writes that even busy clients can have seen since the snapshot.
pub const BUMP: u64 = 1_000_000_000;

/// The maximum generation. Each generation raises the revision, which must fit into 63 bits.
pub const MAX_GENERATION: u64 = 1_000_000;

/// A restore as the user configured it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The generation, which is higher than that of every earlier restore.
    pub generation: u64,
    /// A description of the snapshot's source. It is stored on the hosts, and a different text means a different snapshot.
    pub source: String,
    /// True if the snapshot is taken from a surviving member.
    pub is_from_survivor: bool,
    /// The surviving member whose data is kept. `None` selects the most recent data.
    pub member: Option<Name>,
    /// True if the current data may be discarded although the cluster has a quorum.
    pub discards: bool,
    /// True if the user confirms that unknown or unreachable API servers are stopped.
    pub clients_stopped: bool,
    /// The Terraform id of the cluster whose snapshots are accepted, along with those that it has inherited. None: the cluster is being
    /// created or is a clone, and accepts snapshots by their cluster's name.
    pub resource: Option<String>,
    /// The name of the cluster of which this one becomes a clone.
    pub clone_of: Option<String>,
    /// The names of the control planes whose data the user agrees to replace.
    pub control_planes: BTreeSet<String>,
}

impl Wanted {
    /// Returns the name of the cluster whose snapshots are restored into the cluster `own`.
    pub fn original<'a>(&'a self, own: &'a str) -> &'a str {
        self.clone_of.as_deref().unwrap_or(own)
    }
}

/// The observed state of a cluster and of its restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The state of the hosts and members.
    pub etcd: super::Observed,
    /// The progress of each desired host that answered.
    pub progress: BTreeMap<Name, Progress>,
    /// The snapshot, once this run has verified it.
    pub found: Option<Found>,
    /// The members that have reported their position in the Raft log, with or without a quorum.
    pub heard: BTreeSet<Name>,
    /// The control planes that use the cluster.
    pub clients: Clients,
}

/// The progress of a restore on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Progress {
    /// The generation of the last completed restore, or 0 if there was none.
    pub generation: u64,
    /// The restore that is in progress.
    pub begun: Option<Begun>,
    /// True if the snapshot file is on the host.
    pub has_file: bool,
    /// True if a data directory has been built from the snapshot.
    pub is_prepared: bool,
    /// True if that directory has replaced the previous data.
    pub is_switched: bool,
    /// The restore was begun for other peer URLs than the desired ones. Restored data contains its member list, so it is of no use.
    pub is_for_other_members: bool,
}

/// The parameters of a restore in progress, which are the same on all hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Begun {
    /// The generation of the restore.
    pub generation: u64,
    /// The snapshot's source, as in [`Wanted::source`].
    pub source: String,
    /// The token of the restored cluster.
    pub token: Token,
    /// The SHA-256 digest of the snapshot, in hexadecimal.
    pub digest: String,
    /// The size of the snapshot in bytes.
    pub size: u64,
    /// The amount that is added to the snapshot's revision.
    pub bump: u64,
    /// The id of the restored cluster.
    pub cluster: ClusterId,
}

/// A verified snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The SHA-256 digest of the snapshot, in hexadecimal.
    pub digest: String,
    /// The size in bytes.
    pub size: u64,
    /// The latest revision in the snapshot.
    pub revision: u64,
    /// The origin according to the manifest. `None` if the snapshot has no manifest.
    pub origin: Option<Origin>,
    /// The facts from the file itself. `None` if the snapshot has a manifest, or was just taken from a member of this cluster.
    pub foreign: Option<Foreign>,
}

/// The facts about a snapshot without a manifest, such as one that `etcdctl` took. Its cluster is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// The minor version of the etcd cluster that wrote the database: the 6 of 3.6. `None` if the database records none.
    pub minor: Option<u16>,
    /// A description of the Secrets of each key that no control plane has. Empty if the user has accepted such Secrets.
    pub unreadable: Vec<String>,
}

/// The origin of a snapshot, according to its manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The name of the snapshot.
    pub name: String,
    /// The name of the cluster that the snapshot was taken from.
    pub cluster: String,
    /// The Terraform id of that cluster.
    pub resource: String,
    /// The time at which the snapshot was taken.
    pub taken: UnixSeconds,
    /// The etcd version that wrote the snapshot.
    pub version: Option<Version>,
}

/// The control planes that use the cluster according to the hosts' records, grouped by the state of their API servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clients {
    /// The names of all of them, except for those that the user has given up.
    pub all: BTreeSet<String>,
    /// Control planes whose API servers could not be checked.
    pub unknown: BTreeSet<String>,
    /// Control planes whose API servers are running.
    pub up: BTreeSet<String>,
    /// Control planes whose API servers were stopped for this restore.
    pub stopped: BTreeSet<String>,
}

/// Returns the amount to add to the snapshot's `revision` so that no revision is reused. `highest` is the highest known revision.
pub fn bump(generation: u64, revision: u64, highest: u64) -> u64 {
    let beyond = highest.saturating_sub(revision).saturating_add(BUMP);
    beyond.max(BUMP.saturating_mul(generation))
}

/// Returns the contents of the marker file that ties a data directory to this restore.
pub fn mark(begun: &Begun) -> String {
    format!("{} {}\n", begun.token.0, begun.digest)
}

/// Returns the path at which each host keeps the verified snapshot during a restore.
pub fn verified_snapshot_path(cluster: &ClusterName) -> String {
    format!("{}/restore.db", super::state_directory(cluster))
}
