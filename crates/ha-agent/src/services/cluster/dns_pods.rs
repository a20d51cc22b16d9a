//! Spreading of the CoreDNS pods that a node pool has installed.
//!
//! The scheduler prefers different nodes for them, but never moves a pod. So pods that were pending when the first node became Ready, or
//! that a drain has moved, stay together. Evicting one lets the scheduler choose again.
#![expect(clippy::disallowed_methods, reason = "paces evictions by the clock")]

use std::collections::BTreeMap;
use std::time::Duration;

use clients::kubernetes::{Api, CallError, Request};
use formats::node::DIGEST_ANNOTATION;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::objects::{self, Status};
use crate::host::log::log;

const PODS: &str = "/api/v1/namespaces/kube-system/pods";

/// The pause between two looks at the pods.
const PAUSE: Duration = Duration::from_secs(5);

/// The pause after an eviction. It doubles while the pods stay together, because the other nodes may lack room for one.
const FIRST_BACKOFF: Duration = Duration::from_secs(20);
const MAX_BACKOFF: Duration = Duration::from_hours(6);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Pods {
    items: Vec<Object>,
}

/// A Pod or a Node.
type Object = objects::Object<Spec, Status>;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
    node_selector: BTreeMap<String, String>,
    tolerations: Vec<Taint>,
    taints: Vec<Taint>,
    unschedulable: bool,
}

/// A taint or a toleration.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Taint {
    key: String,
    operator: String,
    value: String,
    effect: String,
}

impl Object {
    fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
    }

    fn fits(&self, node: &Self) -> bool {
        let is_tolerated = |taint: &Taint| {
            taint.effect == "PreferNoSchedule"
                || self.spec.tolerations.iter().any(|it| {
                    (it.key.is_empty() || it.key == taint.key)
                        && (it.operator == "Exists" || it.value == taint.value)
                        && (it.effect.is_empty() || it.effect == taint.effect)
                })
        };
        node.is_ready()
            && !node.spec.unschedulable
            && node.spec.taints.iter().all(is_tolerated)
            && self
                .spec
                .node_selector
                .iter()
                .all(|(key, value)| node.metadata.labels.get(key) == Some(value))
    }
}

/// The schedule of the looks at the pods.
#[derive(Debug, Default)]
pub(crate) struct Spreader {
    next: Option<Instant>,
    /// The pause after the last eviction, unless the pods were seen apart since.
    backoff: Option<Duration>,
}

impl Spreader {
    /// Evicts one pod if all run on the same node, and another node could run one.
    pub(crate) async fn spread(&mut self, api: &Api) -> Result<(), CallError> {
        if self.next.is_some_and(|it| Instant::now() < it) {
            return Ok(());
        }
        self.next = Some(Instant::now() + PAUSE);
        let Pods { items: mut pods } =
            api.get(&format!("{PODS}?labelSelector=k8s-app%3Dkube-dns")).await?.unwrap_or_default();
        pods.retain(|it| {
            it.metadata.deletion_timestamp.is_none()
                && it.metadata.annotations.contains_key(DIGEST_ANNOTATION)
        });
        let [pod, _, ..] = &pods[..] else { return Ok(()) };
        if !pods.iter().all(Object::is_ready) {
            return Ok(());
        }
        if pods.iter().any(|it| it.spec.node_name != pod.spec.node_name) {
            self.backoff = None;
            return Ok(());
        }
        let nodes: Vec<Object> = api.list("/api/v1/nodes", "").await?;
        if !nodes.iter().any(|it| it.metadata.name != pod.spec.node_name && pod.fits(it)) {
            // Listing the nodes costs more in a larger cluster.
            self.next =
                Some(Instant::now() + PAUSE * u32::try_from(1 + nodes.len() / 10).unwrap_or(1));
            return Ok(());
        }
        let name = &pod.metadata.name;
        let eviction =
            json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name } });
        api.request(Request::Create(&eviction), &format!("{PODS}/{name}/eviction")).await?;
        log(&format!("evicted {name}, because all CoreDNS pods ran on {}", pod.spec.node_name));
        let backoff = self.backoff.map_or(FIRST_BACKOFF, |it| MAX_BACKOFF.min(2 * it));
        (self.next, self.backoff) = (Some(Instant::now() + backoff), Some(backoff));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn finds_nodes_that_can_run_pod() {
        let object = |it: Value| serde_json::from_value::<Object>(it).unwrap();
        let pod = object(json!({ "spec": {
            "nodeSelector": { "os": "linux" },
            "tolerations": [{ "key": "master", "operator": "Exists" }, { "key": "not-ready", "operator": "Exists", "effect": "NoExecute" }],
        } }));
        let fits = |os: &str, ready: &str, spec: Value| {
            let status = json!({ "conditions": [{ "type": "Ready", "status": ready }] });
            pod.fits(&object(
                json!({ "metadata": { "labels": { "os": os } }, "spec": spec, "status": status }),
            ))
        };
        let taint =
            |key: &str, effect: &str| json!({ "taints": [{ "key": key, "effect": effect }] });
        for spec in [json!({}), taint("master", "NoSchedule"), taint("gpu", "PreferNoSchedule")] {
            assert!(fits("linux", "True", spec));
        }
        for spec in [
            json!({ "unschedulable": true }),
            taint("gpu", "NoSchedule"),
            taint("not-ready", "NoSchedule"),
        ] {
            assert!(!fits("linux", "True", spec));
        }
        assert!(!fits("windows", "True", json!({})) && !fits("linux", "Unknown", json!({})));
    }
}
