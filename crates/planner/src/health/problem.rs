//! The problems that a service can have, with their descriptions.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use formats::backup::DirectoryFault;

use super::Evidence;
use super::Finding;
use crate::launch::Deviation;
use crate::log::{Run, decisive_line};
use crate::name::List;
use crate::node_pool::sysctl::Overridden;
use crate::operation::mark::Purpose;
use crate::undecryptable::UndecryptableSecret;

/// An API server creates the certificate of its loopback client when it starts, and never renews it
/// (`server/options/serving_with_loopback.go` in `k8s.io/apiserver`).
const LOOPBACK_DAYS: u64 = 1096;

/// One problem of one service on one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The name of the host in the configuration.
    pub host: String,
    /// The name of the unit.
    pub service: String,
    /// The kind of problem.
    pub fault: Fault,
    /// The line of the service's log that explains the problem.
    pub log: Option<String>,
}

/// A server of the cluster to which a service connects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The words before the name in a message, such as "the etcd member".
    pub role: &'static str,
    /// The name of the member or backend.
    pub name: String,
    /// The address to which the service connects.
    pub address: SocketAddr,
}

/// A kind of problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No process runs, and none is being started.
    Stopped,
    /// The services of the host were stopped on purpose, and no apply may start them.
    OutOfService {
        /// The reason.
        purpose: Purpose,
        /// The name under which the host was taken out of service.
        host: String,
    },
    /// The process exits again and again.
    RestartLoop,
    /// The process works now, but its predecessors have all exited within a short time. The field counts the restarts.
    Unstable(u32),
    /// The process runs with settings that the provider has not given it.
    Deviates(Deviation),
    /// The drop-in with this path replaces the command of the unit, or one of its variables.
    Overridden(String),
    /// The process is from before the provider kept a record of its settings, and its files have changed since it started.
    DoubtfulSettings,
    /// The API server is ready, but a write fails for this reason.
    FailedWrite(String),
    /// No controller manager or no scheduler keeps the lease.
    NoLeader,
    /// The process is stopped by a signal or by the cgroup freezer.
    Frozen,
    /// The unit does not start when the host boots.
    Disabled,
    /// The process runs and does not answer requests.
    NoAnswer,
    /// The process reports that these health checks fail.
    NotReady(Vec<String>),
    /// The process exits because a disk is full.
    OutOfDisk,
    /// The process exits because the disk with its data is read-only.
    ReadOnlyDisk,
    /// The process exits, or is killed, for lack of memory.
    OutOfMemory,
    /// The service cannot reach something that it depends on.
    CutOff {
        /// The dependency, such as "the object store".
        from: String,
        /// The address and the error.
        detail: String,
        /// The kind of that error.
        evidence: Evidence,
    },
    /// The service cannot reach one server of the cluster.
    Unreached {
        /// The server.
        peer: Peer,
        /// The address and the error.
        detail: String,
        /// The kind of that error.
        evidence: Evidence,
    },
    /// An etcd member runs in a cluster that has no quorum.
    NoQuorum,
    /// An etcd member has skipped a write that another member has applied.
    Lags,
    /// containerd has no runc to start containers with.
    NoRunc,
    /// The service could not start again, because this program or module is gone.
    MissingProgram(String),
    /// The API server refuses the administrators.
    LockedOut,
    /// The API server cannot decrypt a Secret.
    Undecryptable {
        /// The first such Secret that it has met.
        secret: UndecryptableSecret,
        /// True if the API server is ready, which it stays until its next restart.
        is_ready: bool,
    },
    /// The backup cannot use its snapshot directory.
    UnusableDirectory(DirectoryFault),
    /// The last attempt of the backup has failed for this reason, and no host has stored a snapshot since.
    FailedSnapshot(String),
    /// Another node holds this virtual IP too.
    SharedAddress(IpAddr),
    /// The machines with these MAC addresses answer for the virtual IP, and are none of the checked nodes.
    ForeignHolder(Vec<String>),
    /// No node holds this virtual IP.
    UnheldAddress(IpAddr),
    /// keepalived is in its FAULT state.
    VrrpFault,
    /// The database of an etcd member uses this percentage of its quota.
    QuotaNearlyFull(u8),
    /// The file system of a data directory is nearly full.
    DiskNearlyFull {
        /// The data directory.
        path: String,
        /// The usage as `df` shows it.
        percent: u8,
    },
    /// An API server has run for this many days.
    LoopbackExpires(u64),
    /// The process still runs this program or library, which an update has replaced.
    RestartPending(String),
    /// An API server connects to all members of etcd, so the failure of any member affects it.
    LacksProxy {
        /// True if the API server uses the proxy after its next start.
        is_in_unit: bool,
    },
    /// The monitor of a load balancer gets no answer from that of another node.
    SilentPeer {
        /// The name of the other node.
        peer: String,
        /// The address and the error.
        detail: String,
    },
    /// The backend of this name gets no new clients, because its host does not reach Services.
    Withholds(String),
    /// A load balancer has nearly as many clients as it may have.
    NearlyFull(formats::balancer::Load),
    /// A kernel setting of a node does not have the value that pods need, or will lose it.
    Sysctl(Overridden),
    /// The last apply of a node pool has postponed work. The field describes the writes that Kubernetes has refused.
    RefusedWrites(String),
}

impl Problem {
    /// Creates a problem without a log line.
    pub fn new(host: &str, service: &str, fault: Fault) -> Self {
        Self { host: host.to_owned(), service: service.to_owned(), fault, log: None }
    }

    /// Adds the log line that best explains the problem. An exit for lack of space or memory becomes a fault of its own, since no
    /// restart repairs it.
    #[must_use]
    pub fn explained_by(self, log: &str) -> Self {
        let fault = match self.fault {
            Fault::Stopped | Fault::RestartLoop => {
                let line = Run::last(log).decisive_line().unwrap_or_default();
                Fault::of_exhaustion(&line).unwrap_or(self.fault)
            }
            other => other,
        };
        Self { fault, log: decisive_line(log), ..self }
    }
}

impl Fault {
    /// Recognises a lack of disk space or memory in log text.
    pub fn of_exhaustion(text: &str) -> Option<Self> {
        let text = text.to_lowercase();
        let has = |phrases: &[&str]| phrases.iter().any(|it| text.contains(it));
        if has(&["no space left on device", "disk quota exceeded"]) {
            return Some(Self::OutOfDisk);
        }
        has(&["oom killer", "oom-kill", "out of memory", "cannot allocate memory"])
            .then_some(Self::OutOfMemory)
    }

    /// Returns a fault if a database of this size is close to its quota.
    pub fn of_quota(size: u64, quota: u64) -> Option<Self> {
        nearly_full(size, quota).map(Self::QuotaNearlyFull)
    }

    /// Returns a fault if the file system of this directory is nearly full.
    pub fn of_disk(path: &str, used: u64, available: u64) -> Option<Self> {
        let percent = nearly_full(used, used.saturating_add(available))?;
        Some(Self::DiskNearlyFull { path: path.to_owned(), percent })
    }

    /// Returns a fault if the loopback certificate of an API server of this age has 90 days left or fewer.
    pub fn of_api_server_age(age: Duration) -> Option<Self> {
        let days = age.as_secs() / (24 * 60 * 60);
        (LOOPBACK_DAYS - 90 <= days).then_some(Self::LoopbackExpires(days))
    }

    /// Describes the fault without its measurements, as the end of a sentence about the service.
    pub fn headline(&self) -> String {
        match self {
            Self::Stopped => "does not run",
            Self::OutOfService { purpose: Purpose::Suspended, .. } => {
                "is out of service, because the host is suspended"
            }
            Self::OutOfService { purpose: Purpose::Leaving, .. } => {
                "is out of service, because Terraform was about to destroy the machine"
            }
            Self::RestartLoop => "exits at every start",
            Self::Unstable(_) => "keeps exiting",
            Self::Deviates(_) => Deviation::HEADLINE,
            Self::Overridden(_) => "has a drop-in that overrides its command or its environment",
            Self::DoubtfulSettings => "may run with settings that its files no longer have",
            Self::FailedWrite(_) => "is ready, but accepts no writes",
            Self::NoLeader => "has no leader that keeps its lease",
            Self::Frozen => "is frozen",
            Self::Disabled => "is disabled and will not start at the next boot",
            Self::NoAnswer => "does not answer",
            Self::NotReady(_) => "is not ready",
            Self::OutOfDisk => "exits because its disk is full",
            Self::ReadOnlyDisk => "exits because its disk is read-only",
            Self::OutOfMemory => "exits for lack of memory",
            Self::CutOff { from, evidence: Evidence::FailedCheck, .. } => {
                return format!("gets no passing health check from {from}");
            }
            Self::Unreached { peer, evidence: Evidence::FailedCheck, .. } => {
                return format!("gets no passing health check from {} {}", peer.role, peer.name);
            }
            Self::CutOff { from, evidence: Evidence::Unexplained, .. } => {
                return format!("cannot use {from}");
            }
            Self::CutOff { from, .. } => return format!("cannot reach {from}"),
            Self::Unreached { peer, .. } => {
                return format!("cannot reach {} {}", peer.role, peer.name);
            }
            Self::RefusedWrites(_) => "has postponed work, because Kubernetes has refused writes",
            Self::NoQuorum => "has no quorum",
            Self::Lags => "lacks writes that another member has, and serves stale data",
            Self::NoRunc => "cannot start containers without runc",
            Self::MissingProgram(_) => "could not start again",
            Self::LockedOut => "refuses the administrators",
            Self::Undecryptable { secret, .. } => return secret.to_string(),
            Self::UnusableDirectory(_) => "cannot use its snapshot directory",
            Self::FailedSnapshot(_) => "has failed to store its last snapshot",
            Self::SharedAddress(_) => "holds the virtual IP together with another node",
            Self::ForeignHolder(_) => "competes with an unknown machine for the virtual IP",
            Self::UnheldAddress(_) => "does not take the virtual IP, and no node holds it",
            Self::VrrpFault => "cannot take over the virtual IP",
            Self::NearlyFull(_) => "is close to its limit of connections",
            Self::QuotaNearlyFull(_) => "is close to its quota",
            Self::DiskNearlyFull { .. } => "is running out of disk space",
            Self::LoopbackExpires(_) => "needs a restart before its loopback certificate expires",
            Self::RestartPending(_) => "needs a restart to use updated packages",
            Self::LacksProxy { is_in_unit: true } => "needs a restart to use the etcd proxy",
            Self::LacksProxy { is_in_unit: false } => "does not use the etcd proxy",
            Self::SilentPeer { peer, .. } => {
                return format!("gets no answer from the monitor on {peer}");
            }
            Self::Withholds(backend) => {
                return format!("sends no new clients to the API server {backend}");
            }
            Self::Sysctl(it) if it.stops_traffic => {
                return format!("cannot route pod traffic without {}", it.needed);
            }
            Self::Sysctl(it) => return format!("needs {}, which is overridden", it.needed),
        }
        .to_owned()
    }

    pub(super) fn measurement(&self) -> Option<String> {
        Some(match self {
            Self::NotReady(checks) if !checks.is_empty() => {
                format!("failed checks: {}", List(checks))
            }
            Self::CutOff { detail, .. }
            | Self::Unreached { detail, .. }
            | Self::SilentPeer { detail, .. } => detail.clone(),
            Self::Withholds(_) => {
                "its host does not reach Services, so webhooks would fail".to_owned()
            }
            Self::SharedAddress(address) | Self::UnheldAddress(address) => address.to_string(),
            Self::ForeignHolder(links) => format!("MAC address {}", List(links)),
            Self::NearlyFull(load) => format!("{} of {}", load.clients, load.limit),
            Self::QuotaNearlyFull(percent) => format!("{percent} % used"),
            Self::DiskNearlyFull { path, percent } => format!("{percent} % used at {path}"),
            Self::LoopbackExpires(days) => format!("running for {days} of {LOOPBACK_DAYS} days"),
            Self::MissingProgram(path) => format!("{path} is missing"),
            Self::LockedOut => {
                "a role binding or the ClusterRole cluster-admin is missing".to_owned()
            }
            Self::Undecryptable { is_ready: true, .. } => {
                "after a restart, it would not become ready".to_owned()
            }
            Self::Undecryptable { is_ready: false, .. } => "it is not ready".to_owned(),
            Self::UnusableDirectory(fault) => fault.to_string(),
            Self::RestartPending(path) => format!("{path} was replaced"),
            Self::LacksProxy { .. } => {
                "without the proxy, the failure of any etcd member disrupts this API server"
                    .to_owned()
            }
            Self::Sysctl(it) => it.measurement(),
            Self::Unstable(restarts) => format!("{restarts} restarts"),
            Self::Deviates(deviation) => deviation.to_string(),
            Self::RefusedWrites(text)
            | Self::FailedSnapshot(text)
            | Self::FailedWrite(text)
            | Self::Overridden(text) => text.clone(),
            _ => return None,
        })
    }
}

/// Returns the usage in percent if it has reached the threshold.
fn nearly_full(used: u64, total: u64) -> Option<u8> {
    let percent = (u128::from(used) * 100).checked_div(total.into())?;
    (u128::from(formats::size::NEARLY_FULL_PERCENT) <= percent)
        .then(|| percent.try_into().unwrap_or(u8::MAX))
}

impl From<&Problem> for Finding {
    fn from(it: &Problem) -> Self {
        let measurement = it.fault.measurement().map(|it| format!(" ({it})")).unwrap_or_default();
        let log = it.log.as_ref().map(|line| format!("; its log says: {line}")).unwrap_or_default();
        Self::on(&it.host, format!("{} {}{measurement}{log}", it.service, it.fault.headline()))
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Finding::from(self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_from_four_fifths() {
        assert_eq!(Fault::of_quota(799, 1000), None);
        assert_eq!(Fault::of_quota(890, 1000), Some(Fault::QuotaNearlyFull(89)));
        assert_eq!(Fault::of_quota(u64::MAX, 0), None);
        assert_eq!(Fault::of_disk("/data", 79, 21), None);
        let full = Fault::DiskNearlyFull { path: "/data".to_owned(), percent: 100 };
        assert_eq!(Fault::of_disk("/data", 80, 0), Some(full));
    }

    #[test]
    fn warns_90_days_before_loopback_expires() {
        let after = |days: u64| Fault::of_api_server_age(Duration::from_hours(days * 24));
        assert_eq!((after(1005), after(1006)), (None, Some(Fault::LoopbackExpires(1006))));
    }

    #[test]
    fn leaves_exhaustion_to_user() {
        let explained = |line: &str| {
            let log = format!("{line}\nha-agent: x.service has ended: exit status 2\n");
            Problem::new("c", "x.service", Fault::RestartLoop).explained_by(&log)
        };
        assert_eq!(explained("panic: write db: no space left on device").fault, Fault::OutOfDisk);
        assert_eq!(explained("fatal error: runtime: out of memory").fault, Fault::OutOfMemory);
        let other = explained("panic: bad");
        assert_eq!(
            other.to_string(),
            "c: x.service exits at every start; its log says: panic: bad"
        );
        assert!(other.fault.is_repairable() && !Fault::OutOfDisk.is_repairable());
    }
}
