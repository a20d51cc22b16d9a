//! The steps that change a load balancer. The documentation of [`super`] lists the guarantees of each step.

pub(super) mod predict;

use std::fmt;
use std::net::IpAddr;

use super::desired::engine::Engine;
use super::desired::value_types::RouterId;
use crate::Kind;
use crate::name::{List, Name};

/// One operation on a load balancer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Check that no other machine holds the virtual IP or uses its router id.
    Listen { hosts: Vec<Name>, address: IpAddr, router_id: RouterId },
    /// Check, after the changes, that no other machine also holds the virtual IP.
    Confirm { hosts: Vec<Name>, address: IpAddr },
    /// Write a record that marks the creation as unfinished.
    TakeOwnership { hosts: Vec<Name> },
    /// Install the binaries.
    Install { hosts: Vec<Name> },
    /// Validate the configuration with the program's own check, then write the files and units.
    Write { host: Name },
    /// Start a stopped proxy.
    Start { host: Name, engine: Engine },
    /// Restart a proxy that does not respond, or whose limits or listening sockets a reload cannot change.
    Restart { host: Name, engine: Engine, reason: Reason },
    /// Reload a proxy's configuration without dropping connections.
    Reload { host: Name, engine: Engine, reason: Reason },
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
    /// Stop keepalived, so that another node holds the virtual IP while the proxy restarts or VRRP moves.
    StopKeepalived { host: Name },
    /// Stop keepalived on a host that is leaving. Its key may already belong to another host.
    StopFormerKeepalived { host: Name },
    /// Remove keepalived, because the spec has no virtual IP.
    RemoveKeepalived { host: Name },
    /// Remove the load balancer from a node that is leaving.
    Decommission { host: Name },
    /// Store the applied spec in the hosts' records.
    Record { hosts: Vec<Name> },
    /// Destroy the load balancer on these hosts.
    Destroy { hosts: Vec<Name> },
}

/// The reason why a step restarts or reloads a proxy. It is shown to the user and does not affect what the step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The proxy runs but does not respond.
    Unresponsive,
    /// The proxy is not known to have the open-file limit that `max_connections` needs.
    OpenFileLimit,
    /// Nginx was started with other listening sockets.
    ListenAddresses,
    /// The proxy was started with an edited unit.
    EditedUnit,
    /// The proxy does not run the desired configuration.
    OutdatedConfig,
    /// A removed backend still has connections, which the old process keeps after a reload.
    BusyBackends,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unresponsive => "the proxy does not respond",
            Self::OpenFileLimit => "`max_connections` needs a higher open-file limit",
            Self::ListenAddresses => "the listening address or port changed",
            Self::EditedUnit => "the proxy was started with an edited unit",
            Self::OutdatedConfig => "the running configuration is outdated",
            Self::BusyBackends => "a removed backend still has open connections",
        })
    }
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
            | Self::StopKeepalived { .. }
            | Self::StopFormerKeepalived { .. } => Kind::Restart,
            Self::RemoveKeepalived { .. } | Self::Decommission { .. } | Self::Destroy { .. } => {
                Kind::Remove
            }
        }
    }

    fn hosts(&self) -> Vec<&str> {
        match self {
            Self::Listen { hosts, .. }
            | Self::Confirm { hosts, .. }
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
            | Self::StopFormerKeepalived { host }
            | Self::RemoveKeepalived { host }
            | Self::Decommission { host } => vec![host.as_str()],
        }
    }

    fn is_bookkeeping(&self) -> bool {
        matches!(self, Self::TakeOwnership { .. } | Self::SaveLastGood { .. } | Self::Record { .. })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listen { hosts, address, router_id } => write!(
                f,
                "check that {address} and router ID {router_id} are unused, from {}",
                List(hosts)
            ),
            Self::Confirm { hosts, address } => {
                write!(f, "check that no other machine holds {address}, from {}", List(hosts))
            }
            Self::TakeOwnership { hosts } => {
                write!(f, "claim {} for this load balancer", List(hosts))
            }
            Self::Install { hosts } => {
                write!(f, "install the load balancer packages on {}", List(hosts))
            }
            Self::Write { host } => write!(f, "validate and write the configuration on {host}"),
            Self::Start { host, engine } => write!(f, "start {engine} on {host}"),
            Self::Restart { host, engine, reason } => {
                write!(f, "restart {engine} on {host}: {reason}")
            }
            Self::Reload { host, engine, reason } => {
                write!(f, "reload {engine} on {host}: {reason}")
            }
            Self::Replace { host, engine } => {
                write!(f, "replace {} with {engine} on {host}: `engine` changed", engine.other())
            }
            Self::CleanUp { host, engine } => write!(
                f,
                "remove the {engine} configuration and units from {host}: `engine` changed"
            ),
            Self::AddBackends { host, names } => {
                write!(f, "add {} to the backends on {host}", List(names))
            }
            Self::ReadyBackends { host, names } => {
                write!(f, "re-enable drained backends {} on {host}", List(names))
            }
            Self::DrainBackends { host, names } => {
                write!(f, "drain {} on {host}: `backends` changed", List(names))
            }
            Self::DropBackends { host, names } => {
                write!(f, "remove {} from the backends on {host}: `backends` changed", List(names))
            }
            Self::Rollback { host } => {
                write!(
                    f,
                    "roll back {host} to the last working configuration: the proxy did not become ready"
                )
            }
            Self::SaveLastGood { host } => {
                write!(f, "save the working configuration on {host} for rollbacks")
            }
            Self::StartKeepalived { host } => write!(f, "start keepalived on {host}"),
            Self::ReloadKeepalived { host } => {
                write!(f, "reload keepalived on {host}: the running configuration is outdated")
            }
            Self::StopKeepalived { host } => write!(
                f,
                "stop keepalived on {host}: another node must hold the virtual IP while this one changes"
            ),
            Self::StopFormerKeepalived { host } => write!(
                f,
                "stop keepalived on the former host of {host}: another node must hold the virtual IP before this host is removed"
            ),
            Self::RemoveKeepalived { host } => {
                write!(f, "remove keepalived from {host}: `virtual_ip` is not set")
            }
            Self::Decommission { host } => {
                write!(f, "remove the load balancer from {host}: its host is no longer in `nodes`")
            }
            Self::Record { hosts } => {
                write!(f, "record the applied configuration on {}", List(hosts))
            }
            Self::Destroy { hosts } => write!(
                f,
                "remove the load balancer from {}: the resource is being destroyed",
                List(hosts)
            ),
        }
    }
}
