//! The attribute that each refusal concerns.

use std::fmt;

use super::Refusal;
use crate::name::Name;

/// The attribute of the resource that a refusal concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// `nodes`.
    Nodes,
    /// One element of `nodes`.
    Node(Name),
    /// The `address` of one node.
    Address(Name),
    /// The `priority` of one node.
    Priority(Name),
    /// `port`.
    Port,
    /// `bind_address`.
    BindAddress,
    /// `metrics_port`.
    MetricsPort,
    /// `backends`.
    Backends,
    /// One element of `backends`.
    Backend(Name),
    /// `max_connections`.
    MaxConnections,
    /// `virtual_ip`.
    VirtualIp,
    /// `virtual_ip.address`.
    VirtualAddress,
    /// The address of one element of `additional_virtual_ips`.
    AdditionalAddress(Name),
    /// `virtual_ip.router_id`.
    RouterId,
    /// `install`.
    Install,
    /// `lost_hosts`.
    LostHosts,
}

impl Refusal {
    /// Returns the attribute that the refusal concerns.
    pub fn subject(&self) -> Subject {
        match self {
            Self::TooFewNodes { .. } | Self::TooManyNodes(_) => Subject::Nodes,
            Self::Address { name, .. }
            | Self::SameAddress { name, .. }
            | Self::OtherFamily { name, .. } => Subject::Address(name.clone()),
            Self::Priority(name) | Self::SamePriority { name, .. } => {
                Subject::Priority(name.clone())
            }
            Self::Port => Subject::Port,
            Self::MetricsPort | Self::NoMetrics => Subject::MetricsPort,
            Self::BindAddress => Subject::BindAddress,
            Self::Connections(_) | Self::OpenFileLimitTooLow { .. } => Subject::MaxConnections,
            Self::RouterIdTaken(_) | Self::NeighbourHasRouterId { .. } => Subject::RouterId,
            Self::NoBackends | Self::TooManyBackends(_) => Subject::Backends,
            Self::Backend { name, .. }
            | Self::SameBackend { name, .. }
            | Self::BackendIsLoadBalancer { name, .. } => Subject::Backend(name.clone()),
            Self::AdditionalIp { name, .. } => Subject::AdditionalAddress(name.clone()),
            Self::VirtualIp(_)
            | Self::VirtualIpOfNode(_)
            | Self::AddressTaken(_)
            | Self::NeighbourHasAddress { .. }
            | Self::AddressShared(_) => Subject::VirtualAddress,
            Self::LocalWithVirtualIp(_) | Self::NoNetwork(_) | Self::NoHolder { .. } => {
                Subject::VirtualIp
            }
            Self::SameMachine { name, .. }
            | Self::Foreign { name, .. }
            | Self::Newer { name, .. }
            | Self::ForeignFile { name, .. }
            | Self::OldProxy { name, .. }
            | Self::DidNotComeUp { name, .. }
            | Self::WouldStopLast(name) => Subject::Node(name.clone()),
            Self::StateUnknown(names)
            | Self::Unreachable(names)
            | Self::UnreachableAtMove(names) => match names.as_slice() {
                [name] => Subject::Node(name.clone()),
                _ => Subject::Nodes,
            },
            Self::UnreachableLeaving(_) => Subject::LostHosts,
            Self::NoPrograms { .. } => Subject::Install,
        }
    }
}

impl fmt::Display for Subject {
    /// Formats the attribute path as it is written in the configuration.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes => f.write_str("nodes"),
            Self::Node(name) => write!(f, "nodes[\"{name}\"]"),
            Self::Address(name) => write!(f, "nodes[\"{name}\"].address"),
            Self::Priority(name) => write!(f, "nodes[\"{name}\"].priority"),
            Self::Port => f.write_str("port"),
            Self::BindAddress => f.write_str("bind_address"),
            Self::MetricsPort => f.write_str("metrics_port"),
            Self::Backends => f.write_str("backends"),
            Self::Backend(name) => write!(f, "backends[\"{name}\"]"),
            Self::MaxConnections => f.write_str("max_connections"),
            Self::VirtualIp => f.write_str("virtual_ip"),
            Self::VirtualAddress => f.write_str("virtual_ip.address"),
            Self::AdditionalAddress(name) => {
                write!(f, "additional_virtual_ips[\"{name}\"].address")
            }
            Self::RouterId => f.write_str("virtual_ip.router_id"),
            Self::Install => f.write_str("install"),
            Self::LostHosts => f.write_str("lost_hosts"),
        }
    }
}
