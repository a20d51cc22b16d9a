//! The chapters that rotate keys and CAs.

use harness::lived_in::{LABEL, NAMESPACE};

use super::recovery::stop_services;
use super::scene::{Scene, WhileDown};

/// Rotates the keys of Secrets and service accounts. Refused Secrets delay neither a repair nor the retirement of the signing key.
pub(super) fn rotates_keys(scene: &mut Scene) {
    scene.rotations.extend([("encryption_key", 2), ("service_account_key", 2)]);
    scene.begin(WhileDown::PostponesSecrets);
    assert_eq!(signing_keys(scene), 2);
    scene.restart_system_pods();

    stop_services(scene);
    scene.set("trust_previous_service_account_key", "false");
    scene.begin(WhileDown::PostponesSecrets);
    assert_eq!(scene.kubelets().len(), scene.workers.len());
    assert_eq!(signing_keys(scene), 1);
    scene.finish(WhileDown::PostponesSecrets);
}

fn signing_keys(scene: &Scene) -> usize {
    scene.kubectl("get --raw /openid/v1/jwks").matches("\"kid\"").count()
}

/// Rotates all CAs, and reconfigures the kubelets in the same rollout. The policy keeps the new CA out of the application's namespace,
/// until its ConfigMap gets the label.
pub(super) fn rotates_cas(scene: &mut Scene) {
    let published = format!("-n {NAMESPACE} configmap/kube-root-ca.crt");
    let cas = |scene: &Scene, object: &str| {
        scene.kubectl(&format!("get {object} -o yaml")).matches("BEGIN CERTIFICATE").count()
    };
    scene.rotations.extend([("ca", 2), ("front_proxy_ca", 2)]);
    scene.set("etcd_rotations", "{ ca = 2 }");
    scene.pool["kubelet"]["max_pods"] = 50.into();
    scene.apply(WhileDown::PostponesRollout);
    assert_eq!(scene.kubectl("get nodes -o jsonpath={.items[*].status.capacity.pods}"), "50 50");
    assert_eq!(cas(scene, "configmap/kube-root-ca.crt"), 2);
    assert_eq!(cas(scene, &published), 1);

    scene.set("trust_previous_ca", "false");
    scene.set("etcd_trust_previous_ca", "false");
    let plan = scene.operate(|| scene.on.plan().run);
    scene.kubectl(&format!("label {published} {LABEL}=team"));
    scene.restart_system_pods();
    plan.prints(&format!("{NAMESPACE}/kube-root-ca.crt"));

    scene.apply(WhileDown::PostponesRollout);
    assert_eq!(cas(scene, "configmap/kube-root-ca.crt"), 1);
    scene.until_pods_run();
}
