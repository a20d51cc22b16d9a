//! What a node pool writes into the cluster, and the approver of serving certificates reads.

use std::net::IpAddr;

/// The Lease in `kube-system` that approvers take turns by. Without it they approve nothing.
pub const APPROVER_LEASE: &str = "ha-kubelet-approver";

/// The label with the address of a node. The admission plugin NodeRestriction keeps kubelets from setting it.
pub const ADDRESS_LABEL: &str = "node-restriction.kubernetes.io/ha-address";

/// An address as the value of a label, which has no colons.
pub fn address_label(address: IpAddr) -> String {
    match address {
        IpAddr::V4(it) => it.to_string(),
        IpAddr::V6(it) => it.segments().map(|it| format!("{it:x}")).join("-"),
    }
}
