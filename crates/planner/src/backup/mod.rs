//! How a backup comes to the hosts of a cluster, and goes from them: the spec, what was seen, and the one next step.
//!
//! # To those who observe
//! - A host that did not answer completely is unobserved.
//! - `former` has every host that the state names and the spec does not.
//! - `needs_snapshot` is true until this run has taken the snapshot that was asked for.
//!
//! # To those who perform
//! | step | what it must guarantee |
//! |---|---|
//! | `TakeOwnership` | the record (unfinished, with the id) is on disk before anything else is |
//! | `Write` | settings, unit and, where there is none, the agent are whole; nothing reads them yet |
//! | `Take` | the snapshot counts, or nothing is kept |
//! | `UpdateAgent` | the agent that is there is that of this provider, and the service runs it; no other service restarts |
//! | `Start` | enabled, and what runs has read what is there |
//! | `Decommission`, `Destroy` | the service ends first; the record goes last. Snapshots stay, but for those that `Destroy` is asked to delete |

mod next;
mod refusal;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::MissingDisk;

pub use self::next::{leave, next, predict};
pub use self::refusal::{LostHosts, Refusal};
pub use self::steps::Step;
use crate::host::{MachineId, Owner};
use crate::name::{Name, OnDestroy};

/// What was seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The hosts that are specified. None: unobserved.
    pub hosts: BTreeMap<Name, Option<Facts>>,
    /// Those that are not any more.
    pub former: BTreeMap<Name, Option<Facts>>,
    /// Whether there is a state.
    pub is_known: bool,
    /// Whether a snapshot is to be taken, whatever the schedule specifies.
    pub needs_snapshot: bool,
}

/// A host that answered completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Which machine it is.
    pub machine: MachineId,
    /// Whose it is.
    pub owner: Owner,
    /// A file of another party in the place of one of ours.
    pub foreign: Option<String>,
    /// Settings and unit are as specified, and there is an agent.
    pub is_written: bool,
    /// Which agent takes the snapshots.
    pub agent: Agent,
    /// The service runs, and has read them.
    pub runs: bool,
    /// Its member runs.
    pub has_member: bool,
    /// The disk for its snapshots is not mounted.
    pub missing_disk: Option<MissingDisk>,
}

/// The binary that the service runs. Its digest identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agent {
    /// That of this provider, or none yet.
    Current,
    /// That of another version of the provider.
    Outdated,
}

/// The spec when a backup ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leave {
    /// What becomes of the snapshots.
    pub on_destroy: OnDestroy,
    /// Hosts whose machines are gone permanently: nothing waits for them.
    pub lost_hosts: BTreeSet<Name>,
}
