//! Tests of a pool in a cluster whose webhooks refuse writes, and whose controllers hold finalizers.

use std::sync::Arc;
use std::time::Duration;

use clients::kubernetes::fake::Received;
use serde_json::{Value as Json, json};
use testkit::hosts::FakeHost;

use super::api::{COREFILE, DNS, NODES, Objects, PODS, WEBHOOK_DOWN};
use super::cluster::KUBELET;
use super::{HOSTS, Running, new_engine, new_machines, spec, unchanged, upgraded};

const W2: &str = "/api/v1/nodes/w2";

fn refuses_all(_: &Objects, _: &Received) -> bool {
    true
}

fn refuses_nodes(_: &Objects, request: &Received) -> bool {
    request.path.starts_with(NODES)
}

/// A webhook on Nodes whose only pod runs on `w1`.
fn needs_pod_on_w1(objects: &Objects, request: &Received) -> bool {
    refuses_nodes(objects, request) && !objects.all.contains_key(&format!("{PODS}/w1"))
}

impl Running {
    fn set_webhook(&self, refuses: fn(&Objects, &Received) -> bool) {
        self.machines.programs().objects.webhook = Some(refuses);
    }

    fn host(&self, node: usize) -> &FakeHost {
        self.machines.host(HOSTS[node])
    }

    /// Stops the kubelet of a node, which loses its pod and is no longer Ready.
    fn stop_kubelet(&self, node: usize) {
        self.host(node).crash(KUBELET);
        self.machines.programs().objects.all.remove(&format!("{PODS}/w{node}"));
        let status = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
        self.edit(&format!("{NODES}/w{node}"), &status);
        self.machines.forgive();
    }

    /// Changes the objects after some seconds.
    fn after(&self, seconds: u64, change: fn(&mut Objects)) {
        let machines = Arc::clone(&self.machines);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            change(&mut machines.programs().objects);
        });
    }

    /// Asserts that an apply succeeds with one warning about `cause`, and that the health check then reports that cause as drift.
    async fn postpones(&mut self, spec: &Json, cause: &str) {
        let Self { machines, terraform } = self;
        assert_eq!(terraform.apply(&*machines, Some(spec)).await, Ok(()));
        let warnings = &terraform.warnings;
        assert_eq!(warnings.matches(cause).count(), 1, "{warnings}");
        let findings = terraform.findings(&terraform.client(&*machines)).await.concat();
        assert!(findings.contains(cause), "{findings}");
        assert!(!terraform.has_empty_plan(&*machines, Some(spec)).await);
    }

    /// Asserts that one apply finishes the postponed work once the webhook works.
    async fn catches_up(&mut self, spec: &Json) {
        self.machines.programs().objects.webhook = None;
        self.machines.programs().is_status_refused = false;
        self.apply(spec).await;
    }
}

#[tokio::test(start_paused = true)]
async fn starts_stopped_kubelet_while_every_write_is_refused() {
    let mut pool = Running::new().await;
    pool.stop_kubelet(1);
    pool.machines.programs().objects.all.remove(COREFILE);
    pool.set_webhook(refuses_all);
    pool.machines.programs().is_status_refused = true;
    let relabelled = spec(2, &json!({"labels": {"tier": "db"}}));
    pool.postpones(&relabelled, WEBHOOK_DOWN).await;
    assert!(pool.host(1).runs(KUBELET));

    pool.catches_up(&relabelled).await;
    assert_eq!(pool.node("w2")["metadata"]["labels"]["tier"], "db");
    assert!(pool.object(COREFILE).is_object());
}

#[tokio::test(start_paused = true)]
async fn starts_stopped_kubelet_whose_drain_is_refused() {
    let mut pool = Running::new().await;
    pool.stop_kubelet(2);
    pool.set_webhook(refuses_nodes);
    let (before, unit) = (pool.processes(), FakeHost::unit_path(KUBELET));
    let settings = pool.host(2).file(&unit);
    pool.postpones(&upgraded(), WEBHOOK_DOWN).await;
    assert!(pool.host(2).runs(KUBELET));
    assert_eq!(pool.host(2).file(&unit), settings);
    assert_eq!((pool.processes()[0], pool.processes()[1][1]), (before[0], before[1][1]));

    pool.catches_up(&upgraded()).await;
    assert_ne!(pool.host(2).file(&unit), settings);
}

#[tokio::test(start_paused = true)]
async fn switches_endpoint_once_while_every_write_is_refused() {
    let mut pool = Running::new().await;
    let (info, endpoint) =
        ("/api/v1/namespaces/kube-public/configmaps/cluster-info", "10.77.0.10:6443");
    pool.edit(info, &json!({"data": {"kubeconfig": "server: https://10.77.0.200:6443"}}));
    pool.set_webhook(refuses_all);
    let moved = spec(2, &json!({"control_plane": {"endpoint": endpoint}}));
    pool.postpones(&moved, WEBHOOK_DOWN).await;
    for node in [1, 2] {
        let kubeconfig = pool.host(node).file("/etc/kubelet/bootstrap.conf").unwrap();
        assert!(String::from_utf8(kubeconfig).unwrap().contains(endpoint));
    }

    // A switch restarts the kubelets without a drain.
    pool.machines.programs().objects.all.retain(|path, _| !path.starts_with(PODS));
    pool.machines.forgive();
    let switched = pool.processes();
    pool.postpones(&moved, WEBHOOK_DOWN).await;
    pool.catches_up(&moved).await;
    assert_eq!(pool.processes(), switched);
    assert_eq!(pool.node("w2")["metadata"]["annotations"]["terraform-ha.io/endpoints"], endpoint);
    assert_eq!(pool.object(info)["data"]["kubeconfig"], format!("server: https://{endpoint}"));
}

#[tokio::test(start_paused = true)]
async fn starts_no_new_kubelet_without_its_node_object() {
    let mut pool = Running { machines: new_machines(), terraform: new_engine() };
    pool.set_webhook(refuses_all);
    for _ in 0..2 {
        pool.postpones(&unchanged(2), WEBHOOK_DOWN).await;
        assert!(!pool.host(1).runs(KUBELET));
    }
    pool.catches_up(&unchanged(2)).await;
}

#[tokio::test(start_paused = true)]
async fn applies_no_workload_before_its_config_map() {
    let mut pool = Running { machines: new_machines(), terraform: new_engine() };
    pool.set_webhook(|_, request| request.path == COREFILE);
    pool.postpones(&unchanged(2), WEBHOOK_DOWN).await;
    assert!(pool.object(DNS).is_null() && pool.host(2).runs(KUBELET));
    assert!(
        pool.object("/apis/policy/v1/namespaces/kube-system/poddisruptionbudgets/coredns")
            .is_object()
    );
    pool.catches_up(&unchanged(2)).await;
}

#[tokio::test(start_paused = true)]
async fn waits_for_webhook_whose_pod_rollout_has_evicted() {
    let mut pool = Running::new().await;
    pool.set_webhook(needs_pod_on_w1);
    pool.after(300, |objects| objects.webhook = None);
    pool.apply(&upgraded()).await;
}

#[tokio::test(start_paused = true)]
async fn stops_rollout_at_node_that_cannot_report() {
    let mut pool = Running::new().await;
    let before = pool.processes();
    pool.set_webhook(|_, request| request.path.ends_with("/status"));
    pool.postpones(&upgraded(), WEBHOOK_DOWN).await;
    assert!(pool.host(1).runs(KUBELET));
    assert_eq!(pool.processes()[1], before[1]);
    pool.catches_up(&upgraded()).await;
}

#[tokio::test(start_paused = true)]
async fn destroys_pool_that_runs_webhook_on_nodes() {
    for (count, drains) in [(2, false), (1, true)] {
        let mut pool = Running { machines: new_machines(), terraform: new_engine() };
        pool.apply(&spec(count, &json!({"drain_on_destroy": drains}))).await;
        pool.set_webhook(needs_pod_on_w1);
        assert_eq!(pool.terraform.apply(&pool.machines, None).await, Ok(()));
        assert_eq!(pool.processes(), [[None; 2]; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn removes_no_node_whose_drain_is_refused() {
    let mut pool = Running::new().await;
    pool.apply(&spec(2, &json!({"drain_on_destroy": true}))).await;
    let before = pool.processes();
    pool.set_webhook(refuses_nodes);
    for config in [None, Some(unchanged(1))] {
        let error = pool.terraform.apply(&pool.machines, config.as_ref()).await.unwrap_err();
        assert!(error.contains(WEBHOOK_DOWN), "{error}");
        assert_eq!(pool.processes(), before);
    }
    pool.catches_up(&unchanged(1)).await;
    assert!(!pool.host(2).runs(KUBELET));
}

#[tokio::test(start_paused = true)]
async fn deletes_node_object_of_lost_host_later() {
    let mut pool = Running::new().await;
    pool.stop_kubelet(2);
    pool.host(2).set_unreachable(true);
    pool.set_webhook(refuses_nodes);
    for _ in 0..2 {
        pool.postpones(&unchanged(1), WEBHOOK_DOWN).await;
    }
    pool.catches_up(&unchanged(1)).await;
    assert!(pool.node("w2").is_null());
}

#[tokio::test(start_paused = true)]
async fn waits_for_finalizers() {
    let mut pool = Running::new().await;
    for path in [W2, DNS] {
        pool.edit(path, &json!({"metadata": {"finalizers": ["example.test/hold"]}}));
    }
    pool.after(30, |objects| drop(objects.all.remove(W2)));
    pool.apply(&unchanged(1)).await;

    let without_addons = spec(1, &json!({"network_addons": false}));
    pool.postpones(&without_addons, "example.test/hold").await;
    pool.machines.programs().objects.all.remove(DNS);
    pool.apply(&without_addons).await;
}
