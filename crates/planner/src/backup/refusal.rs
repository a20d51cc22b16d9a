//! Refusals of the backup planner.

use std::collections::BTreeSet;
use std::fmt;

use formats::backup::MissingDisk;

use crate::name::{List, Name};

/// A reason why the planner refuses to continue. Each message ends with the remedy, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// These hosts did not answer during creation. Without a state, such a host may not exist at all.
    #[error("{} must answer before the backup is made: nothing is begun without them", List(.0))]
    StateUnknown(Vec<Name>),
    /// Another resource of the same kind and name owns the host.
    #[error("{name} belongs to {owner}")]
    Foreign {
        /// The host.
        name: Name,
        /// Description of the owner.
        owner: String,
    },
    /// A newer provider version wrote the host record.
    #[error(
        "the record on {name} has format {format}: use the provider that wrote it, or a later one"
    )]
    Newer {
        /// The host.
        name: Name,
        /// Format version of the record.
        format: u32,
    },
    /// A file that the provider did not write is in the place of one of the backup's files.
    #[error("{path} on {name} is not of this provider: move it away")]
    ForeignFile {
        /// The host.
        name: Name,
        /// Path of the file.
        path: String,
    },
    /// Two host entries refer to the same machine.
    #[error("{other} and {name} are the same machine")]
    SameMachine {
        /// The host whose name sorts later.
        name: Name,
        /// The host whose name sorts earlier.
        other: Name,
    },
    /// No reachable host has a running member to take a snapshot from.
    #[error("a snapshot cannot be taken: etcd runs on none of the hosts that answer")]
    NoMember,
    /// The snapshot disk is missing on every host that has a running member.
    #[error(
        "a snapshot cannot be taken on {name}: {disk}. Mount it there, or choose another `directory`"
    )]
    DiskMissing {
        /// The host.
        name: Name,
        /// The disk that is not mounted.
        disk: MissingDisk,
    },
    /// A destroy cannot clean up these hosts, because they are unreachable.
    #[error(
        "{} cannot be reached, and would continue taking snapshots. Make it reachable, or, if its machine is gone permanently, set {}, apply, and destroy again",
        List(hosts),
        LostHosts(lost_hosts)
    )]
    UnreachableAtDestroy {
        /// The unreachable hosts.
        hosts: Vec<Name>,
        /// The value of `lost_hosts` that would let the destroy continue.
        lost_hosts: BTreeSet<Name>,
    },
}

/// The attribute `lost_hosts`, displayed in configuration syntax: `lost_hosts = ["a", "b"]`.
#[derive(Clone, Copy, Debug)]
pub struct LostHosts<'a>(pub &'a BTreeSet<Name>);

impl fmt::Display for LostHosts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(|it| format!("\"{it}\"")).collect();
        write!(f, "`lost_hosts = [{}]`", names.join(", "))
    }
}
