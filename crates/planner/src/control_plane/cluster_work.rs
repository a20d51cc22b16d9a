//! The work of an apply that needs writes to the Kubernetes API. If Kubernetes refuses them, the apply succeeds without that work, so that
//! the load balancers and the nodes are still repaired (ADR 0038).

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
}

impl ClusterWork {
    /// Returns the title of the warning of an apply that postpones the work.
    pub fn title(self) -> &'static str {
        match self {
            Self::Bindings => "The role bindings of the control plane are not restored yet",
            Self::Election => "The controllers cannot elect a leader",
            Self::Rewrite => "Some Secrets are not encrypted again yet",
            Self::RetiredCas => "Aggregated API servers still accept a retired CA",
        }
    }

    /// Returns the consequence and the next action.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Bindings => {
                "Repair the webhook, or exempt the bindings from the policy, and apply again. Until then, the administrators may be locked out."
            }
            Self::Election => {
                "Repair the webhook or policy, or exempt the Leases in kube-system from it, and apply again. Until then, no pod is created or scheduled."
            }
            Self::Rewrite => {
                "Remove that cause, and apply again. Until then, the API servers keep the previous keys, and the rotation is not finished."
            }
            Self::RetiredCas => {
                "Allow updates of the ConfigMap kube-system/extension-apiserver-authentication, and apply again."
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
        })
    }
}
