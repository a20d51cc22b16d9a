//! Planner that installs a backup on the hosts of a cluster and removes it: the observed state and the next step.
//!
//! # Requirements for observations
//! - A host that did not answer completely counts as unobserved.
//! - `former` has every host that is in the state but not in the configuration.
//! - `needs_snapshot` is true until this run has taken the requested snapshot, and `drills.is_requested` until a drill has passed in it.
//! - `drills.failed` is empty while the backup has no drills configured.
//!
//! # Requirements for steps
//! | step | guarantee |
//! |---|---|
//! | `TakeOwnership` | the host record, with the ID and marked as unfinished, is on disk before any other file |
//! | `Write` | the settings, the unit and, if it was missing, the agent are completely written but not read yet; stale metrics are removed |
//! | `Take` | the hosts go one after another; each either stores a verified snapshot or keeps nothing; one failure fails the step |
//! | `Drill` | as `Take`; the step succeeds only if the snapshot was restored, which clears the host's failed drill |
//! | `UpdateAgent` | the agent of this provider version is installed and the service runs it; no other service restarts |
//! | `Start` | the service is enabled, and the running process has read the current files |
//! | `Decommission`, `Destroy` | the service stops first, the record is removed last; snapshots stay unless the step purges; a remaining host has the newest one |

mod phases;
mod refusal;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::DirectoryFault;

pub use self::phases::{leave, next, predict};
pub use self::refusal::{LostHosts, Refusal};
pub use self::steps::Step;
use crate::host::{MachineId, Owner};
use crate::name::{Name, OnDestroy};

/// Observed state of a backup on all its hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The configured hosts. `None` marks an unobserved host.
    pub hosts: BTreeMap<Name, Option<Facts>>,
    /// Hosts that are in the state but no longer in the configuration.
    pub former: BTreeMap<Name, Option<Facts>>,
    /// True if the backup already has a Terraform state.
    pub is_known: bool,
    /// True if a snapshot must be taken now, regardless of the schedule.
    pub needs_snapshot: bool,
    /// The choice between keeping and deleting the snapshots of a former host.
    pub on_destroy: OnDestroy,
    /// The restore drills that are due in this run.
    pub drills: Drills,
}

/// Restore drills that a run must perform, regardless of their schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drills {
    /// True if one drill must run on any host, because drills were just turned on.
    pub is_requested: bool,
    /// Configured hosts whose last drill failed.
    pub failed: BTreeSet<Name>,
}

/// Observed state of a host that answered completely.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Facts {
    /// Identity of the machine.
    pub machine: MachineId,
    /// Owner of the backup on this host, according to the host record.
    pub owner: Owner,
    /// Path of a third-party file that is in the place of one of the backup's files.
    pub foreign: Option<String>,
    /// True if the settings and the unit are as configured, and an agent is installed.
    pub is_written: bool,
    /// Version of the agent that takes the snapshots.
    pub agent: Agent,
    /// True if the service is running with the current settings and unit.
    pub runs: bool,
    /// True if the etcd member on this host is running.
    pub has_member: bool,
    /// True if the host keeps its own copy of each snapshot, because it shares neither a store nor a directory with the others.
    pub keeps_own_snapshots: bool,
    /// The reason why the snapshot directory cannot be used, if there is one.
    pub directory_fault: Option<DirectoryFault>,
}

impl Facts {
    /// Returns true if the host's member is running and its snapshot directory can be used.
    pub fn can_take_snapshot(&self) -> bool {
        self.has_member && self.directory_fault.is_none()
    }
}

/// Version of the agent binary that the service runs, identified by its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agent {
    /// The agent of this provider version, or no agent yet.
    Current,
    /// The agent of another provider version.
    Outdated,
}

/// Settings for destroying a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leave {
    /// The choice between keeping and deleting the snapshots.
    pub on_destroy: OnDestroy,
    /// Hosts whose machines are gone permanently. The destroy does not wait for them.
    pub lost_hosts: BTreeSet<Name>,
}
