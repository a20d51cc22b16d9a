//! The Kubernetes names and the settings that a node pool writes and the agent reads.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The annotation with the digest of an object that a pool has applied. An object without it belongs to somebody else.
pub const DIGEST_ANNOTATION: &str = "terraform-ha.io/digest";

/// Name of the Lease in `kube-system` through which approvers take turns. Without the Lease they approve nothing.
pub const APPROVER_LEASE: &str = "ha-kubelet-approver";

/// The label with the address of a node. The admission plugin NodeRestriction keeps kubelets from setting it.
pub const ADDRESS_LABEL: &str = "node-restriction.kubernetes.io/ha-address";

/// The label of a pool's nodes whose addresses a cloud controller manager sets. Their kubelets ask for all of these addresses.
pub const CLOUD_LABEL: &str = "node-restriction.kubernetes.io/ha-cloud-provider";

/// The settings file of a node's proxy for the API. The proxy rereads it while it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiProxy {
    /// The addresses of the API servers, the preferred one first.
    pub servers: Vec<SocketAddr>,
    /// The endpoint of the cluster, as `host:port`. The proxy uses it while no API server in the list passes its checks.
    pub endpoint: String,
    /// The path of the cluster's CA bundle.
    pub ca: String,
}

/// Formats an address as a label value, which cannot contain colons.
pub fn address_label(address: IpAddr) -> String {
    match address {
        IpAddr::V4(it) => it.to_string(),
        IpAddr::V6(it) => it.segments().map(|it| format!("{it:x}")).join("-"),
    }
}
