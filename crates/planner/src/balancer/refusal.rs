//! The reasons why the planner refuses to continue, and the attribute that each concerns.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use super::desired::MOST_CONNECTIONS;
use super::engine::Engine;
use super::nginx::MOST_BACKENDS;
use super::text::Network;
use super::versions::Version;
use crate::name::{ClusterName, List, Name};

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

/// A reason why the planner refuses to continue. Each message ends with the remedy, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `nodes` has too few entries.
    #[error("a load balancer has at least {least} node{}", if *least == 1 { "" } else { "s with a virtual IP" })]
    TooFewNodes {
        /// The minimum number of nodes.
        least: usize,
    },
    /// `nodes` has more entries than there are automatic priorities.
    #[error("{0} nodes are more than there are priorities")]
    TooManyNodes(usize),
    /// A node's address cannot be reached by clients.
    #[error("{address} is not an address at which {name} can be reached")]
    Address {
        /// The node.
        name: Name,
        /// The configured address.
        address: IpAddr,
    },
    /// Two nodes have the same address.
    #[error("{other} and {name} have the same address {address}")]
    SameAddress {
        /// The second node in key order.
        name: Name,
        /// The first node in key order.
        other: Name,
        /// The shared address.
        address: IpAddr,
    },
    /// A node's priority is out of range.
    #[error("a priority is between 1 and 254")]
    Priority(Name),
    /// Two nodes have the same priority.
    #[error("{other} and {name} have the same priority {priority}")]
    SamePriority {
        /// The second node in key order.
        name: Name,
        /// The first node in key order.
        other: Name,
        /// The shared priority.
        priority: u8,
    },
    /// `port` is 0.
    #[error("port 0 is not allowed")]
    Port,
    /// `metrics_port` is 0 or equal to `port`.
    #[error("port and metrics_port differ, and none is 0")]
    MetricsPort,
    /// `metrics_port` is set, but Nginx provides no metrics.
    #[error("Nginx has no metrics: remove it, or set `engine` to \"haproxy\"")]
    NoMetrics,
    /// `bind_address` is an unspecified, multicast or broadcast address.
    #[error("it is the address of no single host")]
    BindAddress,
    /// `max_connections` is out of range.
    #[error("{0} connections are not between 1 and {MOST_CONNECTIONS}")]
    Connections(u32),
    /// `backends` is empty.
    #[error("a load balancer has at least one backend")]
    NoBackends,
    /// There are more backends than fit into Nginx's status response.
    #[error(
        "{0} backends are more than {MOST_BACKENDS}, which Nginx takes: remove some, or set `engine` to \"haproxy\""
    )]
    TooManyBackends(usize),
    /// A backend has port 0, or an unspecified, multicast or broadcast address.
    #[error("no client can connect to {endpoint}")]
    Backend {
        /// The backend.
        name: Name,
        /// The configured address and port.
        endpoint: SocketAddr,
    },
    /// Two backends have the same address and port.
    #[error("{other} and {name} have the same address {endpoint}")]
    SameBackend {
        /// The second backend in key order.
        name: Name,
        /// The first backend in key order.
        other: Name,
        /// The shared address and port.
        endpoint: SocketAddr,
    },
    /// A backend points at the load balancer itself.
    #[error(
        "the load balancer on {node} listens on {endpoint} itself: choose another `port`, or give the node another address"
    )]
    Itself {
        /// The backend.
        name: Name,
        /// The node.
        node: Name,
        /// The address and port that the backend and the node share.
        endpoint: SocketAddr,
    },
    /// The virtual IP is not a usable host address.
    #[error("{0} is the address of no single host in its network")]
    VirtualIp(Network),
    /// The virtual IP is this node's own address.
    #[error("{0} has this address for itself")]
    VirtualIpOfNode(Name),
    /// An additional virtual IP is not a usable host address, or is already used in the spec.
    #[error("{address} is the address of no single host in its network, or has another place here")]
    AdditionalIp {
        /// The key in `additional_virtual_ips`.
        name: Name,
        /// The configured address.
        address: Network,
    },
    /// A node's address and the virtual IP are of different IP versions.
    #[error("{address} is of another family than the virtual IP")]
    OtherFamily {
        /// The node.
        name: Name,
        /// The node's address.
        address: IpAddr,
    },
    /// A virtual IP is configured for a local host, whose network must not be changed.
    #[error("{0} is a local host, where nothing may change the network")]
    LocalWithVirtualIp(Name),
    /// Two keys refer to the same machine.
    #[error(
        "{other} and {name} are the same machine: each node needs one of its own. If {name} was cloned, run `{}` there, and reboot it",
        crate::host::RENEW_IDENTITY
    )]
    SameMachine {
        /// The second node in key order.
        name: Name,
        /// The first node in key order.
        other: Name,
    },
    /// These hosts are unreachable, and must be checked before anything is changed.
    #[error("{} cannot be checked: make it reachable, or change `nodes`", List(.0))]
    StateUnknown(Vec<Name>),
    /// These hosts need a change but are unreachable.
    #[error(
        "{} cannot be reached to be changed, and the others are: make it reachable, or remove it from `nodes`", List(.0)
    )]
    Unreachable(Vec<Name>),
    /// These hosts must be cleaned but are unreachable.
    #[error(
        "{} cannot be reached to be cleaned, and may still serve: make it reachable, or add it to `lost_hosts`", List(.0)
    )]
    UnreachableLeaving(Vec<Name>),
    /// A host belongs to another load balancer.
    #[error("{name} belongs to {owner}: import that load balancer, or clean the host")]
    Foreign {
        /// The host.
        name: Name,
        /// The owner named in the host's record.
        owner: String,
    },
    /// A host's record was written by a newer provider.
    #[error("the record on {name} has format {format}: use a later provider")]
    Newer {
        /// The host.
        name: Name,
        /// The format version of the record.
        format: u32,
    },
    /// A file that the provider did not write is in the way.
    #[error(
        "{path} on {name} exists already, and this provider did not write it: move it away, or choose another name"
    )]
    ForeignFile {
        /// The host.
        name: Name,
        /// The path of the file on the host.
        path: String,
    },
    /// A host's open-file limit is too low for `max_connections`.
    #[error(
        "a service on {name} may not have files for so many connections, but for {fits} of them: lower max_connections, or raise the limit of the host (fs.nr_open, and in a container that of its first process)"
    )]
    TooFewFiles {
        /// The host.
        name: Name,
        /// The number of connections that the limit allows.
        fits: u64,
    },
    /// Other machines already hold the virtual IP.
    #[error(
        "{} reports that it has this address already: end that, or choose another address", List(&.0.iter().collect::<Vec<_>>())
    )]
    AddressTaken(BTreeSet<String>),
    /// Other machines hold the virtual IP as well as one of the nodes.
    #[error(
        "{} reports that it has this address, too, and clients reach one or the other: end that, or choose another address", List(&.0.iter().collect::<Vec<_>>())
    )]
    AddressShared(BTreeSet<String>),
    /// Other machines use the same router id, so both groups would act as one virtual router.
    #[error(
        "{} advertises a virtual router of this number already: choose another one", List(&.0.iter().collect::<Vec<_>>())
    )]
    RouterIdTaken(BTreeSet<IpAddr>),
    /// A node has no suitable interface for the virtual IP.
    #[error(
        "no interface of {0} has the address of the node and the network of the virtual IP, or the one that is named is not there: choose another address, or name the interface"
    )]
    NoNetwork(Name),
    /// No node can hold the virtual IP.
    #[error(
        "no node can hold the virtual IP; keepalived reports {}: fix that and apply again, or run `systemctl restart keepalived-{name}` there if it persists", reasons(.faults)
    )]
    NoHolder {
        /// The name of the load balancer.
        name: ClusterName,
        /// The fault that keepalived reports, by node.
        faults: BTreeMap<Name, String>,
    },
    /// Required programs are missing, and `install` forbids installing them.
    #[error(
        "{} is not there on {}, or keepalived where it is needed: install them, or let `install` be \"package\"", .engine.program(), List(.hosts)
    )]
    NoPrograms {
        /// The desired engine.
        engine: Engine,
        /// The hosts that lack a program.
        hosts: Vec<Name>,
    },
    /// The installed proxy is too old for the generated configuration.
    #[error(
        "{name} has {engine} {found}, and this load balancer needs {least} or newer: install a newer package there, or use a host with a newer distribution"
    )]
    OldProxy {
        /// The host.
        name: Name,
        /// The desired engine.
        engine: Engine,
        /// The installed version.
        found: Version,
        /// The oldest version that works.
        least: Version,
    },
    /// The proxy accepted the configuration in its check, but does not serve with it.
    #[error("{name} does not serve with this configuration, and no other node gets it: {printed}")]
    DidNotComeUp {
        /// The node.
        name: Name,
        /// The proxy's log output, or a hint to read the log.
        printed: String,
    },
    /// The next step would stop the only node that serves.
    #[error("{0} is the only node that serves: repair a node that stays first")]
    WouldStopLast(Name),
}

fn reasons(faults: &BTreeMap<Name, String>) -> String {
    let reasons: Vec<_> = faults.iter().map(|(name, it)| format!("{it:?} on {name}")).collect();
    reasons.join(" and ")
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
            Self::Connections(_) | Self::TooFewFiles { .. } => Subject::MaxConnections,
            Self::RouterIdTaken(_) => Subject::RouterId,
            Self::NoBackends | Self::TooManyBackends(_) => Subject::Backends,
            Self::Backend { name, .. }
            | Self::SameBackend { name, .. }
            | Self::Itself { name, .. } => Subject::Backend(name.clone()),
            Self::AdditionalIp { name, .. } => Subject::AdditionalAddress(name.clone()),
            Self::VirtualIp(_)
            | Self::VirtualIpOfNode(_)
            | Self::AddressTaken(_)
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
            Self::StateUnknown(names) | Self::Unreachable(names) => match names.as_slice() {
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
