//! Spreading of the CoreDNS pods that a node pool has installed.
//!
//! The scheduler prefers different nodes for them, but never moves a pod. So pods that were pending when the first node became Ready, or
//! that a drain has moved, stay together. Evicting one lets the scheduler choose again.
#![expect(clippy::disallowed_methods, reason = "paces evictions by the clock")]

use std::time::Duration;

use clients::kubernetes::{Api, CallError, ListParams, Request};
use formats::kubernetes::{Collection, SYSTEM};
use formats::node::DIGEST_ANNOTATION;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, Taint, Toleration};
use kube_core::ResourceExt as _;
use tokio::time::Instant;

use crate::host::log::log;

/// The pause between two looks at the pods.
const PAUSE: Duration = Duration::from_secs(5);

/// The pause after an eviction. It doubles while the pods stay together, because the other nodes may lack room for one.
const FIRST_BACKOFF: Duration = Duration::from_secs(20);
const MAX_BACKOFF: Duration = Duration::from_hours(6);

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|it| it.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "Ready" && it.status == "True")
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|it| it.node_name.as_deref()).unwrap_or_default()
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let Toleration { key, operator, value, effect, .. } = toleration;
    let has_key = key.as_ref().is_none_or(|it| *it == taint.key);
    let has_value = operator.as_deref() == Some("Exists") || *value == taint.value;
    let has_effect = effect.as_ref().is_none_or(|it| *it == taint.effect);
    has_key && has_value && has_effect
}

/// Returns true if the scheduler may put the pod on the node.
fn fits(pod: &PodSpec, node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|it| it.conditions.iter().flatten());
    let is_ready = conditions.any(|it| it.type_ == "Ready" && it.status == "True");
    let is_cordoned = node.spec.as_ref().is_some_and(|it| it.unschedulable == Some(true));
    let mut taints = node.spec.iter().flat_map(|it| it.taints.iter().flatten());
    let is_tolerated = |taint: &Taint| {
        taint.effect == "PreferNoSchedule"
            || pod.tolerations.iter().flatten().any(|it| tolerates(it, taint))
    };
    let mut wanted_labels = pod.node_selector.iter().flatten();
    let is_selected = wanted_labels.all(|(key, value)| node.labels().get(key) == Some(value));
    is_ready && !is_cordoned && is_selected && taints.all(is_tolerated)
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
        let collection = Collection::within::<Pod>(SYSTEM);
        let selection = ListParams::default().labels("k8s-app=kube-dns");
        let mut pods = api.list_with(&collection, selection, |it: Pod| it).await?;
        pods.retain(|it| {
            it.metadata.deletion_timestamp.is_none()
                && it.annotations().contains_key(DIGEST_ANNOTATION)
        });
        let [pod @ Pod { spec: Some(spec), .. }, _, ..] = &pods[..] else { return Ok(()) };
        if !pods.iter().all(is_ready) {
            return Ok(());
        }
        let node = node_of(pod);
        if pods.iter().any(|it| node_of(it) != node) {
            self.backoff = None;
            return Ok(());
        }
        let is_alternative = |it: Node| it.name_any() != node && fits(spec, &it);
        let nodes = api
            .list_with(&Collection::all::<Node>(), ListParams::default(), is_alternative)
            .await?;
        if !nodes.contains(&true) {
            // Listing the nodes costs more in a larger cluster.
            self.next =
                Some(Instant::now() + PAUSE * u32::try_from(1 + nodes.len() / 10).unwrap_or(1));
            return Ok(());
        }
        let name = pod.name_any();
        api.request(Request::Evict { uid: None }, &collection.object(&name)).await?;
        log(&format!("evicted {name}, because all CoreDNS pods ran on {node}"));
        let backoff = self.backoff.map_or(FIRST_BACKOFF, |it| MAX_BACKOFF.min(2 * it));
        (self.next, self.backoff) = (Some(Instant::now() + backoff), Some(backoff));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn finds_nodes_that_can_run_pod() {
        let pod = from_value(json!({
            "nodeSelector": { "os": "linux" },
            "tolerations": [{ "key": "master", "operator": "Exists" }, { "key": "not-ready", "operator": "Exists", "effect": "NoExecute" }],
        }))
        .unwrap();
        let fits = |os: &str, ready: &str, spec: Value| {
            let status = json!({ "conditions": [{ "type": "Ready", "status": ready }] });
            let node =
                json!({ "metadata": { "labels": { "os": os } }, "spec": spec, "status": status });
            fits(&pod, &from_value(node).unwrap())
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
