//! Node objects and their pods: what they report, and the merge patches that change them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use formats::node::{ADDRESS_LABEL, address_label};
use serde_json::{Map, Value, json};

use super::Cordon;
use crate::host::MachineId;

/// Has the name of the pool. Kubelets cannot set it.
const POOL_LABEL: &str = "node-restriction.kubernetes.io/ha-pool";
/// Has the labels and taints that the pool has set, so that it removes no others.
const MANAGED: &str = "terraform-ha.io/managed";
/// Has the digest of the CAs that the kubelet was started with.
pub const STARTED_WITH: &str = "terraform-ha.io/ca";

/// What a pool sets on its Node objects.
#[derive(Clone, Debug, Default)]
pub struct Registration {
    /// Its name.
    pub pool: String,
    /// Those of the user.
    pub labels: BTreeMap<String, String>,
    /// Likewise, as the API has them.
    pub taints: Vec<Value>,
}

/// Who drains a node. Each takes back its own cordon alone.
#[derive(Clone, Copy, Debug)]
pub enum Drainer {
    /// Its pool.
    Pool,
    /// The maintenance of hosts.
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

/// A Node object. Null: there is none.
#[derive(Clone, Debug, Default)]
pub struct Node(pub Value);

/// The elements of a list that may be left out.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A text that may be left out.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Node {
    /// What the cluster calls it.
    pub fn name(&self) -> &str {
        text(&self.0["metadata"]["name"])
    }

    /// The pool that it belongs to.
    pub fn pool(&self) -> Option<&str> {
        self.0["metadata"]["labels"][POOL_LABEL].as_str()
    }

    /// Empty where it has none of this name.
    pub fn annotation(&self, name: &str) -> &str {
        text(&self.0["metadata"]["annotations"][name])
    }

    /// As its kubelet has reported.
    pub fn machine(&self) -> Option<MachineId> {
        let id = text(&self.0["status"]["nodeInfo"]["machineID"]);
        (!id.is_empty()).then(|| MachineId(id.to_owned()))
    }

    /// Whether its kubelet has reported since the host has booted, and since [`Node::forget_status`].
    pub fn has_reported(&self, boot_id: &str) -> bool {
        self.0["status"]["nodeInfo"]["bootID"] == boot_id
    }

    /// For its status, while its kubelet is stopped: the conditions stay for a minute, and would pass for those of the next one.
    pub fn forget_status() -> Value {
        json!({ "status": { "nodeInfo": { "bootID": "" } } })
    }

    fn condition(&self) -> &Value {
        items(&self.0["status"]["conditions"])
            .iter()
            .find(|it| it["type"] == "Ready")
            .unwrap_or(&Value::Null)
    }

    /// Whether it can run pods.
    pub fn is_ready(&self) -> bool {
        self.condition()["status"] == "True"
    }

    /// Whether its kubelet reports, ready or not.
    pub fn is_alive(&self) -> bool {
        self.is_ready() || self.condition()["status"] == "False"
    }

    /// Why it is ready or not.
    pub fn message(&self) -> &str {
        text(&self.condition()["message"])
    }

    /// Whether it lacks nothing but a network add-on. Several reasons would stand in brackets.
    pub fn awaits_network(&self) -> bool {
        self.message().starts_with("container runtime network not ready")
    }

    /// How far a drain is. After `kubectl uncordon` there is none.
    pub fn cordon(&self, by: Drainer) -> Cordon {
        match self.annotation(by.annotation()).split(',').next() {
            _ if self.0["spec"]["unschedulable"] != true => Cordon::None,
            Some("draining") => Cordon::Draining,
            Some("drained") => Cordon::Drained,
            _ => Cordon::None,
        }
    }

    /// A node that another party had cordoned stays so afterwards.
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

    /// What gives it its labels and taints, and keeps those of others. None: it has them.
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

/// What a drain does with a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodKind {
    /// It belongs to the node, or has ended.
    Stays,
    /// Its controller starts another one.
    Moves,
    /// It would be gone.
    Unmanaged,
}

impl PodKind {
    /// As `kubectl drain --ignore-daemonsets --delete-emptydir-data` decides. Static pods belong to their Node.
    pub fn of(pod: &Value) -> Self {
        let controller =
            items(&pod["metadata"]["ownerReferences"]).iter().find(|it| it["controller"] == true);
        match (text(&pod["status"]["phase"]), controller.map(|it| text(&it["kind"]))) {
            ("Succeeded" | "Failed", _) | (_, Some("DaemonSet" | "Node")) => Self::Stays,
            (_, None) if pod["metadata"]["deletionTimestamp"].is_null() => Self::Unmanaged,
            _ => Self::Moves,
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
