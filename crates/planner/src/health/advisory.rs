//! Advice about a whole resource that works.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use formats::service::AGENT_STATE;
use formats::size::Size;

use super::clocks::Offset;
use crate::control_plane::ClusterWork;
use crate::name::List;

/// A piece of advice. Its `Display` states the problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Advisory {
    /// The clock of this host differs from those of the other hosts.
    Clock(String, Offset),
    /// The clocks of the hosts differ from that of the provider by more than certificates tolerate.
    LocalClock(Offset),
    /// The disk on which the agent of this host keeps its locks and records is full.
    FullDisk(String),
    /// That disk of this host is read-only.
    ReadOnlyDisk(String),
    /// The disk with the audit log of this host is full or read-only.
    UnwritableAuditLog(String),
    /// The audit log of this host was deleted while its API server ran.
    DeletedAuditLog(String),
    /// A connection to the virtual IP gets no answer, although its holder serves.
    BlockedAddress {
        /// The virtual IP, with the port of the load balancer.
        address: SocketAddr,
        /// The host that holds the address.
        holder: String,
        /// The other hosts, which have tried to connect.
        standbys: Vec<String>,
    },
    /// An operator has suspended this host.
    Suspended(String),
    /// No member of the etcd cluster has the settings of a backup.
    NoBackup,
    /// Each snapshot of a backup is on the disk of only one host.
    SingleCopy,
    /// The snapshots of a backup are only on the disks of the cluster's hosts.
    LocalSnapshots,
    /// These hosts have deleted snapshots for lack of disk space, which the retention would have kept.
    ShortHistory(Vec<String>),
    /// The Service `kubernetes` leads straight to the API servers. That matters only in a cluster with nodes.
    DirectService,
    /// The API servers on some hosts cannot reach Services, because those hosts are not nodes.
    UnreachedExtensions {
        /// The hosts.
        hosts: Vec<String>,
        /// The webhooks and aggregated APIs that are in Services.
        extensions: Vec<String>,
    },
    /// The control plane has no `recovery_recipients`.
    NoRecoveryBundle,
    /// The last apply of the control plane has left this work, for this cause. A plan shows it as drift.
    PostponedWork(ClusterWork, String),
    /// The hosts of etcd have cleared the alarm NOSPACE by themselves, this long ago.
    ClearedAlarm(String),
    /// These hosts have defragmented a mostly empty database near its quota, the last of them this long ago.
    ShrunkDatabase(Vec<String>, String),
    /// This host does not take its step towards clearing the alarm NOSPACE, for this reason.
    HinderedRecovery(String, String),
    /// Restores, repairs or removals have set these directories of this host aside. Each has its size in bytes.
    SetAside(String, BTreeMap<String, u64>),
    /// The previous CA of a rotation is still trusted.
    OpenCaRotation,
}

impl Advisory {
    /// Returns the title of a plan's warning, or `None` for advice that only `status` gives. The title names no resource, so that
    /// Terraform merges the warnings of all resources on a host.
    pub fn title(&self) -> Option<String> {
        match self {
            Self::Clock(host, _) => {
                Some(format!("The clock of {host} differs from those of the other hosts"))
            }
            Self::LocalClock(_) => {
                Some("The clocks of the hosts differ from that of this machine".to_owned())
            }
            Self::FullDisk(host) => Some(format!("The disk of {host} is full")),
            Self::ReadOnlyDisk(host) => Some(format!("The disk of {host} is read-only")),
            Self::UnwritableAuditLog(host) | Self::DeletedAuditLog(host) => {
                Some(format!("The API server on {host} loses its audit events"))
            }
            Self::BlockedAddress { address, .. } => {
                Some(format!("The virtual IP {} is not reachable", address.ip()))
            }
            Self::Suspended(host) => Some(format!("The host {host} is suspended")),
            Self::NoBackup
            | Self::SingleCopy
            | Self::LocalSnapshots
            | Self::ShortHistory(_)
            | Self::DirectService
            | Self::UnreachedExtensions { .. }
            | Self::NoRecoveryBundle
            | Self::PostponedWork(..)
            | Self::ClearedAlarm(_)
            | Self::ShrunkDatabase(..)
            | Self::HinderedRecovery(..)
            | Self::SetAside(..)
            | Self::OpenCaRotation => None,
        }
    }

    /// Returns the consequence and the next action.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::Clock(..) => {
                "Above 5 minutes, other hosts reject its new certificates and tokens. Run `timedatectl set-ntp true` on that host."
            }
            Self::LocalClock(_) => {
                "An apply can repair services, but issues no certificate. Run `timedatectl set-ntp true` on the machine whose time is wrong."
            }
            Self::FullDisk(_) => {
                "An apply treats a host on which it cannot write as unreachable. Free space on that disk, or enlarge it."
            }
            Self::ReadOnlyDisk(_) => {
                "An apply treats a host on which it cannot write as unreachable. Look for disk errors with `dmesg` there, and repair or replace the host."
            }
            Self::UnwritableAuditLog(_) => {
                "The API server keeps serving, but its events are lost. Free space on that disk, or mount it for writing."
            }
            Self::DeletedAuditLog(_) => {
                "The API server keeps serving, but its events are lost. Run `terraform-provider-ha restart control-plane`, which creates the file again."
            }
            Self::BlockedAddress { .. } => {
                "Unless a firewall admits only your clients, they cannot connect either. Allow the virtual IP for each load balancer in the port security of OpenStack or the IP filter of Proxmox, and its port in the firewalls. The guide \"Load balancer\" has the settings."
            }
            Self::Suspended(_) => {
                "It counts as a failed host, and no apply starts its services. `terraform-provider-ha resume HOST` puts it back into service."
            }
            Self::NoBackup => {
                "Deleted or lost data cannot be restored. Remove `backup = null` from the module, or add an `ha_etcd_backup`."
            }
            Self::SingleCopy => {
                "The leader's host takes them, so all may be lost with it. Remove `every_member = false` from the backup, or use a `store`."
            }
            Self::LocalSnapshots => {
                "They are lost if all hosts are. Copy them elsewhere too, or set a `store` in the backup."
            }
            Self::ShortHistory(_) => {
                "Each new snapshot replaces an old one, so that etcd and the kubelet keep enough room. Enlarge the disk, lower `retention`, or set a `store` or another `directory` in the backup."
            }
            Self::DirectService => {
                "If a host dies, their watches wait 45 s. Set `service_through_load_balancer = true` in the module, or `service_endpoints`."
            }
            Self::UnreachedExtensions { .. } => {
                "Requests that need them fail, and a webhook with `failurePolicy: Ignore` is skipped. Set `control_plane_as_nodes = true` in the module, unless your network routes Services to those hosts."
            }
            Self::PostponedWork(work, _) => work.advice(),
            Self::ClearedAlarm(_) => {
                "Writes failed until then. Look for a client that often rewrites large objects, or raise `quota_backend_bytes`."
            }
            Self::ShrunkDatabase(..) => {
                "If that recurs, look for a client that often rewrites large objects, or raise `quota_backend_bytes`."
            }
            Self::SetAside(..) => {
                "Nothing uses or deletes that data. Delete it once you no longer need it."
            }
            Self::OpenCaRotation => {
                "Once all clients use the new CA, set `trust_previous_ca = false` for this resource, and apply. For etcd, the module calls it `etcd_trust_previous_ca`."
            }
            Self::HinderedRecovery(..) => "It tries again within five minutes.",
            Self::NoRecoveryBundle => {
                "If all nodes are lost, so are the CAs and the key of the Secrets. Add a key to `recovery_recipients`."
            }
        }
    }
}

impl fmt::Display for Advisory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clock(host, offset) => {
                write!(f, "{host}: its clock is {offset} those of the other hosts")
            }
            Self::LocalClock(offset) => {
                write!(f, "the clocks of the hosts are {offset} that of this machine")
            }
            Self::FullDisk(host) => write!(f, "{host}: the disk with {AGENT_STATE} is full"),
            Self::ReadOnlyDisk(host) => {
                write!(f, "{host}: the disk with {AGENT_STATE} is read-only")
            }
            Self::UnwritableAuditLog(host) => {
                write!(f, "{host}: the disk with the audit log in /var/log is full or read-only")
            }
            Self::DeletedAuditLog(host) => {
                write!(f, "{host}: the audit log in /var/log was deleted")
            }
            Self::BlockedAddress { address, holder, standbys } => write!(
                f,
                "the virtual IP is on {holder}, but {address} answers neither {} nor this machine",
                List(standbys)
            ),
            Self::Suspended(host) => write!(f, "{host} is suspended"),
            Self::NoBackup => f.write_str("the cluster has no backup"),
            Self::SingleCopy => f.write_str("each snapshot is on the disk of only one host"),
            Self::LocalSnapshots => {
                f.write_str("the snapshots are only on the hosts of the cluster")
            }
            Self::ShortHistory(hosts) => write!(
                f,
                "the history of snapshots on {} is shorter than configured, for lack of disk space",
                List(hosts)
            ),
            Self::DirectService => {
                f.write_str("pods reach the API servers without the load balancers")
            }
            Self::UnreachedExtensions { hosts, extensions } => write!(
                f,
                "the API servers on {} cannot reach {}, because their hosts are not nodes",
                List(hosts),
                List(extensions)
            ),
            Self::PostponedWork(work, cause) => {
                write!(f, "{work}. {}", cause.trim_end_matches('.'))
            }
            Self::ClearedAlarm(ago) => {
                write!(f, "etcd was full, and its hosts freed space and cleared the alarm {ago}")
            }
            Self::ShrunkDatabase(hosts, ago) => write!(
                f,
                "a mostly empty database neared the quota, and was defragmented on {} {ago}",
                List(hosts)
            ),
            Self::HinderedRecovery(host, reason) => {
                write!(f, "{host} does not free etcd's space by itself: {reason}")
            }
            Self::SetAside(host, sizes) => {
                let all: Vec<_> =
                    sizes.iter().map(|(path, size)| format!("{path} ({})", Size(*size))).collect();
                write!(f, "{host} has data that was set aside: {}", List(&all))
            }
            Self::OpenCaRotation => {
                f.write_str("a CA rotation is still open, so the previous CA is still trusted")
            }
            Self::NoRecoveryBundle => f.write_str("the keys have no recovery bundle"),
        }
    }
}
