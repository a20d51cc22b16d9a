//! Moves the pods off a node.
#![expect(clippy::disallowed_methods, reason = "keeps a time limit")]

use std::time::Duration;

use clients::kubernetes::Request;
use host::HostError;
use planner::pool::Cordon;
use planner::pool::node::{Drainer, PodKind, items, text};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::cluster::{node, nodes, update_node};
use crate::actions::kubernetes::Session;
use crate::engine::Run;

const PAUSE: Duration = Duration::from_secs(1);
/// The budget of CoreDNS holds for so long: there may be no other node for it.
const DNS_LIMIT: Duration = Duration::from_secs(45);
/// For Services to follow their pods. A dead node holds up a rollout permanently.
const SETTLE_LIMIT: Duration = Duration::from_mins(1);
/// For pods that were deleted by force to end.
const FORCED_LIMIT: Duration = Duration::from_mins(2);

/// How far a drain goes.
#[derive(Clone, Copy, Debug)]
pub struct DrainPolicy {
    /// How long budgets and pods are waited for.
    pub timeout: Duration,
    /// Pods without a controller are evicted too, and after the timeout all are deleted.
    pub force: bool,
}

/// Cordons a node, evicts the pods that it has then, and notes on it that they have ended. It stays cordoned if they do not.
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
    left.retain(|it| PodKind::of(it) != PodKind::Stays);

    let settled_by = Instant::now() + SETTLE_LIMIT.min(policy.timeout);
    let dead = nodes(session).await?.iter().filter(|it| !it.is_alive()).count();
    while !left.is_empty()
        && Instant::now() < settled_by
        && !run.cancelled.is_cancelled()
        && !services_follow(session, name, dead).await?
    {
        sleep(PAUSE / 4).await;
    }

    let began = Instant::now();
    // A kubelet that does not report ends no pod.
    while !left.is_empty() && node(session, name).await?.is_alive() {
        if !policy.force && left.iter().any(|it| PodKind::of(it) == PodKind::Unmanaged) {
            left.retain(|it| PodKind::of(it) == PodKind::Unmanaged);
            return Err(blocked(
                &left,
                "no controller would start them again. Delete them, or set `drain.force = true`; the node stays cordoned",
            ));
        }
        if run.cancelled.is_cancelled() || run.by <= Instant::now() {
            return Err(blocked(
                &left,
                "the apply was interrupted or has reached its limit in `timeouts`; the node stays cordoned",
            ));
        }
        let overdue = began.elapsed().checked_sub(policy.timeout);
        match overdue {
            Some(_) if !policy.force => {
                return Err(blocked(
                    &left,
                    "`drain.timeout` has passed. See `kubectl get poddisruptionbudgets -A`, raise it, or set `drain.force = true`; the node stays cordoned",
                ));
            }
            Some(it) if FORCED_LIMIT < it => break,
            _ => {}
        }
        for pod in left.iter().filter(|it| it["metadata"]["deletionTimestamp"].is_null()) {
            let is_dns = pod["metadata"]["namespace"] == "kube-system"
                && pod["metadata"]["labels"]["k8s-app"] == "kube-dns";
            evict(session, pod, overdue.is_some() || is_dns && DNS_LIMIT < began.elapsed()).await?;
        }
        sleep(PAUSE).await;
        let mut now = pods().await?;
        now.retain(|it| left.iter().any(|was| was["metadata"]["uid"] == it["metadata"]["uid"]));
        left = now;
    }
    update_node(session, name, |it| Some(it.set_cordon(by, Cordon::Drained))).await
}

/// Whether a pod that ends would leave its Services in time. After a change of the control plane no controller manager leads for
/// 15 s, and kube-proxy may be rolled out: it has to run on all nodes but the `dead`. The taint of a cordoned node proves that controllers run.
async fn services_follow(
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

/// The pod gets its grace period either way. That its budget refuses, or another pod has its name by now, is no error.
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
