//! The services that run the agent between applies. Each is declared here once, for the provider and for the agent.

use std::time::Duration;

use super::Hardening::{Home, Memory, Privileges, System};
use super::{Hardening, Service};

/// The directory with the agent's locks and records.
pub const AGENT_STATE: &str = "/var/lib/ha-agent";

/// The declaration of a service of the agent.
#[derive(Debug, PartialEq, Eq)]
pub struct AgentService {
    /// The time without a sign of life after which the watchdog kills the service, in seconds.
    pub watchdog: u32,
    /// The rule by which a running service gets a new unit or agent.
    pub update: Update,
    subcommand: &'static str,
    /// The beginning of the name of the directory with the service's copy of the agent, below the host's binaries.
    directory: &'static str,
    /// True if clients notice a pause of the service. It then restarts sooner, and is killed last when memory runs out.
    is_vital: bool,
    stop_timeout: Duration,
    open_files: Option<u64>,
    hardening: &'static [Hardening],
    writable: &'static [&'static str],
    /// `None` leaves the service the capabilities of its user.
    capabilities: Option<&'static [&'static str]>,
}

/// The time at which a running service gets a new unit or agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// The apply restarts the service.
    AtOnce,
    /// The service keeps running until the program that it serves is restarted or reloaded, so that no connection is cut.
    Deferred,
}

/// The watchdog's limit for a service that waits only for the network.
const NETWORK_PATIENCE: u32 = 20;

/// The watchdog's limit for a service that works with a disk that may be busy.
const DISK_PATIENCE: u32 = 300;

impl AgentService {
    /// The renewal of certificates. The directories of the certificates must be added to the writable ones.
    pub const RENEWAL: Self = Self {
        watchdog: NETWORK_PATIENCE,
        update: Update::AtOnce,
        subcommand: "renew-certificates",
        directory: "renewal",
        is_vital: false,
        stop_timeout: Duration::from_secs(5),
        open_files: None,
        hardening: &[Privileges, System, Home, Memory],
        writable: &[AGENT_STATE],
        // Needed to read the private key with which the service connects to etcd.
        capabilities: Some(&["CAP_DAC_READ_SEARCH"]),
    };

    /// The defragmentation of an etcd member, and its recovery from a full quota.
    pub const DEFRAGMENTATION: Self = Self {
        watchdog: DISK_PATIENCE,
        subcommand: "defragment",
        directory: "defragmentation",
        ..Self::RENEWAL
    };

    /// The scheduled snapshots of a backup.
    pub const BACKUP: Self = Self {
        watchdog: DISK_PATIENCE,
        update: Update::AtOnce,
        subcommand: "backup",
        directory: "backup",
        is_vital: false,
        stop_timeout: Duration::from_secs(90),
        open_files: None,
        // No path is hidden or read-only, because the snapshot directory may be anywhere, even on a disk that is mounted later. The etcd
        // of a drill inherits these restrictions, which are a subset of those of a member.
        hardening: &[Privileges, Memory],
        writable: &[],
        // Needed to read the member's key, and to write to a directory that another user owns.
        capabilities: Some(&["CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER"]),
    };

    /// The proxy between an API server and etcd.
    pub const ETCD_PROXY: Self = Self {
        watchdog: NETWORK_PATIENCE,
        update: Update::Deferred,
        subcommand: "etcd-proxy",
        directory: "etcd-proxy",
        is_vital: true,
        stop_timeout: Duration::from_secs(2),
        open_files: Some(65_536),
        hardening: Hardening::ALL,
        writable: &[],
        capabilities: Some(&[]),
    };

    /// The proxy between a kubelet and the API servers.
    pub const API_PROXY: Self =
        Self { subcommand: "api-proxy", directory: "api-proxy", ..Self::ETCD_PROXY };

    /// The monitor of a load balancer.
    pub const MONITOR: Self = Self {
        watchdog: NETWORK_PATIENCE,
        update: Update::AtOnce,
        subcommand: "check-backends",
        directory: "probe",
        is_vital: true,
        stop_timeout: Duration::from_secs(2),
        open_files: None,
        hardening: &[Privileges, System, Home, Memory],
        // Each start of the proxy recreates its runtime directory, so a narrower path would become read-only.
        writable: &["/run"],
        // Needed to close the proxy's sockets, and to send packets to the clients of a former holder of the virtual IP.
        capabilities: Some(&["CAP_NET_ADMIN", "CAP_NET_RAW"]),
    };

    /// The service that runs the user's `on_change` command, whose needs are unknown.
    pub const ADDRESS_CHANGE: Self = Self {
        update: Update::Deferred,
        subcommand: "follow-address",
        is_vital: false,
        hardening: &[],
        writable: &[],
        capabilities: None,
        ..Self::MONITOR
    };

    /// Returns the path of the service's copy of the agent, given the host's directory for binaries.
    ///
    /// Each `owner` has its own copy, because the resources on a host may be applied with different versions of the provider. A service
    /// that a host has only once has no owner.
    pub fn program(&self, binaries: &str, owner: Option<&str>) -> String {
        match owner {
            Some(owner) => format!("{binaries}/{}-{owner}/ha-agent", self.directory),
            None => format!("{binaries}/{}/ha-agent", self.directory),
        }
    }

    /// Returns the definition of the service. Its only argument is the subcommand. A service on a local host is not restricted.
    pub fn service(&self, name: &str, description: &str, program: &str, is_local: bool) -> Service {
        let strings = |list: &[&str]| list.iter().map(ToString::to_string).collect();
        let mut service = Service::new(name, description, program);
        service.arguments = vec![self.subcommand.to_owned()];
        service.stop_timeout = self.stop_timeout;
        service.open_files = self.open_files;
        if self.is_vital {
            service.restart_delay = Duration::from_millis(200);
        }
        if !is_local {
            service.is_killed_last = self.is_vital;
            service.hardening = self.hardening.iter().copied().collect();
            service.writable = strings(self.writable);
            service.capabilities = self.capabilities.map(strings);
        }
        service
    }
}
