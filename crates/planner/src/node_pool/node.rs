//! Accessors for Node objects and their pods, and the merge patches that change Node objects.

use std::collections::BTreeMap;
use std::net::IpAddr;

use formats::node::{ADDRESS_LABEL, address_label};
use serde_json::{Map, Value, json};

use super::Cordon;
use crate::host::MachineId;

/// Label with the name of the node's pool. Kubelets are not allowed to set labels with this prefix.
const POOL_LABEL: &str = "node-restriction.kubernetes.io/ha-pool";
/// Annotation that lists the labels and taints that the pool has set, so that the pool never removes any others.
const MANAGED: &str = "terraform-ha.io/managed";
/// Annotation with the digest of the CA bundle that the kubelet was started with.
pub const STARTED_WITH: &str = "terraform-ha.io/ca";

/// The labels and taints that a pool sets on its Node objects.
#[derive(Clone, Debug, Default)]
pub struct Registration {
    /// Name of the pool.
    pub pool: String,
    /// The configured labels.
    pub labels: BTreeMap<String, String>,
    /// The configured taints, in the JSON form of the Kubernetes API.
    pub taints: Vec<Value>,
}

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

/// A Node object as JSON. JSON null means that the object does not exist.
#[derive(Clone, Debug, Default)]
pub struct Node(pub Value);

/// Returns the elements of a JSON array, or an empty slice if the array is missing.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a JSON string, or an empty string if it is missing.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Node {
    /// Returns the node's name in Kubernetes.
    pub fn name(&self) -> &str {
        text(&self.0["metadata"]["name"])
    }

    /// Returns the name of the pool that the node belongs to.
    pub fn pool(&self) -> Option<&str> {
        self.0["metadata"]["labels"][POOL_LABEL].as_str()
    }

    /// Returns the value of an annotation, or an empty string if it is not set.
    pub fn annotation(&self, name: &str) -> &str {
        text(&self.0["metadata"]["annotations"][name])
    }

    /// Returns the machine ID that the kubelet has reported.
    pub fn machine(&self) -> Option<MachineId> {
        let id = text(&self.0["status"]["nodeInfo"]["machineID"]);
        (!id.is_empty()).then(|| MachineId(id.to_owned()))
    }

    /// Returns true if the kubelet has reported its status since the host booted, and since [`Node::clear_boot_id`] was applied.
    pub fn has_reported(&self, boot_id: &str) -> bool {
        self.0["status"]["nodeInfo"]["bootID"] == boot_id
    }

    /// Returns a status patch that clears the boot ID, to be applied while the kubelet is stopped. The old conditions remain for a
    /// minute, and would otherwise be mistaken for a report from the restarted kubelet.
    pub fn clear_boot_id() -> Value {
        json!({ "status": { "nodeInfo": { "bootID": "" } } })
    }

    fn condition(&self) -> &Value {
        items(&self.0["status"]["conditions"])
            .iter()
            .find(|it| it["type"] == "Ready")
            .unwrap_or(&Value::Null)
    }

    /// Returns true if the node's Ready condition is true.
    pub fn is_ready(&self) -> bool {
        self.condition()["status"] == "True"
    }

    /// Returns true if the kubelet is reporting its status, whether ready or not.
    pub fn is_alive(&self) -> bool {
        self.is_ready() || self.condition()["status"] == "False"
    }

    /// Returns the message of the Ready condition.
    pub fn message(&self) -> &str {
        text(&self.condition()["message"])
    }

    /// Returns true if a missing network add-on is the only reason why the node is not Ready. With several reasons, the message would
    /// begin with a bracket.
    pub fn awaits_network(&self) -> bool {
        self.message().starts_with("container runtime network not ready")
    }

    /// Returns the progress of the drain that `by` has begun. `kubectl uncordon` resets it to `None`.
    pub fn cordon(&self, by: Drainer) -> Cordon {
        match self.annotation(by.annotation()).split(',').next() {
            _ if self.0["spec"]["unschedulable"] != true => Cordon::None,
            Some("draining") => Cordon::Draining,
            Some("drained") => Cordon::Drained,
            _ => Cordon::None,
        }
    }

    /// Returns the patch that records the progress of a drain and sets the cordon. A node that someone else had already cordoned stays
    /// cordoned afterwards.
    pub fn set_cordon(&self, by: Drainer, cordon: Cordon) -> Value {
        let stays = match self.cordon(by) {
            Cordon::None => self.0["spec"]["unschedulable"] == true,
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

    /// Returns the patch that sets the pool's labels and taints and keeps all others, or `None` if the node already has them.
    pub fn register(&self, spec: &Registration, address: IpAddr) -> Option<Value> {
        let before: Value = self.annotation(MANAGED).parse().unwrap_or_default();
        let managed =
            json!({ "labels": spec.labels.keys().collect::<Vec<_>>(), "taints": spec.taints });
        let mut labels: Map<_, _> =
            items(&before["labels"]).iter().map(|it| (text(it).to_owned(), Value::Null)).collect();
        labels.extend(spec.labels.iter().map(|(key, value)| (key.clone(), json!(value))));
        labels.insert(POOL_LABEL.to_owned(), json!(spec.pool));
        labels.insert(ADDRESS_LABEL.to_owned(), json!(address_label(address)));

        let agree = |one: &Value, other: &Value, fields: &[&str]| {
            fields.iter().all(|it| text(&one[it]) == text(&other[it]))
        };
        let present = items(&self.0["spec"]["taints"]);
        let has_taints = spec
            .taints
            .iter()
            .all(|own| present.iter().any(|it| agree(it, own, &["key", "value", "effect"])));
        if before == managed
            && has_taints
            && labels.iter().all(|it| self.0["metadata"]["labels"][it.0] == *it.1)
        {
            return None;
        }
        let own = || items(&before["taints"]).iter().chain(&spec.taints);
        let others =
            present.iter().filter(|it| !own().any(|own| agree(it, own, &["key", "effect"])));
        Some(json!({
            "metadata": { "labels": labels, "annotations": { MANAGED: managed.to_string() } },
            "spec": { "taints": others.chain(&spec.taints).collect::<Vec<_>>() },
        }))
    }
}

/// The effect of a drain on a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodKind {
    /// The pod is not evicted, because it is a DaemonSet pod or a static pod, or has terminated.
    Ignored,
    /// The pod is evicted, and its controller starts a replacement.
    Managed,
    /// The pod has no controller, so nothing would replace it after an eviction.
    Unmanaged,
}

impl PodKind {
    /// Classifies a pod as `kubectl drain --ignore-daemonsets --delete-emptydir-data` does. Static pods are owned by their Node.
    pub fn of(pod: &Value) -> Self {
        let controller =
            items(&pod["metadata"]["ownerReferences"]).iter().find(|it| it["controller"] == true);
        match (text(&pod["status"]["phase"]), controller.map(|it| text(&it["kind"]))) {
            ("Succeeded" | "Failed", _) | (_, Some("DaemonSet" | "Node")) => Self::Ignored,
            (_, None) if pod["metadata"]["deletionTimestamp"].is_null() => Self::Unmanaged,
            _ => Self::Managed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_cordon_of_others() {
        for was_cordoned in [false, true] {
            let mut node = Node(json!({ "spec": { "unschedulable": was_cordoned } }));
            for cordon in [Cordon::Draining, Cordon::Drained, Cordon::None] {
                node = Node(node.set_cordon(Drainer::Pool, cordon));
                assert_eq!(
                    (node.cordon(Drainer::Pool), node.cordon(Drainer::Maintenance)),
                    (cordon, Cordon::None)
                );
            }
            assert_eq!(node.0["spec"]["unschedulable"], was_cordoned);
        }
    }

    #[test]
    fn removes_only_own_labels_and_taints() {
        let (address, taint) =
            (IpAddr::from([10, 0, 0, 1]), |key| json!({ "key": key, "effect": "NoSchedule" }));
        let labels = [("tier".to_owned(), "web".to_owned())].into();
        let spec = Registration { labels, taints: vec![taint("own")], ..Registration::default() };
        let node = Node(
            Node(json!({ "spec": { "taints": [taint("other")] } }))
                .register(&spec, address)
                .unwrap(),
        );
        assert_eq!(node.register(&spec, address), None);
        let patch = node.register(&Registration::default(), address).unwrap();
        assert_eq!(patch["metadata"]["labels"].get("tier"), Some(&Value::Null));
        assert_eq!(patch["spec"]["taints"], json!([taint("other")]));
    }
}
