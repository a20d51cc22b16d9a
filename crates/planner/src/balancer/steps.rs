//! The steps that change a load balancer. The documentation of [`super`] lists the guarantees of each step.

use std::fmt;

use super::engine::Engine;
use crate::Kind;
use crate::name::{List, Name};

/// One operation on a load balancer.
#[expect(missing_docs, reason = "a field means the same in every step")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Check that no other machine holds the virtual IP or uses its router id.
    Listen { hosts: Vec<Name> },
    /// Check, after the changes, that no other machine also holds the virtual IP.
    Confirm { hosts: Vec<Name> },
    /// Write a record that marks the creation as unfinished.
    TakeOwnership { hosts: Vec<Name> },
    /// Install the binaries.
    Install { hosts: Vec<Name> },
    /// Validate the configuration with the program's own check, then write the files and units.
    Write { host: Name },
    /// Start a stopped proxy.
    Start { host: Name, engine: Engine },
    /// Restart a proxy that does not respond, or whose limits or listening sockets a reload cannot change.
    Restart { host: Name, engine: Engine },
    /// Reload a proxy's configuration without dropping connections.
    Reload { host: Name, engine: Engine },
    /// Stop the other engine's proxy, and start this engine's.
    Replace { host: Name, engine: Engine },
    /// Remove the files of an engine that was replaced.
    CleanUp { host: Name, engine: Engine },
    /// Add backends to the running proxy.
    AddBackends { host: Name, names: Vec<Name> },
    /// Let drained backends receive new connections again.
    ReadyBackends { host: Name, names: Vec<Name> },
    /// Stop sending new connections to these backends.
    DrainBackends { host: Name, names: Vec<Name> },
    /// Remove backends that have no connections from the running proxy.
    DropBackends { host: Name, names: Vec<Name> },
    /// Restore the last working configuration.
    Rollback { host: Name },
    /// Save the working configuration for a later rollback.
    SaveLastGood { host: Name },
    /// Start keepalived, so that the node can hold the virtual IP.
    StartKeepalived { host: Name },
    /// Reload keepalived's configuration.
    ReloadKeepalived { host: Name },
    /// Stop keepalived, so that another node takes the virtual IP.
    StopKeepalived { host: Name },
    /// Remove keepalived, because the spec has no virtual IP.
    RemoveKeepalived { host: Name },
    /// Remove the load balancer from a node that is leaving.
    Decommission { host: Name },
    /// Store the applied spec in the hosts' records.
    Record { hosts: Vec<Name> },
    /// Destroy the load balancer on these hosts.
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
