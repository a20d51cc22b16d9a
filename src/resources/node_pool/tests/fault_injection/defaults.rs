//! The settings that the provider chooses for a new pool, and the check of DaemonSets during a rollout.

use std::time::Duration;

use super::*;

const DAEMON_SET: &str = "/apis/apps/v1/namespaces/storage/daemonsets/disks";

impl Running {
    fn attribute(&self, name: &str) -> String {
        format!("{:?}", self.terraform.stored.as_ref().unwrap().state.get(name).unwrap())
    }

    /// Gives `w1` the pod of a DaemonSet, or changes its readiness.
    fn set_daemon(machines: &Machines<Cluster>, is_ready: bool) {
        let owners = json!([{ "kind": "DaemonSet", "name": "disks", "controller": true }]);
        let ready = json!({ "type": "Ready", "status": if is_ready { "True" } else { "False" } });
        let pod = json!({
            "metadata": { "name": "w1", "namespace": "storage", "ownerReferences": owners },
            "spec": { "nodeName": "w1" },
            "status": { "phase": "Running", "conditions": [ready] },
        });
        let set = json!({ "status": { "numberUnavailable": u8::from(!is_ready) } });
        machines.programs().objects.patch(&format!("{}/w1", api::DAEMON_PODS), &pod);
        machines.programs().objects.patch(DAEMON_SET, &set);
    }
}

#[tokio::test(start_paused = true)]
async fn stops_rollout_that_breaks_daemon_set() {
    let mut pool = Running::new().await;
    let machines = Arc::clone(&pool.machines);
    let before = pool.processes();
    Running::set_daemon(&machines, true);
    let break_at_drain = async {
        while machines.programs().cordoned().is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Running::set_daemon(&machines, false);
    };
    let upgraded = upgraded();
    let (first, ()) =
        tokio::join!(pool.terraform.apply(&machines, Some(&upgraded)), break_at_drain);
    // The second apply must not take the next node either.
    for done in [first, pool.terraform.apply(&machines, Some(&upgraded)).await] {
        let error = done.unwrap_err();
        assert!(error.contains("are not Ready any more: storage/disks"), "{error}");
    }
    assert_eq!(machines.programs().cordoned(), ["w1"]);
    assert_eq!(pool.processes()[1], before[1]);

    // A revert does not wait for the pod.
    pool.apply(&unchanged(2)).await;
    assert_eq!(machines.programs().cordoned(), [""; 0]);

    // Neither does a rollout that finds it broken.
    pool.apply(&upgraded).await;
    assert_ne!(pool.processes()[1], before[1]);
}

#[tokio::test(start_paused = true)]
async fn gives_proxy_only_to_new_pool() {
    let offered = spec(2, &json!({"api_proxy_by_default": true}));
    let mut existing = Running::new().await;
    existing.apply_without_restart(&offered).await;
    assert_eq!(existing.attribute("api_proxy"), "Null");

    let machines = new_machines();
    let client = new_engine().client(&machines);
    let planned = new_engine().plan(&client, &new_engine().config(&offered)).await.unwrap();
    assert!(format!("{:?}", planned.state.get("api_proxy")).contains("7445"));
}

#[tokio::test(start_paused = true)]
async fn removes_checkpoint_only_if_its_setting_changes() {
    const CHECKPOINT: &str = "/var/lib/kubelet/cpu_manager_state";
    let mut pool = Running::new().await;
    let machines = Arc::clone(&pool.machines);
    let host = machines.host(HOSTS[1]);
    host.edit(CHECKPOINT, b"{}");
    pool.apply(&upgraded()).await;
    assert!(host.file(CHECKPOINT).is_some());
    let kubelet = json!({"system_reserved": {"cpu": "700m"}});
    pool.apply(&spec(2, &json!({"version": "1.34.5", "kubelet": kubelet}))).await;
    assert_eq!(host.file(CHECKPOINT), None);
}
