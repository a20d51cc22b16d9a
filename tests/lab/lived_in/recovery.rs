//! The chapters that bring services, data and the whole control plane back.

use std::fs;

use harness::lived_in::NAMESPACE;

use super::commands::run;
use super::scene::{BALANCER, Scene, WhileDown};

/// Stops each HAProxy, and with it the endpoint, and one kubelet.
pub(super) fn stop_services(scene: &Scene) {
    for host in [scene.server, BALANCER] {
        scene.on.ssh(host, "systemctl stop haproxy-prod");
    }
    scene.on.ssh(scene.workers[0], "systemctl stop kubelet");
}

/// Repairs the load balancers, a kubelet and the scheduler in one apply.
pub(super) fn repairs_services(scene: &mut Scene) {
    stop_services(scene);
    scene.on.ssh(scene.server, "systemctl stop kube-scheduler-prod");
    scene.apply(WhileDown::Completes);
    assert_eq!(scene.kubelets().len(), scene.workers.len());
}

/// Restores a Secret that was deleted by mistake.
pub(super) fn restores(scene: &mut Scene) {
    run(scene, "snapshot --yes").succeeds();
    scene.kubectl(&format!("-n {NAMESPACE} delete secret release-0"));
    let restore = r#"{ generation = 1, directory = "/srv/etcd", discard_current_data = true }"#;
    scene.set("restore", restore);
    // The apply ends with a check of the large Secrets.
    scene.apply(result_of_restore(scene));
}

/// Replaces the control plane host by an empty machine, and recovers from a snapshot and the bundle. The workers keep running.
pub(super) fn recovers(scene: &mut Scene) {
    let snapshot = scene.on.path("snapshot").display().to_string();
    run(scene, &format!("snapshot --yes --output {snapshot}")).succeeds();
    let control_plane = scene.on.stored_of("ha_control_plane", "this").unwrap();
    let bundle = control_plane["attributes"]["recovery_bundle"].as_str().unwrap();
    fs::write(scene.on.path("prod.age"), bundle).unwrap();
    scene.on.cut_power(scene.server);
    scene.on.rebuild(scene.server);

    scene.set_hosts(&[scene.server], &[scene.server]);
    scene.set("restore", &format!("{{ generation = 2, file = {snapshot:?} }}"));
    scene.set("recover_from", r#"file("prod.age")"#);
    let expected = result_of_restore(scene);
    scene.begin(expected);
    // A webhook's pod could start now: the endpoint works, and the kubelets use it.
    let leases = "-n kube-node-lease get leases -o jsonpath={.items[*].spec.renewTime}";
    let before = scene.kubectl(leases);
    scene.on.until_kubectl(leases, |now| now.split(' ').all(|time| !before.contains(time)));
    scene.finish(expected);
}

/// Returns the result of a restore, which writes all Secrets again if the cluster has ever had another key.
fn result_of_restore(scene: &Scene) -> WhileDown {
    if scene.rotations.contains_key("encryption_key") {
        WhileDown::PostponesSecrets
    } else {
        WhileDown::Completes
    }
}
