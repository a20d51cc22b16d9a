//! Facts about a host that all planners share: its address, identity and owner, and the state of its service and certificates.

use std::net::{IpAddr, Ipv4Addr};

/// Default directory for binaries on hosts.
pub const BINARIES: &str = "/usr/local/lib/ha";

/// The network location of an etcd member or a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Address that it binds to and at which the cluster reaches it.
    pub address: IpAddr,
    /// True if its host is the machine that runs the provider.
    pub is_local: bool,
}

/// The firewall that filters a host's incoming traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Firewall {
    /// firewalld is running.
    Firewalld,
    /// ufw is enabled.
    Ufw,
    /// Another firewall on the host, a firewall in front of it, or none.
    Other,
}

/// The addresses on which metrics are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metrics {
    /// Only the loopback address.
    Loopback,
    /// The host's address, reachable from other machines.
    Node,
}

impl Metrics {
    /// Parses the value of the `metrics` attribute.
    pub fn named(name: Option<&String>) -> Self {
        if name.is_some_and(|it| it == "node") { Self::Node } else { Self::Loopback }
    }

    /// Returns the address to serve metrics on. Local hosts would share 127.0.0.1, so each uses its own address.
    pub fn address(self, placement: Placement) -> IpAddr {
        if placement.is_local || self == Self::Node {
            return placement.address;
        }
        Ipv4Addr::LOCALHOST.into()
    }
}

/// Identity of a machine: its machine ID, combined for a local host with the ID in its `root`. Never a name or an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub String);

/// Shell command that gives a cloned machine a new machine ID and new SSH host keys. It also deletes the D-Bus machine ID, from which
/// systemd would restore the old ID (`src/shared/machine-id-setup.c`).
pub const RENEW_IDENTITY: &str = "rm -f /etc/machine-id /var/lib/dbus/machine-id /etc/ssh/ssh_host_* && systemd-machine-id-setup && ssh-keygen -A";

/// The resource that owns a host, according to the host's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The host has no record of a resource of this kind and name.
    Unowned,
    /// This resource owns the host, but its creation was interrupted.
    Unfinished,
    /// This resource owns the host.
    Ours {
        /// True if the record contains the current spec.
        is_current: bool,
    },
    /// Another resource owns the host, or this resource did before its state was lost. Holds the owner's name and ID.
    Foreign(String),
    /// A newer provider version wrote the record. Holds the record's format version.
    Newer(u32),
}

/// The state of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// The unit does not exist, or is masked.
    Absent,
    /// The service is stopped or has failed.
    Stopped,
    /// The service runs but does not serve yet: a member has not joined, or an API server is not ready.
    Starting,
    /// The service runs and serves requests.
    Running,
    /// The service runs but still does not serve after its startup time has passed.
    Stuck,
}

/// The state of a host's certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certificates {
    /// At least one certificate, or the CA, is missing.
    Missing,
    /// A certificate has expired or was issued by another CA, so no client accepts it.
    Invalid,
    /// A certificate's addresses or names differ from the configured ones.
    OtherNames,
    /// Less than a third of a certificate's lifetime remains.
    Due,
    /// The certificates are valid and match the configuration.
    Good,
}

impl Unit {
    /// Returns true if the service has no process.
    pub fn is_down(self) -> bool {
        matches!(self, Self::Absent | Self::Stopped)
    }
}

impl Owner {
    /// Returns true if this resource owns the host and may change it, even if its creation is unfinished.
    pub fn is_us(&self) -> bool {
        matches!(self, Self::Unfinished | Self::Ours { .. })
    }
}
