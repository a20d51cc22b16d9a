//! The reasons why the planner refuses to continue.

mod subject;
mod title;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

pub use self::subject::Subject;
use super::desired::engine::Engine;
use super::desired::value_types::Network;
use super::desired::{FIRST_PRIORITY, MAX_CONNECTIONS};
use super::files::nginx::MAX_BACKENDS;
use super::observed::versions::Version;
use crate::name::{ClusterName, List, Name};

/// A reason why the planner refuses to continue. Each message ends with the remedy, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `nodes` has too few entries.
    #[error("`nodes` must list at least {least} node{}", if *least == 1 { "" } else { "s when `virtual_ip` is set" })]
    TooFewNodes {
        /// The minimum number of nodes.
        least: usize,
    },
    /// `nodes` has more entries than there are automatic priorities.
    #[error("`nodes` lists {0} nodes, but only {FIRST_PRIORITY} VRRP priorities are available")]
    TooManyNodes(usize),
    /// A node's address cannot be reached by clients.
    #[error("other machines cannot reach {name} at {address}: set a unicast, non-loopback address")]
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
    #[error("the priority of {0} must be between 1 and 254")]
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
    #[error("`port` must be between 1 and 65535")]
    Port,
    /// `metrics_port` is 0 or equal to `port`.
    #[error("`metrics_port` must not be 0 or equal to `port`")]
    MetricsPort,
    /// `metrics_port` is set, but Nginx provides no metrics.
    #[error("Nginx provides no metrics: remove `metrics_port`, or set `engine` to \"haproxy\"")]
    NoMetrics,
    /// `bind_address` is an unspecified, multicast or broadcast address.
    #[error("`bind_address` must not be an unspecified, multicast or broadcast address")]
    BindAddress,
    /// `max_connections` is out of range.
    #[error("`max_connections` is {0}, but must be between 1 and {MAX_CONNECTIONS}")]
    Connections(u32),
    /// `backends` is empty.
    #[error("`backends` must list at least one backend")]
    NoBackends,
    /// There are more backends than fit into Nginx's status response.
    #[error(
        "`backends` lists {0} backends, but at most {MAX_BACKENDS} are supported with Nginx: remove some, or set `engine` to \"haproxy\""
    )]
    TooManyBackends(usize),
    /// A backend has port 0, or an unspecified, multicast or broadcast address.
    #[error(
        "cannot connect to {endpoint}: a backend needs a unicast address and a port other than 0"
    )]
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
        "the load balancer on {node} listens on {endpoint}, which is also backend {name}: change `port` or the node's address"
    )]
    BackendIsLoadBalancer {
        /// The backend.
        name: Name,
        /// The node.
        node: Name,
        /// The address and port that the backend and the node share.
        endpoint: SocketAddr,
    },
    /// The virtual IP is not a usable host address.
    #[error(
        "{0} is not a usable host address: it is a network, broadcast, multicast, loopback or unspecified address"
    )]
    VirtualIp(Network),
    /// The virtual IP is this node's own address.
    #[error("the virtual IP is already the address of node {0}: choose an unused address")]
    VirtualIpOfNode(Name),
    /// An additional virtual IP is not a usable host address, or is already used in the spec.
    #[error(
        "{address} is not a usable host address, or is already used by a node or another virtual IP"
    )]
    AdditionalIp {
        /// The key in `additional_virtual_ips`.
        name: Name,
        /// The configured address.
        address: Network,
    },
    /// A node's address and the virtual IP are of different IP versions.
    #[error(
        "{name} has the address {address}, but the nodes and the virtual IP must be all IPv4 or all IPv6"
    )]
    OtherFamily {
        /// The node.
        name: Name,
        /// The node's address.
        address: IpAddr,
    },
    /// A virtual IP is configured for a local host, whose network must not be changed.
    #[error(
        "{0} is a local host, whose network the provider never changes: remove `virtual_ip`, or use SSH hosts"
    )]
    LocalWithVirtualIp(Name),
    /// Two keys refer to the same machine.
    #[error(
        "{other} and {name} are the same machine, but each node needs its own. If {name} was cloned, run `{}` on it and reboot it",
        crate::host::RENEW_IDENTITY
    )]
    SameMachine {
        /// The second node in key order.
        name: Name,
        /// The first node in key order.
        other: Name,
    },
    /// These hosts are unreachable, and must be checked before anything is changed.
    #[error("cannot reach {}, and every node must be checked before the load balancer is created: restore the connection, or change `nodes`", List(.0))]
    StateUnknown(Vec<Name>),
    /// These hosts need a change but are unreachable.
    #[error(
        "cannot reach {} to apply the change; all reachable nodes were updated: restore the connection, or remove the unreachable nodes from `nodes`", List(.0)
    )]
    Unreachable(Vec<Name>),
    /// VRRP would move to another network or router without these hosts.
    #[error(
        "cannot reach {}, and a node that misses this change of VRRP would hold a virtual IP next to the others: restore the connection, or remove the unreachable nodes from `nodes`", List(.0)
    )]
    UnreachableAtMove(Vec<Name>),
    /// These hosts must be cleaned but are unreachable.
    #[error(
        "cannot reach {} to remove the load balancer, which may still be running there: restore the connection, or list permanently lost machines in `lost_hosts`", List(.0)
    )]
    UnreachableLeaving(Vec<Name>),
    /// A host belongs to another load balancer.
    #[error("{name} belongs to {owner}: import that load balancer, or remove it from the host")]
    Foreign {
        /// The host.
        name: Name,
        /// The owner named in the host's record.
        owner: String,
    },
    /// A host's record was written by a newer provider.
    #[error(
        "the provider's record on {name} has format version {format}, which this provider cannot read: upgrade the provider"
    )]
    Newer {
        /// The host.
        name: Name,
        /// The format version of the record.
        format: u32,
    },
    /// A file that the provider did not write is in the way.
    #[error(
        "{path} on {name} already exists and was not written by this provider: move the file away, or choose another `name` for the load balancer"
    )]
    ForeignFile {
        /// The host.
        name: Name,
        /// The path of the file on the host.
        path: String,
    },
    /// A host's open-file limit is too low for `max_connections`.
    #[error(
        "the open-file limit on {name} allows at most {fits} connections: lower `max_connections`, or raise the host's limit (`fs.nr_open` and, in a container, the limit of PID 1)"
    )]
    OpenFileLimitTooLow {
        /// The host.
        name: Name,
        /// The number of connections that the limit allows.
        fits: u64,
    },
    /// Other machines already hold the virtual IP.
    #[error(
        "the virtual IP is already in use by MAC address {}: remove the IP from that machine, or change `virtual_ip.address` or the entry of `additional_virtual_ips`", List(&.0.iter().collect::<Vec<_>>())
    )]
    AddressTaken(BTreeSet<String>),
    /// Other machines hold the virtual IP as well as one of the nodes.
    #[error(
        "the virtual IP is also in use by MAC address {}, so clients may reach the wrong machine: remove the IP from that machine, or change `virtual_ip.address`", List(&.0.iter().collect::<Vec<_>>())
    )]
    AddressShared(BTreeSet<String>),
    /// Other machines use the same router id, so both groups would act as one virtual router.
    #[error(
        "the same VRRP router ID is already advertised by {}: change `virtual_ip.router_id`", List(&.0.iter().collect::<Vec<_>>())
    )]
    RouterIdTaken(BTreeSet<IpAddr>),
    /// Another load balancer on a node's host has the virtual IP.
    #[error(
        "the load balancer {other:?} on {name} has the same virtual IP: change `virtual_ip.address`"
    )]
    NeighbourHasAddress { name: Name, other: String },
    /// Another load balancer on the same host uses the same VRRP router ID, which would break the failover of both.
    #[error(
        "the load balancer {other:?} on {name} has the same VRRP router ID: change `virtual_ip.router_id`"
    )]
    NeighbourHasRouterId { name: Name, other: String },
    /// A node has no suitable interface for the virtual IP.
    #[error(
        "no interface on {0} has the node's address and is in the virtual IP's network, or the configured interface does not exist: change `virtual_ip.address`, or set `interface`"
    )]
    NoNetwork(Name),
    /// No node can hold the virtual IP.
    #[error(
        "no node can hold the virtual IP; keepalived reports {}: fix that and apply again, or run `systemctl restart keepalived-{name}` on those nodes if the fault persists", reasons(.faults)
    )]
    NoHolder {
        /// The name of the load balancer.
        name: ClusterName,
        /// The fault that keepalived reports, by node.
        faults: BTreeMap<Name, String>,
    },
    /// Required programs are missing, and `install` forbids installing them.
    #[error(
        "{} (or keepalived, if `virtual_ip` is set) is not installed on {}: install the missing packages, or set `install` to \"package\"", .engine.program(), List(.hosts)
    )]
    NoPrograms {
        /// The desired engine.
        engine: Engine,
        /// The hosts that lack a program.
        hosts: Vec<Name>,
    },
    /// The installed proxy is too old for the generated configuration.
    #[error(
        "{name} has {engine} {found}, but this load balancer needs {least} or newer: upgrade the package, or use a host with a newer distribution"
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
    #[error(
        "the proxy on {name} did not become ready with this configuration, so the rollout was stopped: {printed}"
    )]
    DidNotComeUp {
        /// The node.
        name: Name,
        /// The proxy's log output, or a hint to read the log.
        printed: String,
    },
    /// The next step would stop the only node that serves.
    #[error(
        "{0} is the only node that serves clients, so stopping its proxy would cause an outage: repair another node in `nodes` first"
    )]
    WouldStopLast(Name),
}

fn reasons(faults: &BTreeMap<Name, String>) -> String {
    let reasons: Vec<_> = faults.iter().map(|(name, it)| format!("{it:?} on {name}")).collect();
    reasons.join(" and ")
}
