//! The fields of Kubernetes objects that the provider reads. [`crate::node_pool::node`] has the Node object.
//!
//! A field that is absent or null has its default value, and unknown fields are ignored. These types are therefore never written back.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

/// Declares structs that are read from the Kubernetes API, with field names in camel case and the default for absent and null fields.
macro_rules! api_types {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_visibility:vis $field:ident: $type:ty,)*
        }
    )*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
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
    /// The metadata of an object. Times are in RFC 3339 format and in UTC, so they can be compared as strings.
    pub struct Metadata {
        pub name: String,
        pub namespace: String,
        /// Identity of the object. A new object with the same name has another one.
        pub uid: String,
        pub resource_version: String,
        pub generation: u64,
        pub creation_timestamp: String,
        /// The end of the grace period, if the object is being deleted.
        pub deletion_timestamp: Option<String>,
        pub labels: BTreeMap<String, String>,
        pub annotations: BTreeMap<String, String>,
        pub owner_references: Vec<OwnerReference>,
        pub finalizers: Vec<String>,
        pub managed_fields: Vec<ManagedFields>,
    }

    /// A reference to the owner of an object.
    pub struct OwnerReference {
        pub kind: String,
        pub name: String,
        /// True if the owner replaces the object when it is deleted.
        pub controller: bool,
    }

    /// The record of one client's changes to an object.
    pub struct ManagedFields {
        /// Time of the client's last change.
        pub time: String,
        /// The name of the client.
        pub manager: String,
        /// The tree of the fields that the client was the last to change, with keys such as `f:spec`.
        pub fields_v1: serde_json::Value,
    }

    /// A ConfigMap. An object of another kind can be read as one for its metadata.
    pub struct ConfigMap {
        pub metadata: Metadata,
        pub data: BTreeMap<String, String>,
    }

    /// A Pod.
    pub struct Pod {
        pub metadata: Metadata,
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
        pub metadata: Metadata,
        pub status: DaemonSetStatus,
    }

    /// The status of a DaemonSet.
    pub struct DaemonSetStatus {
        pub observed_generation: u64,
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
}

impl Metadata {
    /// Returns the value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).map(String::as_str)
    }

    /// Returns the value of an annotation.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.get(key).map(String::as_str)
    }

    /// Returns the time of the last change, if the server has recorded one.
    pub fn last_change(&self) -> Option<&str> {
        self.managed_fields.iter().map(|it| it.time.as_str()).max()
    }
}

impl Pod {
    /// Returns the namespace and the name, such as `kube-system/coredns-1`.
    pub fn title(&self) -> String {
        format!("{}/{}", self.metadata.namespace, self.metadata.name)
    }

    /// Returns the API path of the pod.
    pub fn path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods/{}", self.metadata.namespace, self.metadata.name)
    }

    /// Returns the kind of the pod's controller, such as `DaemonSet`.
    pub fn controller(&self) -> Option<&str> {
        let owners = &self.metadata.owner_references;
        owners.iter().find(|it| it.controller).map(|it| it.kind.as_str())
    }

    /// Returns the namespace and the name of the pod's DaemonSet, if it has one.
    pub fn daemon_set(&self) -> Option<String> {
        let mut owners = self.metadata.owner_references.iter();
        let owner = owners.find(|it| it.controller && it.kind == "DaemonSet")?;
        Some(format!("{}/{}", self.metadata.namespace, owner.name))
    }

    /// Returns true if the pod is Ready.
    pub fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
    }

    /// Returns true if the pod is the API's copy of a static pod.
    pub fn is_mirror(&self) -> bool {
        self.metadata.annotations.contains_key("kubernetes.io/config.mirror")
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
    /// Returns true if every node has a pod of the current template, and at most `unavailable` of these pods are not ready.
    pub fn is_rolled_out(&self, unavailable: usize) -> bool {
        let status = &self.status;
        status.observed_generation == self.metadata.generation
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
        assert_eq!(pod.path(), "/api/v1/namespaces/shop/pods/web");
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
