//! One thing to do with a load balancer. What each must guarantee is in the documentation of [`super`].

use std::fmt;

use super::engine::Engine;
use crate::Kind;
use crate::name::{List, Name};

/// One thing to do.
#[expect(missing_docs, reason = "a field means the same in every step")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Find out who else holds the virtual IP, or uses its number.
    Listen { hosts: Vec<Name> },
    /// Find out whether another party holds the virtual IP, too.
    Confirm { hosts: Vec<Name> },
    /// Write the record of an unfinished creation.
    TakeOwnership { hosts: Vec<Name> },
    /// Install the binaries.
    Install { hosts: Vec<Name> },
    /// Write files and services, once the binary itself has found no error in them.
    Write { host: Name },
    /// Start a proxy that does not run.
    Start { host: Name, engine: Engine },
    /// Restart a proxy that does not answer, or has too little room.
    Restart { host: Name, engine: Engine },
    /// Let a proxy read its file, without a connection lost.
    Reload { host: Name, engine: Engine },
    /// End the proxy of the other engine, and start this one.
    Replace { host: Name, engine: Engine },
    /// Remove the files of an engine that was replaced.
    CleanUp { host: Name, engine: Engine },
    /// Take backends in while the proxy runs.
    AddBackends { host: Name, names: Vec<Name> },
    /// Let backends have new connections again.
    ReadyBackends { host: Name, names: Vec<Name> },
    /// Give backends no new connections.
    DrainBackends { host: Name, names: Vec<Name> },
    /// Forget backends that have no connection.
    DropBackends { host: Name, names: Vec<Name> },
    /// Go back to the configuration that worked last.
    Rollback { host: Name },
    /// Keep the configuration that works, to go back to.
    SaveLastGood { host: Name },
    /// Let a node take part in who holds the virtual IP.
    StartKeepalived { host: Name },
    /// Let keepalived read its file.
    ReloadKeepalived { host: Name },
    /// Let a node take no part, so that another one holds the virtual IP.
    StopKeepalived { host: Name },
    /// Remove keepalived, for no virtual IP is specified.
    RemoveKeepalived { host: Name },
    /// Remove everything of the load balancer from a node that leaves.
    Decommission { host: Name },
    /// Write what was applied into the records.
    Record { hosts: Vec<Name> },
    /// End the load balancer on these hosts.
    Destroy { hosts: Vec<Name> },
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        match self {
            Self::Listen { .. }
            | Self::Confirm { .. }
            | Self::TakeOwnership { .. }
            | Self::Install { .. }
            | Self::Write { .. }
            | Self::Reload { .. }
            | Self::AddBackends { .. }
            | Self::ReadyBackends { .. }
            | Self::DrainBackends { .. }
            | Self::DropBackends { .. }
            | Self::SaveLastGood { .. }
            | Self::ReloadKeepalived { .. }
            | Self::CleanUp { .. }
            | Self::Record { .. } => Kind::Prepare,
            Self::Start { .. } | Self::StartKeepalived { .. } => Kind::Join,
            Self::Restart { .. }
            | Self::Replace { .. }
            | Self::Rollback { .. }
            | Self::StopKeepalived { .. } => Kind::Restart,
            Self::RemoveKeepalived { .. } | Self::Decommission { .. } | Self::Destroy { .. } => {
                Kind::Remove
            }
        }
    }

    fn hosts(&self) -> Vec<&str> {
        match self {
            Self::Listen { hosts }
            | Self::Confirm { hosts }
            | Self::TakeOwnership { hosts }
            | Self::Install { hosts }
            | Self::Record { hosts }
            | Self::Destroy { hosts } => hosts.iter().map(Name::as_str).collect(),
            Self::Write { host }
            | Self::Start { host, .. }
            | Self::Restart { host, .. }
            | Self::Reload { host, .. }
            | Self::Replace { host, .. }
            | Self::CleanUp { host, .. }
            | Self::AddBackends { host, .. }
            | Self::ReadyBackends { host, .. }
            | Self::DrainBackends { host, .. }
            | Self::DropBackends { host, .. }
            | Self::Rollback { host }
            | Self::SaveLastGood { host }
            | Self::StartKeepalived { host }
            | Self::ReloadKeepalived { host }
            | Self::StopKeepalived { host }
            | Self::RemoveKeepalived { host }
            | Self::Decommission { host } => vec![host.as_str()],
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listen { hosts } => write!(
                f,
                "listen on {} whether others hold the virtual IP or its router id",
                List(hosts)
            ),
            Self::Confirm { hosts } => {
                write!(f, "ask from {} whether others hold the virtual IP, too", List(hosts))
            }
            Self::TakeOwnership { hosts } => write!(f, "take ownership of {}", List(hosts)),
            Self::Install { hosts } => write!(f, "install the binaries on {}", List(hosts)),
            Self::Write { host } => write!(f, "check and write the files of {host}"),
            Self::Start { host, engine } => write!(f, "start {engine} on {host}"),
            Self::Restart { host, engine } => write!(f, "restart {engine} on {host}"),
            Self::Reload { host, engine } => write!(f, "reload {engine} on {host}"),
            Self::Replace { host, engine } => {
                write!(f, "replace {} with {engine} on {host}", engine.other())
            }
            Self::CleanUp { host, engine } => write!(f, "remove the files of {engine} from {host}"),
            Self::AddBackends { host, names } => {
                write!(f, "add {} to the backends on {host}", List(names))
            }
            Self::ReadyBackends { host, names } => {
                write!(f, "stop draining {} on {host}", List(names))
            }
            Self::DrainBackends { host, names } => {
                write!(f, "drain {} on {host}", List(names))
            }
            Self::DropBackends { host, names } => {
                write!(f, "remove {} from the backends on {host}", List(names))
            }
            Self::Rollback { host } => {
                write!(f, "roll back {host} to the configuration that worked last")
            }
            Self::SaveLastGood { host } => {
                write!(f, "keep the configuration of {host} as one that works")
            }
            Self::StartKeepalived { host } => write!(f, "start keepalived on {host}"),
            Self::ReloadKeepalived { host } => {
                write!(f, "reload keepalived on {host}")
            }
            Self::StopKeepalived { host } => {
                write!(f, "stop keepalived on {host}, so that another node holds the virtual IP")
            }
            Self::RemoveKeepalived { host } => write!(f, "remove keepalived from {host}"),
            Self::Decommission { host } => write!(f, "remove the load balancer from {host}"),
            Self::Record { hosts } => write!(f, "record on {} what was applied", List(hosts)),
            Self::Destroy { hosts } => write!(f, "remove the load balancer from {}", List(hosts)),
        }
    }
}
