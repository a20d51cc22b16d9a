//! The labels, taints and provider ID that a pool sets on its Node objects.

use std::collections::BTreeMap;
use std::net::IpAddr;

use formats::node::{ADDRESS_LABEL, address_label};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Node, POOL_LABEL, UNINITIALIZED};
use crate::kubernetes::Metadata as _;

/// Annotation that lists the labels and taints that the pool has set, so that the pool never removes any others.
const MANAGED: &str = "terraform-ha.io/managed";
/// Label by which the scheduler spreads pods over failure domains.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Annotation that tells a cloud controller manager which address to keep as the node's internal IP. The kubelet sets it too, but the
/// controller may initialise the node before the kubelet has started.
const PROVIDED_ADDRESS: &str = "alpha.kubernetes.io/provided-node-ip";

/// A taint. It has every field of the API's type, because a patch replaces the whole list of taints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Taint {
    key: String,
    #[serde(deserialize_with = "crate::kubernetes::or_default")]
    value: String,
    effect: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_added: Option<String>,
}

/// The labels and taints that a pool sets on its Node objects.
#[derive(Clone, Debug, Default)]
pub struct Registration {
    /// Name of the pool.
    pub pool: String,
    /// The labels of all nodes.
    pub labels: BTreeMap<String, String>,
    /// The taints of all nodes.
    pub taints: Vec<Taint>,
    /// Taints that are set only when a Node object is created. A controller removes them.
    pub startup_taints: Vec<Taint>,
    /// True if a cloud controller manager initialises the nodes.
    pub has_cloud_controller: bool,
    /// The settings of single nodes, by node name.
    pub nodes: BTreeMap<String, NodeRegistration>,
}

/// The settings of one Node object.
#[derive(Clone, Debug, Default)]
pub struct NodeRegistration {
    /// Labels, which replace the pool's labels with the same key.
    pub labels: BTreeMap<String, String>,
    /// Taints, which replace the pool's taints with the same key and effect.
    pub taints: Vec<Taint>,
    /// The cloud's identifier of the machine.
    pub provider_id: Option<String>,
    /// The zone of the host. It becomes a label, unless the user or a cloud controller manager sets that label.
    pub zone: Option<String>,
}

/// The content of the annotation [`MANAGED`].
#[derive(Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
struct Managed {
    labels: Vec<String>,
    taints: Vec<Taint>,
}

impl Taint {
    pub fn new(key: &str, value: &str, effect: &str) -> Self {
        let (key, value, effect) = (key.to_owned(), value.to_owned(), effect.to_owned());
        Self { key, value, effect, time_added: None }
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// Returns true if a node cannot have both taints.
    fn collides(&self, other: &Self) -> bool {
        self.key == other.key && self.effect == other.effect
    }

    fn is_same(&self, other: &Self) -> bool {
        self.collides(other) && self.value == other.value
    }
}

/// Returns `base` with each of `overrides` in the place of the taint that it collides with, or at the end.
fn merged(base: &[Taint], overrides: &[Taint]) -> Vec<Taint> {
    let mut all = base.to_vec();
    for taint in overrides {
        match all.iter().position(|it| it.collides(taint)) {
            Some(index) if all[index].is_same(taint) => {}
            Some(index) => all[index].clone_from(taint),
            None => all.push(taint.clone()),
        }
    }
    all
}

impl Registration {
    /// Returns the settings of a node, merged over those of the pool.
    fn of(&self, name: &str) -> NodeRegistration {
        let own = self.nodes.get(name).cloned().unwrap_or_default();
        NodeRegistration {
            labels: self.labels.clone().into_iter().chain(own.labels).collect(),
            taints: merged(&self.taints, &own.taints),
            provider_id: own.provider_id,
            zone: own.zone,
        }
    }

    /// Returns the Node object to create for a node that joins. No other request sets the start-up taints.
    pub fn new_node(&self, name: &str, address: IpAddr) -> Value {
        let cloud =
            self.has_cloud_controller.then(|| Taint::new(UNINITIALIZED, "true", "NoSchedule"));
        let mut node = Node::default();
        node.metadata.name = Some(name.to_owned());
        node.spec.taints = merged(&self.startup_taints, cloud.as_slice());

        let mut object = node.register(self, address).unwrap_or_default();
        object["metadata"]["name"] = name.into();
        if self.has_cloud_controller {
            object["metadata"]["annotations"][PROVIDED_ADDRESS] = address.to_string().into();
        }
        // Without a Ready condition, the node would lose its not-ready taint and receive pods too early.
        object["status"]["conditions"] = json!([{ "type": "Ready", "status": "Unknown", "message": "its kubelet has not started" }]);
        object
    }
}

impl Node {
    /// Returns the patch that sets the configured labels and taints and keeps all others, or `None` if the node already has them. The
    /// patch sets the provider ID only if the node has none.
    pub fn register(&self, spec: &Registration, address: IpAddr) -> Option<Value> {
        let mut wanted = spec.of(self.name());
        let before: Managed = serde_json::from_str(self.annotation(MANAGED)).unwrap_or_default();
        let has_foreign_zone = self.metadata.label(ZONE_LABEL).is_some()
            && !before.labels.iter().any(|key| key == ZONE_LABEL);
        if let Some(zone) = wanted.zone
            && !has_foreign_zone
            && !spec.has_cloud_controller
        {
            wanted.labels.entry(ZONE_LABEL.to_owned()).or_insert(zone);
        }
        let managed =
            Managed { labels: wanted.labels.keys().cloned().collect(), taints: wanted.taints };

        let address = address_label(address);
        let mut labels: BTreeMap<&str, Option<&str>> =
            before.labels.iter().map(|it| (it.as_str(), None)).collect();
        labels.extend(wanted.labels.iter().map(|it| (it.0.as_str(), Some(it.1.as_str()))));
        labels.insert(POOL_LABEL, Some(spec.pool.as_str()));
        labels.insert(ADDRESS_LABEL, Some(address.as_str()));
        labels.retain(|key, value| self.metadata.label(key) != *value);

        let is_in = |list: &[Taint], taint: &Taint| list.iter().any(|it| it.collides(taint));
        let mut kept = self.spec.taints.clone();
        kept.retain(|it| !is_in(&before.taints, it) || is_in(&managed.taints, it));
        let taints = merged(&kept, &managed.taints);

        let provider_id = wanted.provider_id.filter(|_| self.spec.provider_id.is_empty());
        if before == managed
            && labels.is_empty()
            && taints == self.spec.taints
            && provider_id.is_none()
        {
            return None;
        }
        let mut patch = json!({
            "metadata": { "labels": labels, "annotations": { MANAGED: json!(managed).to_string() } },
            "spec": { "taints": taints },
        });
        if let Some(id) = provider_id {
            patch["spec"]["providerID"] = id.into();
        }
        Some(patch)
    }

    /// Returns the node's provider ID if another one is configured. Kubernetes does not allow a provider ID to change.
    pub fn other_provider_id(&self, spec: &Registration) -> Option<&str> {
        let wanted = spec.nodes.get(self.name())?.provider_id.as_deref()?;
        Some(self.spec.provider_id.as_str()).filter(|it| !it.is_empty() && *it != wanted)
    }
}
