//! The work of an apply that needs writes to the Kubernetes API or to etcd, or a snapshot. If that fails, the apply succeeds without the
//! work, so that the load balancers and the nodes are still repaired (ADR 0038).

use std::fmt;

use serde::{Deserialize, Serialize};

/// A kind of work that an apply may postpone. The nodes' journals store these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterWork {
    /// The role bindings of the administrators and of the API servers' kubelet client.
    Bindings,
    /// The election of leaders among the controller managers and the schedulers.
    Election,
    /// The encryption of all Secrets with the current key.
    Rewrite,
    /// The removal of retired CAs from the ConfigMap of aggregated API servers.
    RetiredCas,
    /// The update of the recovery bundle in etcd.
    EtcdBundle,
    /// The snapshots that follow a change of the recovery bundle.
    Snapshot,
}

impl ClusterWork {
    /// Returns the title of the warning of an apply that postpones the work.
    pub fn title(self) -> &'static str {
        match self {
            Self::Bindings => "The role bindings of the control plane are not restored yet",
            Self::Election => "The controllers cannot elect a leader",
            Self::Rewrite => "Some Secrets are not encrypted again yet",
            Self::RetiredCas => "Aggregated API servers still accept a retired CA",
            Self::EtcdBundle => "The recovery bundle in etcd is not updated yet",
            Self::Snapshot => "No snapshot has the current recovery bundle yet",
        }
    }

    /// Returns the consequence and the next action.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Bindings => {
                "Repair the webhook, or exempt the bindings from the policy, and apply again. Until then, the administrators may be locked out."
            }
            Self::Election => {
                "Remove that cause, and apply again. For a webhook or a policy, it is enough to exempt the Leases in kube-system. Until then, no pod is created or scheduled."
            }
            Self::Rewrite => {
                "Remove that cause, and apply again. Until then, the API servers keep the previous keys, and the rotation is not finished."
            }
            Self::RetiredCas => {
                "Allow updates of the ConfigMap kube-system/extension-apiserver-authentication, and apply again."
            }
            Self::EtcdBundle => {
                "Repair etcd, and apply again. Until then, a rotation does not switch to its new keys, and a recovery may need `recovery_bundle` from the state."
            }
            Self::Snapshot => {
                "Remove that cause, and apply again. Until the next snapshot, a recovery needs `recovery_bundle` from the state."
            }
        }
    }
}

/// States what is left to do.
impl fmt::Display for ClusterWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bindings => "the role bindings of the control plane are not restored",
            Self::Election => "the controllers had no leader after the last apply",
            Self::Rewrite => "some Secrets are not encrypted again with the current key",
            Self::RetiredCas => "aggregated API servers accept a retired CA",
            Self::EtcdBundle => "the recovery bundle in etcd is not updated",
            Self::Snapshot => {
                "the snapshot after the last change of the recovery bundle is missing"
            }
        })
    }
}
