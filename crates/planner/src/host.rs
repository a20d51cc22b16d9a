//! What planners know of a host whatever runs there: where and which it is, whose, and how its service and certificates
//! are.

use std::net::{IpAddr, Ipv4Addr};

/// Where hosts keep binaries, unless the provider is given another directory.
pub const BINARIES: &str = "/usr/local/lib/ha";

/// Where a member or a node is to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Where the cluster reaches it, and what it binds to.
    pub address: IpAddr,
    /// Whether its host is this machine itself.
    pub is_local: bool,
}

/// From where metrics can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metrics {
    /// The host itself.
    Loopback,
    /// Wherever the address of the host is reached.
    Node,
}

impl Metrics {
    /// By the value of the attribute `metrics`.
    pub fn named(name: Option<&String>) -> Self {
        if name.is_some_and(|it| it == "node") { Self::Node } else { Self::Loopback }
    }

    /// Where they are served. Local hosts would share 127.0.0.1, so each uses its address.
    pub fn address(self, placement: Placement) -> IpAddr {
        if placement.is_local || self == Self::Node {
            return placement.address;
        }
        Ipv4Addr::LOCALHOST.into()
    }
}

/// Which machine it is: its machine id, with the id in its `root` for a local host. Never a name or an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub String);

/// Gives a clone an identity of its own: a machine-id, which systemd would take from D-Bus again where that keeps one in a file
/// (`src/shared/machine-id-setup.c`), and host keys for SSH.
pub const RENEW_IDENTITY: &str = "rm -f /etc/machine-id /var/lib/dbus/machine-id /etc/ssh/ssh_host_* && systemd-machine-id-setup && ssh-keygen -A";

/// Whose a host is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// No resource's: it has no record of a resource of this kind and name.
    Unowned,
    /// This resource's, whose creation stopped partway.
    Unfinished,
    /// This resource's.
    Ours {
        /// Whether the record contains the spec now.
        is_current: bool,
    },
    /// Another one's, or this one's whose state was lost: its name and id.
    Foreign(String),
    /// A later provider's; the format of its record.
    Newer(u32),
}

/// A service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// There is none, or it is masked.
    Absent,
    /// It does not run, or has failed.
    Stopped,
    /// It runs and does not serve yet: a member has not joined, an API server is not ready.
    Starting,
    /// It serves.
    Running,
    /// It has had more time than it needs, and does not serve.
    Stuck,
}

/// How good the certificates of a host are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certificates {
    /// At least one of them, or the CA, is not there.
    Missing,
    /// Past their time, or made by another CA: no client accepts them.
    Invalid,
    /// Another address or name is specified.
    OtherNames,
    /// Less than a third of their time is left.
    Due,
    /// As specified.
    Good,
}

impl Unit {
    /// Whether no process is there.
    pub fn is_down(self) -> bool {
        matches!(self, Self::Absent | Self::Stopped)
    }
}

impl Owner {
    /// Whether a run of ours has put something there, and may change it.
    pub fn is_us(&self) -> bool {
        matches!(self, Self::Unfinished | Self::Ours { .. })
    }
}
