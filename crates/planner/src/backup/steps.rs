//! One thing to do. What each must guarantee is in the documentation of [`super`].

use std::fmt;

use crate::Kind;
use crate::name::{List, Name};

/// One thing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the record of an unfinished creation.
    TakeOwnership(Vec<Name>),
    /// Write settings and unit, and the agent where there is none.
    Write(Vec<Name>),
    /// Take a snapshot now.
    Take(Name),
    /// Replace the agent by that of this provider, and restart the service that runs it.
    UpdateAgent(Name),
    /// Let the service run with what is there.
    Start(Vec<Name>),
    /// Remove all but the snapshots from hosts that leave.
    Decommission(Vec<Name>),
    /// Write what was applied into the records.
    Record(Vec<Name>),
    /// End the backup on these hosts.
    Destroy {
        /// Which.
        hosts: Vec<Name>,
        /// And delete the snapshots.
        purges: bool,
    },
}

impl Step {
    fn named(&self) -> &[Name] {
        match self {
            Self::TakeOwnership(hosts)
            | Self::Write(hosts)
            | Self::Start(hosts)
            | Self::Decommission(hosts)
            | Self::Record(hosts)
            | Self::Destroy { hosts, .. } => hosts,
            Self::Take(host) | Self::UpdateAgent(host) => std::slice::from_ref(host),
        }
    }
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        match self {
            Self::TakeOwnership(_) | Self::Write(_) | Self::Take(_) | Self::Record(_) => {
                Kind::Prepare
            }
            Self::Start(_) => Kind::Join,
            Self::UpdateAgent(_) => Kind::Restart,
            Self::Decommission(_) | Self::Destroy { .. } => Kind::Remove,
        }
    }

    fn hosts(&self) -> Vec<&str> {
        self.named().iter().map(Name::as_str).collect()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = List(self.named());
        match self {
            Self::TakeOwnership(_) => write!(f, "take ownership of {hosts}"),
            Self::Write(_) => write!(f, "write the schedule of backups on {hosts}"),
            Self::Take(host) => write!(f, "take a snapshot on {host}"),
            Self::UpdateAgent(host) => {
                write!(f, "update the backup agent on {host}, which is of another provider version")
            }
            Self::Start(_) => write!(f, "start backups on {hosts}"),
            Self::Decommission(_) => write!(f, "stop backups on {hosts}, whose snapshots stay"),
            Self::Record(_) => write!(f, "record on {hosts} what was applied"),
            Self::Destroy { purges: false, .. } => {
                write!(f, "stop backups on {hosts}, and keep the snapshots")
            }
            Self::Destroy { purges: true, .. } => {
                write!(f, "stop backups on {hosts}, and delete the snapshots")
            }
        }
    }
}
