//! Draining of a Kubernetes node. [`planner::node_pool::eviction`] makes the decisions.
#![expect(clippy::disallowed_methods, reason = "enforces the drain timeout")]

use std::collections::BTreeMap;
use std::time::Duration;

use clients::kubernetes::Request;
use host::HostError;
use planner::kubernetes::{DaemonSet, Pod, Status, all_pods};
use planner::node_pool::Cordon;
use planner::node_pool::eviction::{
    Answer, Blocker, Drain, DrainPolicy, Removal, Round, must_leave,
};
use planner::node_pool::node::{Drainer, Node};
use tokio::time::{Instant, sleep};

use crate::drivers::control_plane::Session;
use crate::drivers::node_pool::cluster::node;
use crate::drivers::node_pool::nodes;
use crate::drivers::node_pool::writes::{Written, insist, update_node};
use crate::engine::Run;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum wait for Service updates to work before pods are evicted. It is limited because a dead node blocks a rollout forever.
const SERVICE_UPDATES_TIMEOUT: Duration = Duration::from_mins(1);

/// Cordons a node, evicts the pods that it has at that time, and marks it as drained once they have terminated. A refused write to the
/// Node object is repeated for the policy's timeout. The node stays cordoned if the drain fails.
pub(crate) async fn drain(
    session: &Session,
    name: &str,
    by: Drainer,
    policy: DrainPolicy,
    run: &Run,
) -> Written {
    insist(policy.timeout, run, || cordon(session, name, by)).await?;
    evict(session, name, policy, run).await?;
    insist(policy.timeout, run, || mark_drained(session, name, by)).await
}

/// Cordons a node, unless `by` has already done so.
pub(super) async fn cordon(session: &Session, name: &str, by: Drainer) -> Written {
    let patch = |node: &Node| {
        (node.cordon(by) == Cordon::None).then(|| node.set_cordon(by, Cordon::Draining))
    };
    update_node(session, name, &format!("cordon {name}"), patch).await
}

pub(super) async fn mark_drained(session: &Session, name: &str, by: Drainer) -> Written {
    let patch = |node: &Node| {
        (node.cordon(by) != Cordon::Drained).then(|| node.set_cordon(by, Cordon::Drained))
    };
    update_node(session, name, &format!("mark {name} as drained"), patch).await
}

/// Undoes the cordon of `by`. A refused write is repeated for `limit`.
pub(crate) async fn uncordon(
    session: &Session,
    name: &str,
    by: Drainer,
    limit: Duration,
    run: &Run,
) -> Written {
    let what = format!("uncordon {name}");
    let patch = |node: &Node| Some(node.set_cordon(by, Cordon::None));
    insist(limit, run, || update_node(session, name, &what, patch)).await
}

/// Returns the progress of a drain that an earlier run has begun. The node counts as drained only if it is seen to have no pod to evict.
pub(crate) async fn verified_cordon(session: &Session, node: &Node, by: Drainer) -> Cordon {
    let progress = node.cordon(by);
    if progress != Cordon::Drained || !node.is_alive() {
        return progress;
    }
    let must_be_evicted = |pod: &Pod| must_leave(pod) && !pod.is_terminating();
    match pods_on(session, node.name()).await {
        Ok(pods) if !pods.iter().any(must_be_evicted) => Cordon::Drained,
        _ => Cordon::Draining,
    }
}

/// Evicts the pods that a node has now, and waits until they have terminated.
pub(super) async fn evict(
    session: &Session,
    name: &str,
    policy: DrainPolicy,
    run: &Run,
) -> Result<(), HostError> {
    let blocked = |pods: &[&Pod], why: &Blocker, refusals: &BTreeMap<String, String>| {
        let titles: Vec<_> = pods.iter().map(|it| it.title()).collect();
        let call = format!("evict {} from {name}", titles.join(", "));
        session.failed(
            &call,
            format!("{}. The node stays cordoned", why.explain(pods, refusals, policy.options)),
        )
    };
    let mut left = pods_on(session, name).await?;
    left.retain(must_leave);

    let settled_by = Instant::now() + SERVICE_UPDATES_TIMEOUT.min(policy.timeout);
    let mut dead = None;
    while !left.is_empty()
        && Instant::now() < settled_by
        && !run.cancelled.is_cancelled()
        && !service_updates_work(session, name, &mut dead).await?
    {
        sleep(POLL_INTERVAL / 4).await;
    }

    let began = Instant::now();
    let mut refusals = BTreeMap::new();
    loop {
        let is_node_alive = node(session, name).await?.is_alive();
        let must_stop = run.cancelled.is_cancelled() || run.by <= Instant::now();
        let drain = Drain { pods: &left, elapsed: began.elapsed(), is_node_alive, must_stop };
        let removals = match policy.next(&drain) {
            Round::Finished => return Ok(()),
            Round::Blocked(pods, why) => return Err(blocked(&pods, &why, &refusals)),
            Round::Remove(removals) => removals,
        };
        for (pod, removal) in removals {
            let status = remove(session, pod, removal).await?;
            match policy.interpret(removal, &status) {
                Answer::Accepted => {}
                Answer::Postponed => drop(refusals.insert(pod.title(), status.message)),
                Answer::Blocked(why) => return Err(blocked(&[pod], &why, &refusals)),
            }
        }
        sleep(POLL_INTERVAL).await;
        let mut now = pods_on(session, name).await?;
        now.retain(|it| left.iter().any(|was| was.metadata.uid == it.metadata.uid));
        left = now;
    }
}

/// Lists the pods that are assigned to a node.
pub(crate) async fn pods_on(session: &Session, name: &str) -> Result<Vec<Pod>, HostError> {
    session.list(&all_pods(), &format!("spec.nodeName={name}")).await
}

/// Returns true if an evicted pod would be removed from its Services promptly. That needs a controller manager, which has no leader for
/// 15 s after a control plane change, and kube-proxy fully rolled out on all nodes except the `dead` ones. The taint on the cordoned
/// node proves that the controllers are running.
async fn service_updates_work(
    session: &Session,
    cordoned: &str,
    dead: &mut Option<usize>,
) -> Result<bool, HostError> {
    let node = node(session, cordoned).await?;
    let proxy = session.get::<DaemonSet>(&DaemonSet::of_kube_proxy()).await?.unwrap_or_default();
    // Counting takes the list of all nodes, so it is done only if a pod is unavailable, and only once.
    if dead.is_none() && !proxy.is_rolled_out(0) {
        *dead = Some(nodes(session).await?.iter().filter(|it| !it.is_alive()).count());
    }
    Ok(node.has_taint("node.kubernetes.io/unschedulable") && proxy.is_rolled_out(dead.unwrap_or(0)))
}

/// Evicts or deletes a pod, unless another pod has taken its name.
async fn remove(session: &Session, pod: &Pod, removal: Removal) -> Result<Status, HostError> {
    let uid = pod.metadata.uid.as_deref();
    let request = match removal {
        Removal::Delete => Request::Delete { uid },
        Removal::Evict => Request::Evict { uid },
    };
    session.status_of(request, &pod.key()).await
}
