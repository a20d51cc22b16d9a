//! The fields of Kubernetes objects that the provider reads. [`crate::node_pool::node`] has the Node object.
//!
//! They are smaller than the whole objects of `k8s-openapi`, which matters in a list of all pods.
//!
//! A field that is absent or null has its default value, and unknown fields are ignored. These types are therefore never written back.

use std::collections::BTreeMap;

use formats::kubernetes::{Collection, ObjectKey, SYSTEM};
use k8s_openapi::api::{apps, core};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
pub use kube_core::ObjectMeta;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Declares structs that are read from the Kubernetes API, with field names in camel case and the default for absent and null fields.
macro_rules! api_types {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_visibility:vis $field:ident: $type:ty,)*
        }
    )*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $visibility struct $name {$(
            $(#[$field_attribute])*
            #[serde(deserialize_with = "crate::kubernetes::or_default")]
            $field_visibility $field: $type,
        )*}
    )*};
}
pub(crate) use api_types;

/// Deserialises null as the default value. Go writes null for an empty list, map or time.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

api_types! {
    /// A ConfigMap. An object of another kind can be read as one for its metadata.
    pub struct ConfigMap {
        pub metadata: ObjectMeta,
        pub data: BTreeMap<String, String>,
    }

    /// A Pod.
    pub struct Pod {
        pub metadata: ObjectMeta,
        pub status: PodStatus,
    }

    /// The status of a Pod.
    pub struct PodStatus {
        pub phase: Phase,
        pub conditions: Vec<PodCondition>,
    }

    /// One aspect of the state of a Pod.
    pub struct PodCondition {
        pub r#type: String,
        pub status: String,
    }

    /// A DaemonSet.
    pub struct DaemonSet {
        pub metadata: ObjectMeta,
        pub status: DaemonSetStatus,
    }

    /// The status of a DaemonSet.
    pub struct DaemonSetStatus {
        pub observed_generation: i64,
        pub desired_number_scheduled: usize,
        pub updated_number_scheduled: usize,
        pub number_unavailable: usize,
    }
}

/// The phase of a Pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Phase {
    Pending,
    Running,
    Succeeded,
    Failed,
    #[default]
    #[serde(other)]
    Unknown,
}

/// An API server's answer to a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The HTTP status. It is 200 for every success.
    pub code: u16,
    /// The server's reason for a rejection. It is empty for 200 and 404.
    pub message: String,
    /// The machine-readable causes of a rejection.
    pub causes: Vec<String>,
}

/// Returns the collection of all Node objects.
pub fn all_nodes() -> Collection {
    Collection::all::<core::v1::Node>()
}

/// Returns the collection of the pods of all namespaces.
pub fn all_pods() -> Collection {
    Collection::all::<core::v1::Pod>()
}

/// Access to the optional fields of an object's metadata. An absent text is empty.
pub trait Metadata {
    fn name(&self) -> &str;
    fn namespace(&self) -> &str;
    fn label(&self, key: &str) -> Option<&str>;
    fn annotation(&self, key: &str) -> Option<&str>;
    /// Returns the time of the last change, if the server has recorded one.
    fn last_change(&self) -> Option<&Time>;
    /// Returns the name of each client that has changed the object, with the tree of the fields that it was the last to change. The
    /// tree has keys such as `f:spec`.
    fn writers(&self) -> impl Iterator<Item = (&str, &Value)>;
}

impl Metadata for ObjectMeta {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels.as_ref()?.get(key).map(String::as_str)
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(key).map(String::as_str)
    }

    fn last_change(&self) -> Option<&Time> {
        self.managed_fields.iter().flatten().filter_map(|it| it.time.as_ref()).max()
    }

    fn writers(&self) -> impl Iterator<Item = (&str, &Value)> {
        let entries = self.managed_fields.iter().flatten();
        entries.filter_map(|it| {
            Some((it.manager.as_deref().unwrap_or_default(), &it.fields_v1.as_ref()?.0))
        })
    }
}

impl ConfigMap {
    /// Returns the key of a ConfigMap.
    pub fn key(namespace: &str, name: &str) -> ObjectKey {
        Collection::within::<core::v1::ConfigMap>(namespace).object(name)
    }

    /// Returns the key of the ConfigMap of kube-proxy.
    pub fn of_kube_proxy() -> ObjectKey {
        Self::key(SYSTEM, "kube-proxy")
    }
}

impl Pod {
    /// Returns the namespace and the name, such as `kube-system/coredns-1`.
    pub fn title(&self) -> String {
        format!("{}/{}", self.metadata.namespace(), self.metadata.name())
    }

    /// Returns the key of the pod.
    pub fn key(&self) -> ObjectKey {
        Collection::within::<core::v1::Pod>(self.metadata.namespace()).object(self.metadata.name())
    }

    /// Returns the owner that replaces the pod when it is deleted.
    fn owner(&self) -> Option<&OwnerReference> {
        self.metadata.owner_references.iter().flatten().find(|it| it.controller == Some(true))
    }

    /// Returns the kind of the pod's controller, such as `DaemonSet`.
    pub fn controller(&self) -> Option<&str> {
        self.owner().map(|it| it.kind.as_str())
    }

    /// Returns the namespace and the name of the pod's DaemonSet, if it has one.
    pub fn daemon_set(&self) -> Option<String> {
        let owner = self.owner().filter(|it| it.kind == "DaemonSet")?;
        Some(format!("{}/{}", self.metadata.namespace(), owner.name))
    }

    /// Returns true if the pod is Ready.
    pub fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
    }

    /// Returns true if the pod is the API's copy of a static pod.
    pub fn is_mirror(&self) -> bool {
        self.metadata.annotation("kubernetes.io/config.mirror").is_some()
    }

    /// Returns true if all containers have exited and will not be restarted.
    pub fn has_finished(&self) -> bool {
        matches!(self.status.phase, Phase::Succeeded | Phase::Failed)
    }

    /// Returns true if the pod is being deleted.
    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
}

impl DaemonSet {
    /// Returns the key of a DaemonSet.
    pub fn key(namespace: &str, name: &str) -> ObjectKey {
        Collection::within::<apps::v1::DaemonSet>(namespace).object(name)
    }

    /// Returns the key of the DaemonSet of kube-proxy.
    pub fn of_kube_proxy() -> ObjectKey {
        Self::key(SYSTEM, "kube-proxy")
    }

    /// Returns true if every node has a pod of the current template, and at most `unavailable` of these pods are not ready.
    pub fn is_rolled_out(&self, unavailable: usize) -> bool {
        let status = &self.status;
        status.observed_generation == self.metadata.generation.unwrap_or_default()
            && status.updated_number_scheduled == status.desired_number_scheduled
            && status.number_unavailable <= unavailable
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn reads_absent_and_null_fields_as_defaults() {
        let metadata =
            json!({ "creationTimestamp": null, "labels": null, "ownerReferences": null });
        for pod in
            [json!({}), json!({ "metadata": metadata, "status": null, "spec": { "priority": 0 } })]
        {
            assert_eq!(from_value::<Pod>(pod).unwrap(), Pod::default());
        }
        let newer: Pod = from_value(json!({ "status": { "phase": "Suspended" } })).unwrap();
        assert_eq!(newer.status.phase, Phase::Unknown);
        from_value::<Pod>(json!({ "metadata": { "labels": [] } })).unwrap_err();
    }

    #[test]
    fn reads_pod() {
        let pod: Pod = from_value(json!({
            "metadata": {
                "name": "web",
                "namespace": "shop",
                "uid": "1",
                "deletionTimestamp": "2026-12-26T14:34:17Z",
                "annotations": { "kubernetes.io/config.mirror": "f00" },
                "ownerReferences": [{ "kind": "Team" }, { "kind": "Node", "controller": true }],
            },
            "status": { "phase": "Failed" },
        }))
        .unwrap();
        assert_eq!(pod.title(), "shop/web");
        assert_eq!(pod.key().to_string(), "/api/v1/namespaces/shop/pods/web");
        assert_eq!(pod.controller(), Some("Node"));
        assert!(pod.is_mirror() && pod.has_finished() && pod.is_terminating());
    }

    #[test]
    fn detects_unfinished_rollout() {
        let set = |observed: u8, updated: u8| -> DaemonSet {
            let status = json!({
                "observedGeneration": observed,
                "desiredNumberScheduled": 3,
                "updatedNumberScheduled": updated,
                "numberUnavailable": 1,
            });
            from_value(json!({ "metadata": { "generation": 2 }, "status": status })).unwrap()
        };
        assert!(set(2, 3).is_rolled_out(1));
        assert!(!set(2, 3).is_rolled_out(0));
        assert!(!set(1, 3).is_rolled_out(1));
        assert!(!set(2, 2).is_rolled_out(1));
    }
}
