//! The observed state of a load balancer and its hosts.

pub(super) mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use self::versions::Versions;
use super::steps::Reason;
use crate::host::{MachineId, Owner};
use crate::name::Name;

/// The result of observing all nodes once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The host of each desired node, by key.
    pub nodes: BTreeMap<Name, Node>,
    /// Hosts that the state names but the spec does not: keys removed from `nodes`, and the previous host of a key whose `host.address`
    /// was edited. An entry that turns out to be the machine of a desired node is ignored.
    pub former: BTreeMap<Name, Node>,
    /// True if the resource has a Terraform state. Without one, no apply has ever finished.
    pub is_known: bool,
    /// Nodes whose proxy this run has started or reloaded with the current file.
    pub tried: BTreeSet<Name>,
    /// Nodes that this run has rolled back, each with the log output of its proxy.
    pub failed: BTreeMap<Name, String>,
    /// True until the grace period for backends to become healthy has ended.
    pub in_grace_period: bool,
    /// The conflicts found before this run changed keepalived. `None` until that check has run.
    pub before: Option<NetworkConflicts>,
    /// True while that check continues in the background. Only the proxies may change meanwhile.
    pub is_listening: bool,
    /// The conflicts found after the changes. `None` until that check has run.
    pub after: Option<NetworkConflicts>,
    /// The reason, from keepalived's log, why each affected node cannot hold the virtual IP. Collected only after no node has held the
    /// address for a while.
    pub faults: BTreeMap<Name, String>,
    /// The desired nodes on which this load balancer would begin to conflict with another one.
    pub rivals: BTreeMap<Name, Rival>,
}

/// Another load balancer on a node's host, which has the same virtual IP or router ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    /// The name of that load balancer.
    pub name: String,
    /// True if it has the virtual IP, and false if it has only the router ID.
    pub has_address: bool,
}

/// Foreign machines that use the virtual IP or its router id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkConflicts {
    /// Link-layer addresses of the machines that claim the virtual IP. Empty while one of our hosts is unreachable, because that host
    /// could be the one claiming it.
    pub owners: BTreeSet<String>,
    /// Addresses of the machines that advertise a virtual router with the same id.
    pub routers: BTreeSet<IpAddr>,
}

/// The result of observing one node's host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// The host did not respond. This does not imply that anything on it is gone.
    Unreachable {
        /// True if the host ran the current spec when it was last observed.
        is_current: bool,
    },
    /// The host responded with these facts.
    Seen(Box<Facts>),
}

/// The facts that a host reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Facts {
    /// The identity of the machine.
    pub machine: MachineId,
    /// The owner according to the host's record.
    pub owner: Owner,
    /// The path of a foreign file that is in the way of one of ours.
    pub foreign: Option<String>,
    /// True if the required programs are installed.
    pub has_programs: bool,
    /// The versions of the installed programs.
    pub versions: Versions,
    /// The highest open-file limit that a service can have on this host.
    pub max_open_files: u64,
    /// True if the host has an interface for the virtual IP, or the spec has no virtual IP.
    pub has_network: bool,
    /// True if the desired keepalived configuration runs VRRP on another network, or for another router, than the file on the host.
    pub moves_vrrp: bool,
    /// The combined state of all configuration and unit files.
    pub on_disk: FileState,
    /// The state of the saved copy of the last working configuration.
    pub good: FileState,
    /// The state of the desired engine's proxy.
    pub proxy: Process,
    /// The state of the other engine's proxy, which is being replaced.
    pub predecessor: Predecessor,
    /// The state of keepalived.
    pub keepalived: Keepalived,
    /// True if the host holds the virtual IP, or still holds the previously configured one.
    pub holds: bool,
}

/// The state of a file or set of files, compared with the spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileState {
    /// The file does not exist.
    Nothing,
    /// The content differs from the spec.
    Other,
    /// The content matches the spec.
    Desired,
}

/// The state of a node's proxy process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Process {
    /// The service does not exist.
    Absent,
    /// The service is stopped or has failed.
    Stopped,
    /// The process runs but does not respond yet.
    Starting,
    /// The process runs but has not responded for a long time.
    Stuck,
    /// The process responds.
    Running(Running),
}

/// The state of the engine that a node used before the desired one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predecessor {
    /// Nothing of the previous engine is left.
    Absent,
    /// Its files exist, but it is not running.
    Stopped,
    /// The previous engine runs but does not respond.
    Stuck,
    /// The previous engine serves clients.
    Serving,
}

/// The state that a responding proxy reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    /// True if the loaded configuration matches the spec, not counting the backends.
    pub matches_spec: bool,
    /// The reason why the process needs a restart rather than a reload, if it does: its open-file limit is too low for the configured
    /// connections, or Nginx was started for another virtual IP.
    pub restart_reason: Option<Reason>,
    /// The backends that the process currently has.
    pub backends: BTreeMap<Name, Backend>,
}

/// A backend as a proxy sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backend {
    /// The backend's address and port.
    pub endpoint: SocketAddr,
    /// True if its health checks pass.
    pub is_up: bool,
    /// True if the backend was told to drain, so that it receives no new connections.
    pub is_drained: bool,
    /// The number of open connections.
    pub sessions: u64,
}

/// The state of keepalived, which moves the virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keepalived {
    /// The service does not exist.
    Absent,
    /// The service is not running.
    Stopped,
    /// The service is running.
    Running {
        /// True if it has loaded the desired configuration.
        is_current: bool,
    },
}

impl Node {
    /// Returns the host's facts, or `None` if it was unreachable.
    pub fn seen(&self) -> Option<&Facts> {
        match self {
            Self::Seen(facts) => Some(facts),
            Self::Unreachable { .. } => None,
        }
    }
}

impl Facts {
    /// Returns true if this resource has claimed the host and may change it.
    pub fn is_ours(&self) -> bool {
        self.owner.is_us()
    }

    /// Returns true if a proxy of either engine serves clients, with any configuration.
    pub fn serves(&self) -> bool {
        matches!(self.proxy, Process::Running(_)) || self.predecessor == Predecessor::Serving
    }

    /// Returns true if keepalived runs, so that the node takes part in the election for the virtual IP.
    pub fn runs_keepalived(&self) -> bool {
        matches!(self.keepalived, Keepalived::Running { .. })
    }
}

impl Observed {
    /// Returns the former hosts that are not the machine of a desired node.
    pub(super) fn leaving(&self) -> impl Iterator<Item = (&Name, &Node)> {
        let wanted: BTreeSet<_> =
            self.nodes.values().filter_map(Node::seen).map(|it| &it.machine).collect();
        let is_other =
            move |it: &Node| it.seen().is_none_or(|facts| !wanted.contains(&facts.machine));
        self.former.iter().filter(move |(_, it)| is_other(it))
    }

    /// Returns true if a reachable host holds the virtual IP.
    pub(super) fn is_held(&self) -> bool {
        let mut all = self.nodes.values().chain(self.former.values());
        all.any(|node| node.seen().is_some_and(|it| it.holds))
    }

    /// Returns the desired nodes that are reachable.
    pub(super) fn seen(&self) -> impl Iterator<Item = (&Name, &Facts)> {
        self.nodes.iter().filter_map(|(key, it)| Some((key, it.seen()?)))
    }
}
