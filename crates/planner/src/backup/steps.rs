//! Steps of the backup planner. The documentation of [`super`] lists what each step must guarantee.

use std::fmt;

use crate::Kind;
use crate::name::{List, Name};

/// A step of the backup planner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the host record, marked as an unfinished creation.
    TakeOwnership(Vec<Name>),
    /// Write the settings and the unit, and install the agent if there is none.
    Write(Vec<Name>),
    /// Take a snapshot now on each of these hosts.
    Take(Vec<Name>),
    /// Take a snapshot now, and restore it into a temporary etcd on the same host.
    Drill {
        /// The host.
        host: Name,
        /// True if the last drill on this host failed.
        has_failed: bool,
    },
    /// Replace the agent with that of this provider version, and restart the service that runs it.
    UpdateAgent(Name),
    /// Start or restart the service with the files that are on the host.
    Start(Vec<Name>),
    /// Remove the backup from hosts that are no longer configured.
    Decommission {
        /// The former hosts.
        hosts: Vec<Name>,
        /// True if the snapshots that these hosts have kept for themselves are deleted too.
        purges: bool,
    },
    /// Write the applied configuration to the host records.
    Record(Vec<Name>),
    /// Remove the backup from its hosts.
    Destroy {
        /// The hosts to clean up.
        hosts: Vec<Name>,
        /// True if the snapshots are deleted too.
        purges: bool,
    },
}

impl Step {
    fn host_names(&self) -> &[Name] {
        match self {
            Self::TakeOwnership(hosts)
            | Self::Write(hosts)
            | Self::Take(hosts)
            | Self::Start(hosts)
            | Self::Decommission { hosts, .. }
            | Self::Record(hosts)
            | Self::Destroy { hosts, .. } => hosts,
            Self::Drill { host, .. } | Self::UpdateAgent(host) => std::slice::from_ref(host),
        }
    }
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        match self {
            Self::TakeOwnership(_)
            | Self::Write(_)
            | Self::Take(_)
            | Self::Drill { .. }
            | Self::Record(_) => Kind::Prepare,
            Self::Start(_) => Kind::Join,
            Self::UpdateAgent(_) => Kind::Restart,
            Self::Decommission { .. } | Self::Destroy { .. } => Kind::Remove,
        }
    }

    fn hosts(&self) -> Vec<&str> {
        self.host_names().iter().map(Name::as_str).collect()
    }

    fn is_bookkeeping(&self) -> bool {
        matches!(self, Self::TakeOwnership(_) | Self::Record(_))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = List(self.host_names());
        match self {
            Self::TakeOwnership(_) => write!(f, "write the backup's ownership record on {hosts}"),
            Self::Write(_) => write!(f, "write the backup settings and unit on {hosts}"),
            Self::Take(_) => write!(f, "take a snapshot on {hosts}"),
            Self::Drill { host, has_failed } => {
                let reason = if *has_failed { ": its last drill failed" } else { "" };
                write!(f, "take a snapshot and run a restore drill on {host}{reason}")
            }
            Self::UpdateAgent(host) => {
                write!(f, "update and restart the backup agent on {host}: provider version changed")
            }
            Self::Start(_) => {
                write!(f, "start the backup service on {hosts} with the current settings")
            }
            Self::Decommission { purges: true, .. } => write!(
                f,
                "remove the backup service from {hosts} and delete the snapshots there: no longer in `cluster.hosts`, and `on_destroy` is \"purge\""
            ),
            Self::Decommission { purges: false, .. } => write!(
                f,
                "remove the backup service from {hosts}: no longer in `cluster.hosts`. Snapshots on that disk stay there, out of reach of `snapshots` and `restore`; a remaining host has a newer one"
            ),
            Self::Record(_) => write!(f, "record the applied configuration on {hosts}"),
            Self::Destroy { purges: false, .. } => {
                write!(
                    f,
                    "remove the backup service from {hosts} and keep the snapshots: the backup is being destroyed"
                )
            }
            Self::Destroy { purges: true, .. } => {
                write!(
                    f,
                    "remove the backup service from {hosts} and delete the snapshots: the backup is being destroyed"
                )
            }
        }
    }
}
