//! Tests of a pool whose objects an administrator has changed.

use serde_json::{Value as Json, json};

use super::api::{COREFILE, DNS, NODES};
use super::{Running, spec, unchanged, upgraded};

const KUBE_PROXY: &str = "/api/v1/namespaces/kube-system/configmaps/kube-proxy";

fn new_coredns() -> Json {
    spec(2, &json!({"coredns_version": "1.14.9"}))
}

impl Running {
    async fn plan_warnings(&mut self, spec: &Json) -> String {
        assert!(!self.terraform.has_empty_plan(&self.machines, Some(spec)).await);
        self.terraform.plan_warnings(&self.machines, spec).await
    }
}

#[tokio::test(start_paused = true)]
async fn keeps_replicas_and_resources_of_coredns() {
    let mut pool = Running::new().await;
    let (mut edited, limit) =
        (pool.object(DNS), "/spec/template/spec/containers/0/resources/limits/memory");
    edited["spec"]["replicas"] = 6.into();
    *edited.pointer_mut(limit).unwrap() = "1Gi".into();
    pool.edit(DNS, &edited);
    assert!(!pool.plan_warnings(&new_coredns()).await.contains("Deployment coredns"));

    pool.apply(&new_coredns()).await;
    let updated = pool.object(DNS);
    assert!(updated.to_string().contains("coredns:v1.14.9"), "{updated}");
    assert_eq!(
        (&updated["spec"]["replicas"], updated.pointer(limit).unwrap()),
        (&json!(6), &json!("1Gi"))
    );
}

#[tokio::test(start_paused = true)]
async fn keeps_edited_corefile_of_destroyed_pool() {
    let mut pool = Running::new().await;
    let corefile =
        pool.object(COREFILE)["data"]["Corefile"].as_str().unwrap().replace("cache 30", "cache 5");
    let released = json!({"annotations": {"terraform-ha.io/pool": null}});
    pool.edit(COREFILE, &json!({"metadata": released, "data": {"Corefile": corefile}}));
    let warnings = pool.plan_warnings(&unchanged(2)).await;
    assert!(warnings.contains("- cache 5\n+ cache 30"), "{warnings}");

    pool.apply(&unchanged(2)).await;
    assert_eq!(pool.object(COREFILE)["data"]["Corefile"], corefile);
}

#[tokio::test(start_paused = true)]
async fn keeps_settings_of_kube_proxy_when_endpoint_moves() {
    let mut pool = Running::new().await;
    let config = pool.object(KUBE_PROXY);
    let settings = config["data"]["config.conf"].as_str().unwrap().replace("iptables", "nftables");
    pool.edit(KUBE_PROXY, &json!({"data": {"config.conf": settings}}));
    let moved = spec(2, &json!({"control_plane": {"endpoint": "10.77.0.10:6443"}}));
    let warnings = pool.plan_warnings(&moved).await;
    assert!(!warnings.contains("ConfigMap kube-proxy"), "{warnings}");
}

#[tokio::test(start_paused = true)]
async fn warns_of_edits_that_are_overwritten() {
    let mut pool = Running::new().await;
    let moved = spec(2, &json!({"control_plane": {"endpoint": "10.77.0.10:6443"}}));
    assert!(!pool.plan_warnings(&moved).await.contains("ConfigMap kube-proxy"));
    pool.edit(KUBE_PROXY, &json!({"data": {"kubeconfig.conf": "current-context: mine"}}));
    let warnings = pool.plan_warnings(&moved).await;
    assert!(warnings.contains("ConfigMap kube-proxy"), "{warnings}");

    let in_pod = json!({"f:spec": {"f:template": {"f:spec": {"f:tolerations": {}}}}});
    let edit = json!({
        "metadata": {"managedFields": [{"manager": "kubectl-edit", "fieldsV1": in_pod}]},
        "spec": {"template": {"spec": {"tolerations": [{"operator": "Exists"}]}}},
    });
    pool.edit(DNS, &edit);
    let warnings = pool.plan_warnings(&new_coredns()).await;
    assert!(warnings.contains("Deployment coredns: spec.template.spec.tolerations"), "{warnings}");
}

/// `kubectl uncordon` leaves the annotation of a drain, and the administrator has cordoned the node again.
#[tokio::test(start_paused = true)]
async fn drains_node_whose_note_is_from_earlier_cordon() {
    for note in ["drained", "drained,keep"] {
        let mut pool = Running::new().await;
        let fields =
            json!([{"manager": "kubectl", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}}]);
        let cordon = json!({
            "metadata": {"annotations": {"terraform-ha.io/drain": note}, "managedFields": fields},
            "spec": {"unschedulable": true},
        });
        pool.apply(&unchanged(1)).await;
        pool.edit(&format!("{NODES}/w1"), &cordon);
        pool.apply(&spec(1, &json!({"version": upgraded()["version"]}))).await;
        assert_eq!(pool.machines.programs().cordoned(), ["w1"], "{note}");
    }
}
