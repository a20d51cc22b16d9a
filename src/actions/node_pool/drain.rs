//! Draining of a Kubernetes node.
#![expect(clippy::disallowed_methods, reason = "enforces the drain timeout")]

use std::time::Duration;

use clients::kubernetes::Request;
use host::HostError;
use planner::node_pool::Cordon;
use planner::node_pool::node::{Drainer, PodKind, items, text};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::cluster::{node, nodes, update_node};
use crate::actions::control_plane::Session;
use crate::engine::Run;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which the disruption budget of CoreDNS is ignored, because there may be no other node to run it.
const DNS_BUDGET_TIMEOUT: Duration = Duration::from_secs(45);
/// Maximum wait for Service updates to work before pods are evicted. It is limited because a dead node blocks a rollout forever.
const SERVICE_UPDATES_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum wait for force-deleted pods to terminate.
const FORCED_DELETE_TIMEOUT: Duration = Duration::from_mins(2);

/// Timeout and force setting of a drain.
#[derive(Clone, Copy, Debug)]
pub struct DrainPolicy {
    /// Maximum wait for disruption budgets to allow evictions, and for pods to terminate.
    pub timeout: Duration,
    /// True to also evict pods that have no controller, and to delete all remaining pods after the timeout.
    pub force: bool,
}

/// Cordons a node, evicts the pods that it has at that time, and marks it as drained once they have terminated. The node stays cordoned
/// if the drain fails.
pub(in crate::actions) async fn drain(
    session: &Session,
    name: &str,
    by: Drainer,
    policy: DrainPolicy,
    run: &Run,
) -> Result<(), HostError> {
    let blocked = |pods: &[Value], why: &str| {
        let pods: Vec<_> = pods
            .iter()
            .map(|it| {
                format!("{}/{}", text(&it["metadata"]["namespace"]), text(&it["metadata"]["name"]))
            })
            .collect();
        session.failed(&format!("evict {} from {name}", pods.join(", ")), why.to_owned())
    };
    let selector = format!("spec.nodeName={name}");
    let pods = || session.list("/api/v1/pods", &selector);
    update_node(session, name, |it| Some(it.set_cordon(by, Cordon::Draining))).await?;
    let mut left = pods().await?;
    left.retain(|it| PodKind::of(it) != PodKind::Ignored);

    let settled_by = Instant::now() + SERVICE_UPDATES_TIMEOUT.min(policy.timeout);
    let dead = nodes(session).await?.iter().filter(|it| !it.is_alive()).count();
    while !left.is_empty()
        && Instant::now() < settled_by
        && !run.cancelled.is_cancelled()
        && !service_updates_work(session, name, dead).await?
    {
        sleep(POLL_INTERVAL / 4).await;
    }

    let began = Instant::now();
    // Stop waiting if the kubelet is dead, because its pods would never terminate.
    while !left.is_empty() && node(session, name).await?.is_alive() {
        if !policy.force && left.iter().any(|it| PodKind::of(it) == PodKind::Unmanaged) {
            left.retain(|it| PodKind::of(it) == PodKind::Unmanaged);
            return Err(blocked(
                &left,
                "these pods have no controller that would recreate them. Delete them, or set `drain.force = true`. The node stays cordoned",
            ));
        }
        if run.cancelled.is_cancelled() || run.by <= Instant::now() {
            return Err(blocked(
                &left,
                "the apply was interrupted or reached its limit in `timeouts`. The node stays cordoned",
            ));
        }
        let overdue = began.elapsed().checked_sub(policy.timeout);
        match overdue {
            Some(_) if !policy.force => {
                return Err(blocked(
                    &left,
                    "the pods were still there after `drain.timeout`. Check `kubectl get poddisruptionbudgets -A`, raise `drain.timeout`, or set `drain.force = true`. The node stays cordoned",
                ));
            }
            Some(it) if FORCED_DELETE_TIMEOUT < it => break,
            _ => {}
        }
        for pod in left.iter().filter(|it| it["metadata"]["deletionTimestamp"].is_null()) {
            let is_dns = pod["metadata"]["namespace"] == "kube-system"
                && pod["metadata"]["labels"]["k8s-app"] == "kube-dns";
            evict(
                session,
                pod,
                overdue.is_some() || is_dns && DNS_BUDGET_TIMEOUT < began.elapsed(),
            )
            .await?;
        }
        sleep(POLL_INTERVAL).await;
        let mut now = pods().await?;
        now.retain(|it| left.iter().any(|was| was["metadata"]["uid"] == it["metadata"]["uid"]));
        left = now;
    }
    update_node(session, name, |it| Some(it.set_cordon(by, Cordon::Drained))).await
}

/// Returns true if an evicted pod would be removed from its Services promptly. That needs a controller manager, which has no leader for
/// 15 s after a control plane change, and kube-proxy fully rolled out on all nodes except the `dead` ones. The taint on the cordoned
/// node proves that the controllers are running.
async fn service_updates_work(
    session: &Session,
    cordoned: &str,
    dead: usize,
) -> Result<bool, HostError> {
    let node = node(session, cordoned).await?;
    let proxy = session
        .request(Request::Get, "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy")
        .await?
        .unwrap_or_default();
    Ok(items(&node.0["spec"]["taints"])
        .iter()
        .any(|it| it["key"] == "node.kubernetes.io/unschedulable")
        && proxy["status"]["observedGeneration"] == proxy["metadata"]["generation"]
        && proxy["status"]["updatedNumberScheduled"] == proxy["status"]["desiredNumberScheduled"]
        && proxy["status"]["numberUnavailable"].as_u64().unwrap_or(0) <= dead as u64)
}

/// Evicts a pod, or deletes it if `ignores_budget` is set. The pod gets its grace period either way. It is not an error if the
/// disruption budget blocks the eviction, or if another pod has taken the name.
async fn evict(session: &Session, pod: &Value, ignores_budget: bool) -> Result<(), HostError> {
    let metadata = &pod["metadata"];
    let path = format!(
        "/api/v1/namespaces/{}/pods/{}",
        text(&metadata["namespace"]),
        text(&metadata["name"])
    );
    let options = json!({ "preconditions": { "uid": metadata["uid"] } });
    let done = if ignores_budget {
        session.try_request(Request::Delete(&options), &path).await
    } else {
        let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": metadata["name"] }, "deleteOptions": options });
        session.try_request(Request::Create(&eviction), &format!("{path}/eviction")).await
    };
    match done {
        Err(error) if !matches!(error.status(), Some(409 | 429)) => Err(session.explain(error)),
        _ => Ok(()),
    }
}
