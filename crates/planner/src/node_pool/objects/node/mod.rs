//! Node objects, and the merge patches that change them.

mod registration;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use formats::kubernetes::ObjectKey;
use serde_json::{Value, json};

pub use self::registration::{NodeRegistration, Registration, Taint, ZONE_LABEL};
use crate::host::MachineId;
use crate::kubernetes::{Metadata as _, ObjectMeta, all_nodes, api_types};
use crate::node_pool::Cordon;

/// Label with the name of the node's pool. Kubelets are not allowed to set labels with this prefix.
const POOL_LABEL: &str = "node-restriction.kubernetes.io/ha-pool";
/// Key of the taint that a cloud controller manager removes once it has initialised the node.
pub const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Annotation with the digest of the CA bundle that the kubelet was started with.
pub const STARTED_WITH: &str = "terraform-ha.io/ca";
/// Annotation with the endpoint of the kubelet. During a switch it has both endpoints, separated by a space.
pub const ENDPOINTS: &str = "terraform-ha.io/endpoints";

/// The resource that drains a node. Each resource undoes only its own cordon.
#[derive(Clone, Copy, Debug)]
pub enum Drainer {
    /// The node's `ha_node_pool`.
    Pool,
    /// An `ha_maintenance` resource.
    Maintenance,
}

impl Drainer {
    fn annotation(self) -> &'static str {
        match self {
            Self::Pool => "terraform-ha.io/drain",
            Self::Maintenance => "terraform-ha.io/maintenance",
        }
    }
}

api_types! {
    /// A Node object. The default value stands for an object that does not exist.
    pub struct Node {
        pub metadata: ObjectMeta,
        spec: Spec,
        status: Status,
    }

    struct Spec {
        unschedulable: bool,
        taints: Vec<Taint>,
        #[serde(rename = "providerID")]
        provider_id: String,
    }

    struct Status {
        conditions: Vec<Condition>,
        addresses: Vec<Address>,
        node_info: Info,
    }

    struct Condition {
        #[serde(rename = "type")]
        kind: String,
        status: String,
        message: String,
        last_heartbeat_time: String,
    }

    struct Address {
        #[serde(rename = "type")]
        kind: String,
        address: String,
    }

    struct Info {
        #[serde(rename = "machineID")]
        machine_id: String,
        #[serde(rename = "bootID")]
        boot_id: String,
        kubelet_version: String,
    }
}

impl Node {
    /// Returns the key of a Node object.
    pub fn key(name: &str) -> ObjectKey {
        all_nodes().object(name)
    }

    /// Returns the version that the kubelet has reported, such as `v1.34.4`.
    pub fn kubelet_version(&self) -> &str {
        &self.status.node_info.kubelet_version
    }

    /// Returns the node's first address of the type `InternalIP`.
    pub fn internal_address(&self) -> Option<&str> {
        self.status
            .addresses
            .iter()
            .find(|it| it.kind == "InternalIP")
            .map(|it| it.address.as_str())
    }

    /// Returns true if the cluster has this object.
    pub fn exists(&self) -> bool {
        !self.name().is_empty()
    }

    /// Returns the node's name in Kubernetes.
    pub fn name(&self) -> &str {
        self.metadata.name()
    }

    /// Returns the name of the pool that the node belongs to.
    pub fn pool(&self) -> Option<&str> {
        self.metadata.label(POOL_LABEL)
    }

    /// Returns the label selector for the nodes of these pools.
    pub fn of_pools(pools: &[&str]) -> String {
        format!("{POOL_LABEL} in ({})", pools.join(","))
    }

    /// Returns the patch that changes the pool's name in the node's label, and nothing else.
    pub fn rename_pool(pool: &str) -> Value {
        json!({ "metadata": { "labels": { POOL_LABEL: pool } } })
    }

    /// Returns the value of an annotation, or an empty string if it is not set.
    pub fn annotation(&self, name: &str) -> &str {
        self.metadata.annotation(name).unwrap_or_default()
    }

    /// Returns the machine ID that the kubelet has reported.
    pub fn machine(&self) -> Option<MachineId> {
        let id = &self.status.node_info.machine_id;
        (!id.is_empty()).then(|| MachineId(id.clone()))
    }

    /// Returns true if the kubelet has reported its status since the host booted, and since [`Node::clear_boot_id`] was applied.
    pub fn has_reported(&self, boot_id: &str) -> bool {
        !boot_id.is_empty() && self.status.node_info.boot_id == boot_id
    }

    /// Returns a status patch that clears the boot ID, to be applied while the kubelet is stopped. The old conditions remain for a
    /// minute, and would otherwise be mistaken for a report from the restarted kubelet.
    pub fn clear_boot_id() -> Value {
        json!({ "status": { "nodeInfo": { "bootID": "" } } })
    }

    fn ready_condition(&self) -> Option<&Condition> {
        self.status.conditions.iter().find(|it| it.kind == "Ready")
    }

    /// Returns true if the node's Ready condition is true.
    pub fn is_ready(&self) -> bool {
        self.ready_condition().is_some_and(|it| it.status == "True")
    }

    /// Returns true if the kubelet is reporting its status, whether ready or not.
    pub fn is_alive(&self) -> bool {
        self.is_ready() || self.ready_condition().is_some_and(|it| it.status == "False")
    }

    /// Returns the time of the kubelet's last report, or an empty string.
    pub fn heartbeat(&self) -> &str {
        self.ready_condition().map_or("", |it| it.last_heartbeat_time.as_str())
    }

    /// Returns the message of the Ready condition.
    pub fn message(&self) -> &str {
        self.ready_condition().map_or("", |it| it.message.as_str())
    }

    /// Returns true if a missing network add-on is the only reason why the node is not Ready. With several reasons, the message would
    /// begin with a bracket.
    pub fn awaits_network(&self) -> bool {
        self.message().starts_with("container runtime network not ready")
    }

    /// Returns true if the node has a taint with this key.
    pub fn has_taint(&self, key: &str) -> bool {
        self.spec.taints.iter().any(|it| it.key() == key)
    }

    /// Returns true if the node waits for a cloud controller manager, which is usually installed after the first nodes.
    pub fn awaits_cloud_controller(&self) -> bool {
        self.has_taint(UNINITIALIZED)
    }

    /// Returns true if the node waits for a cloud controller manager and has no IP address yet. Without an IP address, a kubelet does not
    /// request its serving certificate.
    pub fn awaits_addresses(&self) -> bool {
        self.awaits_cloud_controller()
            && !self.status.addresses.iter().any(|it| it.address.parse::<IpAddr>().is_ok())
    }

    /// Returns the progress of the drain that `by` has begun. `kubectl uncordon` resets it to `None`, but leaves the annotation.
    ///
    /// If someone else has cordoned the node before the drain, a later cordon revives that annotation. So `Drained` is no proof that
    /// the node has no pods.
    pub fn cordon(&self, by: Drainer) -> Cordon {
        let note = self.annotation(by.annotation());
        let is_outdated = !note.ends_with(",keep") && self.has_foreign_cordon(by);
        if !self.spec.unschedulable || is_outdated {
            return Cordon::None;
        }
        match note.split(',').next() {
            Some("draining") => Cordon::Draining,
            Some("drained") => Cordon::Drained,
            _ => Cordon::None,
        }
    }

    /// Returns true if the API server has recorded that the cordon and the annotation of `by` come from different clients.
    fn has_foreign_cordon(&self, by: Drainer) -> bool {
        let note = format!("f:{}", by.annotation());
        let fields = self.metadata.writers().map(|(_, fields)| fields);
        let mut cordons =
            fields.filter(|it| it["f:spec"]["f:unschedulable"].is_object()).peekable();
        cordons.peek().is_some()
            && cordons.all(|it| it["f:metadata"]["f:annotations"][&note].is_null())
    }

    /// Returns the patch that records the progress of a drain and sets the cordon. A node that someone else had already cordoned stays
    /// cordoned afterwards.
    pub fn set_cordon(&self, by: Drainer, cordon: Cordon) -> Value {
        let stays = match self.cordon(by) {
            Cordon::None => self.spec.unschedulable,
            _ => self.annotation(by.annotation()).ends_with(",keep"),
        };
        let keep = if stays { ",keep" } else { "" };
        let note = match cordon {
            Cordon::None => None,
            Cordon::Draining => Some(format!("draining{keep}")),
            Cordon::Drained => Some(format!("drained{keep}")),
        };
        json!({
            "metadata": { "annotations": { by.annotation(): note } },
            "spec": { "unschedulable": stays || note.is_some() },
        })
    }
}
