//! The reasons why an operation does not go on.

use formats::defragmentation::Shortage;

use super::LayerName;
use crate::Next;
use crate::name::List;
use crate::undecryptable::UndecryptableSecret;

/// A refusal. Each message ends with the next action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Too few hosts of a layer would go on working.
    #[error("without {}, {layer} would have {remaining} of the {needed} working hosts that it needs. {}", List(.leaving), repair_or_grow(.failed))]
    TooFew {
        /// The layer that would fail, or lose its last reserve.
        layer: LayerName,
        /// The hosts that were to stop.
        leaving: Vec<String>,
        /// The other hosts that do not work.
        failed: Vec<String>,
        /// The number of working hosts that would remain.
        remaining: usize,
        /// The number of working hosts that must remain.
        needed: usize,
    },
    /// No host with the keys of a control plane is known to remain.
    #[error(
        "no host that keeps the keys of {0} answers. Bring one back, or set `recover_from` to the latest `recovery_bundle`"
    )]
    LastKeys(LayerName),
    /// etcd has the alarm CORRUPT.
    #[error("{0} has the alarm CORRUPT. Run `terraform apply` first, which repairs the members")]
    Corrupt(LayerName),
    /// An API server that starts would not become ready.
    #[error("{}", .0.refusal())]
    Undecryptable(UndecryptableSecret),
    /// A host on which the operation has to work does not answer.
    #[error("{0} does not answer. Restore the connection, or leave that host out")]
    Unreachable(String),
    /// No host of the cluster answers, so nothing is known about it.
    #[error(
        "no host of the cluster answers. Restore the connection, for example through the bastion"
    )]
    NoHostAnswers,
    /// The provider cannot reach a host, but the cluster may still be using it.
    #[error(
        "{0} does not answer, but may still be serving the cluster. Restore the connection, or switch the machine off"
    )]
    ServesUnseen(String),
    /// A host on which the operation has to work is suspended.
    #[error("{0} is suspended. Run `terraform-provider-ha resume {0}` first")]
    Suspended(String),
    /// A service does not work, before or after a step.
    #[error("{layer} does not serve on {host}. `terraform-provider-ha status` shows the cause")]
    NotServing {
        /// The layer of the service.
        layer: LayerName,
        /// The host of the service.
        host: String,
    },
    /// The disk of a member is too small for its defragmentation.
    #[error(
        "the disk of {host} has no room for a copy of the database: {shortage}. Free space there"
    )]
    NoRoom {
        /// The host of the member.
        host: String,
        /// The missing space.
        shortage: Shortage,
    },
    /// A defragmentation has not ended the alarm NOSPACE.
    #[error(
        "etcd still refuses writes, because the database on {} is not known to leave a fifth of the quota free. Run `terraform apply`, which also \
         compacts the history, and raise `quota_backend_bytes` if that is not enough", List(.0)
    )]
    StillFull(Vec<String>),
    /// The pods of a node cannot be moved.
    #[error(
        "{0} is a Kubernetes node, but no API server answers to drain it or to uncordon it. Repair the control plane first"
    )]
    NoApi(String),
    /// The kubelet of a returning node does not work.
    #[error(
        "the node {0} has not become ready, and stays cordoned. `terraform apply` repairs and uncordons it"
    )]
    NodeNotReady(String),
    /// The etcd cluster has no backup of the requested name, or several to choose from.
    #[error("{}", choose_backup(.layer, .found))]
    WhichBackup {
        /// The etcd cluster.
        layer: LayerName,
        /// The names of its backups.
        found: Vec<String>,
    },
}

impl Refusal {
    /// Returns a wait while the cause may pass by itself, as when a service is starting. Otherwise returns the refusal.
    pub(super) fn or_wait<S>(self, is_overdue: bool) -> Next<S, Self> {
        let awaited = match &self {
            Self::TooFew { layer, failed, .. } if !failed.is_empty() => {
                Some(format!("{layer} to serve on {}", List(failed)))
            }
            Self::NotServing { layer, host } => Some(format!("{layer} to serve on {host}")),
            Self::NodeNotReady(host) => Some(format!("the node {host} to become ready")),
            Self::NoApi(_) => Some("an API server to answer".to_owned()),
            _ => None,
        };
        match awaited {
            Some(awaited) if !is_overdue => Next::Wait(awaited),
            _ => Next::Refuse(self),
        }
    }
}

fn repair_or_grow(failed: &[String]) -> String {
    if failed.is_empty() {
        return "Take fewer hosts out at once, or add hosts first".to_owned();
    }
    format!(
        "Repair or resume {} first; `terraform-provider-ha status` shows the cause",
        List(failed)
    )
}

fn choose_backup(layer: &LayerName, found: &[String]) -> String {
    if found.is_empty() {
        return format!(
            "{layer} has no backup. Remove `backup = null` from the module, or add an `ha_etcd_backup`, and apply"
        );
    }
    format!(
        "{layer} has these backups: {}. Choose one with the attribute `backup`, or with `--backup` on the command line",
        List(found)
    )
}
