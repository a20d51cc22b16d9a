//! Why the planner does not continue.

use std::collections::BTreeSet;
use std::fmt;

use formats::backup::MissingDisk;

use crate::name::{List, Name};

/// Why the planner does not continue. Each text ends with the way out where there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Before anything is there, a host that does not answer may be one that does not exist.
    #[error("{} must answer before the backup is made: nothing is begun without them", List(.0))]
    StateUnknown(Vec<Name>),
    /// An object of the same kind and name.
    #[error("{name} belongs to {owner}")]
    Foreign {
        /// The host.
        name: Name,
        /// Whose it is.
        owner: String,
    },
    /// What a later provider wrote.
    #[error(
        "the record on {name} has format {format}: use the provider that wrote it, or a later one"
    )]
    Newer {
        /// The host.
        name: Name,
        /// Of its record.
        format: u32,
    },
    /// A file that we did not write.
    #[error("{path} on {name} is not of this provider: move it away")]
    ForeignFile {
        /// The host.
        name: Name,
        /// The file.
        path: String,
    },
    /// Two keys lead to one machine.
    #[error("{other} and {name} are the same machine")]
    SameMachine {
        /// The later one.
        name: Name,
        /// The earlier one.
        other: Name,
    },
    /// No host to ask for data.
    #[error("a snapshot cannot be taken: etcd runs on none of the hosts that answer")]
    NoMember,
    /// Each host that could take one lacks the disk for it.
    #[error(
        "a snapshot cannot be taken on {name}: {disk}. Mount it there, or choose another `directory`"
    )]
    DiskMissing {
        /// The host.
        name: Name,
        /// What is missing.
        disk: MissingDisk,
    },
    /// A destroy cannot clean them.
    #[error(
        "{} cannot be reached, and would continue taking snapshots. Make it reachable, or, if its machine is gone permanently, set {}, apply, and destroy again",
        List(hosts),
        LostHosts(lost_hosts)
    )]
    UnreachableAtDestroy {
        /// Which.
        hosts: Vec<Name>,
        /// What the attribute would have to be.
        lost_hosts: BTreeSet<Name>,
    },
}

/// The attribute as the configuration writes it: `lost_hosts = ["a", "b"]`.
#[derive(Clone, Copy, Debug)]
pub struct LostHosts<'a>(pub &'a BTreeSet<Name>);

impl fmt::Display for LostHosts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(|it| format!("\"{it}\"")).collect();
        write!(f, "`lost_hosts = [{}]`", names.join(", "))
    }
}
