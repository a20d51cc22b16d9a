//! The cells of the matrix: each fault, on a host with the role that the fault concerns and on a host without any role.

use std::fmt;

use super::roles::Role;

/// The proxy of the load balancers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxy {
    /// HAProxy, the default.
    Haproxy,
    /// Nginx.
    Nginx,
}

/// The cluster on which the faults are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Three hosts, each with an etcd member, an API server and a load balancer with this proxy.
    Stacked(Proxy),
    /// Three hosts with an etcd member, and two with an API server and HAProxy.
    ExternalEtcd,
}

/// The services of the faulty host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Stacked,
    Etcd,
    /// An API server with its controllers, and a load balancer.
    ApiServer,
}

/// A service on a stacked host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Etcd,
    EtcdProxy,
    ApiServer,
    ControllerManager,
    Scheduler,
    Renewal,
    EtcdRenewal,
    Proxy,
    Monitor,
    Keepalived,
}

/// A fault of all processes of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Illness {
    Killed,
    Frozen,
    /// The processes run for a tenth of each second.
    Starved,
}

/// A kind of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Clients,
    EtcdPeers,
    EtcdClients,
    Vrrp,
    Monitors,
    /// The connections of load balancers and controllers to API servers, including the checks.
    ApiServers,
}

/// A fault of a link, as the faulty host sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    CutInbound,
    CutOutbound,
    Cut,
    /// A fifth of the packets is lost in each direction.
    Lossy,
    /// The link is cut for 3 s in every 6 s.
    Flapping,
}

/// A fault of a whole host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mishap {
    PowerLoss,
    /// All processes are stopped, but the kernel answers.
    Frozen,
    /// All processes are stopped, and no packet passes, as with a paused virtual machine.
    Paused,
    Rebooted,
    /// Only SSH and replies get in.
    Firewalled,
    Lossy,
    /// The file system of etcd is full.
    OutOfDisk,
    OutOfMemory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Unit(Unit, Illness),
    Link(Link, Damage),
    Host(Mishap),
}

/// One trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell {
    pub(super) fault: Fault,
    pub(super) kind: Kind,
    /// True if the faulty host has the roles that the fault concerns. It has no other role in any case.
    pub has_role: bool,
}

impl Proxy {
    /// Returns the value of the module's variable `load_balancer_engine`.
    pub fn engine(self) -> &'static str {
        match self {
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
        }
    }
}

impl Layout {
    /// Returns the proxy of the load balancers.
    pub(super) fn proxy(self) -> Proxy {
        match self {
            Self::Stacked(proxy) => proxy,
            Self::ExternalEtcd => Proxy::Haproxy,
        }
    }

    /// Lists the cells to try: all with stacked hosts and HAProxy, those of the load balancer with Nginx, and those of whole hosts with
    /// an external etcd.
    pub(super) fn cells(self) -> Vec<Cell> {
        let kinds: &[Kind] = match self {
            Self::Stacked(_) => &[Kind::Stacked],
            Self::ExternalEtcd => &[Kind::Etcd, Kind::ApiServer],
        };
        let mut cells = Vec::new();
        for fault in Fault::all() {
            for &kind in kinds {
                cells.extend([true, false].map(|has_role| Cell { fault, kind, has_role }));
            }
        }
        cells.retain(|cell| match (cell.kind, cell.fault) {
            (Kind::Stacked, fault) => self.proxy() == Proxy::Haproxy || fault.involves_proxy(),
            (Kind::ApiServer, Fault::Host(Mishap::OutOfDisk)) => false,
            (_, fault) => matches!(fault, Fault::Host(_)),
        });
        cells
    }
}

impl Unit {
    pub(super) const ALL: [Self; 10] = [
        Self::Etcd,
        Self::EtcdProxy,
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Renewal,
        Self::EtcdRenewal,
        Self::Proxy,
        Self::Monitor,
        Self::Keepalived,
    ];

    /// Returns the name of the unit without the name of the cluster.
    pub(super) fn name(self, proxy: Proxy) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::EtcdProxy => "kube-etcd-proxy",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Renewal => "renew-certificates-kubernetes",
            Self::EtcdRenewal => "renew-certificates-etcd",
            Self::Proxy => proxy.engine(),
            Self::Monitor if proxy == Proxy::Nginx => "backend-checks",
            Self::Monitor => "backend-monitor",
            Self::Keepalived => "keepalived",
        }
    }
}

impl Fault {
    fn all() -> Vec<Self> {
        use Damage::{Cut, CutInbound, CutOutbound, Flapping};
        use Link::{ApiServers, Clients, EtcdClients, EtcdPeers, Monitors, Vrrp};
        use Mishap::{
            Firewalled, Frozen, Lossy, OutOfDisk, OutOfMemory, Paused, PowerLoss, Rebooted,
        };

        let mut faults = Vec::new();
        for unit in Unit::ALL {
            let illnesses = [Illness::Killed, Illness::Frozen, Illness::Starved];
            faults.extend(illnesses.map(|illness| Self::Unit(unit, illness)));
        }
        for link in [Clients, EtcdPeers, EtcdClients, Vrrp, Monitors, ApiServers] {
            let damages = [CutInbound, CutOutbound, Cut, Damage::Lossy, Flapping];
            faults.extend(damages.map(|damage| Self::Link(link, damage)));
        }
        let mishaps =
            [PowerLoss, Frozen, Paused, Rebooted, Firewalled, Lossy, OutOfDisk, OutOfMemory];
        faults.extend(mishaps.map(Self::Host));
        faults
    }

    /// Returns the roles that the fault concerns.
    fn roles(self) -> &'static [Role] {
        match self {
            Self::Unit(Unit::Etcd | Unit::EtcdRenewal, _) | Self::Link(Link::EtcdPeers, _) => {
                &[Role::EtcdLeader]
            }
            Self::Unit(Unit::Proxy | Unit::Monitor | Unit::Keepalived, _)
            | Self::Link(Link::Clients | Link::Vrrp | Link::Monitors | Link::ApiServers, _) => {
                &[Role::Holder]
            }
            Self::Unit(..) | Self::Link(Link::EtcdClients, _) => {
                &[Role::ControllerManager, Role::Scheduler]
            }
            Self::Host(_) => &Role::ALL,
        }
    }

    /// Returns true if the kind of the proxy can change the result. VRRP and the monitors' link do not pass through the proxy.
    fn involves_proxy(self) -> bool {
        matches!(
            self,
            Self::Unit(Unit::ApiServer | Unit::Proxy | Unit::Monitor | Unit::Keepalived, _)
                | Self::Link(Link::Clients | Link::ApiServers, _)
                | Self::Host(Mishap::Frozen | Mishap::Rebooted | Mishap::Firewalled)
        )
    }
}

impl Cell {
    /// Returns the roles that the faulty host has.
    pub(super) fn roles(self) -> &'static [Role] {
        match self.kind {
            _ if !self.has_role => &[],
            Kind::Stacked => self.fault.roles(),
            Kind::Etcd => &[Role::EtcdLeader],
            Kind::ApiServer => &[Role::Holder, Role::ControllerManager, Role::Scheduler],
        }
    }

    /// Returns false if the clients lose the holder while all hosts see a healthy cluster. docs/guides/failover.md explains that case.
    pub(super) fn is_observable(self) -> bool {
        !(self.has_role && matches!(self.fault, Fault::Link(Link::Clients, _)))
    }

    /// Returns true if packets are lost at random.
    pub(super) fn is_lossy(self) -> bool {
        matches!(self.fault, Fault::Link(_, Damage::Lossy) | Fault::Host(Mishap::Lossy))
    }

    /// Returns true if the host only continues at the end of the fault, so that no client should notice.
    pub(super) fn ends_quietly(self) -> bool {
        matches!(self.fault, Fault::Host(Mishap::Frozen | Mishap::Paused))
    }

    /// Describes the fault, without the role.
    pub fn fault(self) -> String {
        let prefix = match self.kind {
            Kind::Stacked => "",
            Kind::Etcd => "etcd ",
            Kind::ApiServer => "API ",
        };
        format!("{prefix}{}", self.fault)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.fault(), if self.has_role { "with role" } else { "without role" })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self {
            Self::Unit(Unit::Proxy, _) => "HAProxy or Nginx",
            Self::Unit(Unit::Monitor, _) => "monitor",
            Self::Unit(unit, _) => unit.name(Proxy::Haproxy),
            Self::Link(Link::Clients, _) => "link of clients",
            Self::Link(Link::EtcdPeers, _) => "link of etcd's peers",
            Self::Link(Link::EtcdClients, _) => "link of etcd's clients",
            Self::Link(Link::Vrrp, _) => "link of VRRP",
            Self::Link(Link::Monitors, _) => "link of monitors",
            Self::Link(Link::ApiServers, _) => "link to API servers",
            Self::Host(_) => "host",
        };
        let state = match self {
            Self::Unit(_, Illness::Killed) => "killed",
            Self::Unit(_, Illness::Frozen) | Self::Host(Mishap::Frozen) => "frozen",
            Self::Unit(_, Illness::Starved) => "starved",
            Self::Link(_, Damage::CutInbound) => "cut inbound",
            Self::Link(_, Damage::CutOutbound) => "cut outbound",
            Self::Link(_, Damage::Cut) => "cut both ways",
            Self::Link(_, Damage::Lossy) | Self::Host(Mishap::Lossy) => "lossy",
            Self::Link(_, Damage::Flapping) => "flapping",
            Self::Host(Mishap::PowerLoss) => "without power",
            Self::Host(Mishap::Paused) => "paused",
            Self::Host(Mishap::Rebooted) => "rebooted",
            Self::Host(Mishap::Firewalled) => "firewalled",
            Self::Host(Mishap::OutOfDisk) => "out of disk",
            Self::Host(Mishap::OutOfMemory) => "out of memory",
        };
        write!(f, "{subject}: {state}")
    }
}
