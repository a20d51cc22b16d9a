//! Kubernetes names that a node pool writes and the approver of kubelet serving certificates reads.

use std::net::IpAddr;

/// Name of the Lease in `kube-system` through which approvers take turns. Without the Lease they approve nothing.
pub const APPROVER_LEASE: &str = "ha-kubelet-approver";

/// The label with the address of a node. The admission plugin NodeRestriction keeps kubelets from setting it.
pub const ADDRESS_LABEL: &str = "node-restriction.kubernetes.io/ha-address";

/// The label of a pool's nodes whose addresses a cloud controller manager sets. Their kubelets ask for all of these addresses.
pub const CLOUD_LABEL: &str = "node-restriction.kubernetes.io/ha-cloud-provider";

/// Formats an address as a label value, which cannot contain colons.
pub fn address_label(address: IpAddr) -> String {
    match address {
        IpAddr::V4(it) => it.to_string(),
        IpAddr::V6(it) => it.segments().map(|it| format!("{it:x}")).join("-"),
    }
}
