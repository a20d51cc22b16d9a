//! CA rotations that are refused, reversed, interrupted, or overtaken by an expiry.

use tfplugin::model::decode;
use tfplugin::path::Path;

use super::*;
use crate::attributes::ca_settings::tests::{as_json, constrain, expire, own_ca};
use crate::attributes::control_plane_access::open;
use crate::drivers::control_plane::previous_ca_users;
use crate::resources::control_plane::model::ControlPlaneModel;

const PKI: &str = "/etc/kubernetes-prod/pki";

fn file(machines: &Machines, name: &str) -> String {
    String::from_utf8(machines.host(HOSTS[0]).file(&format!("{PKI}/{name}")).unwrap()).unwrap()
}

fn trusted(machines: &Machines) -> usize {
    file(machines, "ca.crt").matches("BEGIN").count()
}

#[allow(clippy::needless_pass_by_value, reason = "callers write the value in place")]
fn with(more: Json) -> Json {
    spec("a1", &more)
}

async fn created() -> (std::sync::Arc<Machines>, Terraform) {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&plain("a1"))).await.unwrap();
    (machines, engine)
}

#[tokio::test(start_paused = true)]
async fn refuses_unusable_ca_and_reverses_rotation() {
    let (machines, mut engine) = created().await;
    let first = file(&machines, "ca.crt");
    let unusable = with(json!({"ca": as_json(&own_ca("narrow", constrain))}));
    let why = engine.plan_only(&machines, &unusable).await.unwrap_err();
    assert!(why.contains("do not permit kubernetes"), "{why}");

    let own = with(json!({"ca": as_json(&own_ca("company", |_| ()))}));
    engine.apply(&machines, Some(&own)).await.unwrap();
    let end = with(json!({"trust_previous_ca": false}));
    let why = engine.plan_only(&machines, &end).await.unwrap_err();
    assert!(why.contains("all clients would be rejected at once"), "{why}");

    engine.apply(&machines, Some(&plain("a1"))).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&plain("a1"))).await);
    assert_eq!((file(&machines, "ca-newest/ca.crt"), trusted(&machines)), (first.clone(), 2));
    let before = machines.host(HOSTS[0]).processes();
    engine.apply(&machines, Some(&end)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&end)).await);
    assert_eq!(file(&machines, "ca.crt"), first);
    assert_ne!(machines.host(HOSTS[0]).processes(), before, "services still trust the other CA");
}

#[tokio::test(start_paused = true)]
async fn keeps_signer_when_ca_is_removed_after_rotation() {
    let (machines, mut engine) = created().await;
    let ca = as_json(&own_ca("company", |_| ()));
    for trusts in [true, false] {
        let spec = with(json!({"ca": ca, "trust_previous_ca": trusts}));
        engine.apply(&machines, Some(&spec)).await.unwrap();
    }
    let before = machines.host(HOSTS[0]).processes();
    engine.apply(&machines, Some(&plain("a1"))).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&plain("a1"))).await);
    assert_eq!(machines.host(HOSTS[0]).processes(), before);
}

#[tokio::test(start_paused = true)]
async fn lists_nodes_and_pods_once_and_only_during_rotation() {
    let machines = Machines::with_etcd(&HOSTS);
    let mut engine = new_engine();
    for (generation, expected) in [(1, &[][..]), (2, &["/api/v1/nodes", "/api/v1/pods"])] {
        let config = spec("a1 b2 c3", &json!({"rotations": {"ca": generation}}));
        engine.apply(&machines, Some(&config)).await.unwrap();
        let state: ControlPlaneModel = decode(&engine.stored.as_ref().unwrap().state).unwrap();
        let opened = open(&state.access, &Path::root("access"), &engine.client(&machines));
        let (access, fleet) = opened.ok().unwrap();
        machines.programs().tenants.large_lists.clear();
        previous_ca_users(&fleet, &access).await;
        assert_eq!(machines.programs().tenants.large_lists, expected);
    }
}

/// The provider is killed before each file that it writes for phase 3, also between the key and the certificate of the CA.
#[tokio::test(start_paused = true)]
async fn takes_interrupted_phase_3_back() {
    let (machines, mut engine) = created().await;
    let first = file(&machines, "ca.crt");
    let open = with(json!({"rotations": {"ca": 2}}));
    engine.apply(&machines, Some(&open)).await.unwrap();
    let before = engine.clone();
    machines.keep_checkpoints();
    let end = with(json!({"rotations": {"ca": 2}, "trust_previous_ca": false}));
    engine.apply(&machines, Some(&end)).await.unwrap();

    let mut seen = BTreeSet::new();
    for checkpoint in machines.checkpoints() {
        let it = checkpoint.resume();
        let files = ["ca/ca.key", "ca/ca.crt", "apiserver.crt"].map(|name| file(&it, name));
        if !file(&it, "ca-rotation.json").contains("Switch") || !seen.insert(files) {
            continue;
        }
        let mut engine = before.clone();
        engine.apply(&it, Some(&open)).await.unwrap();
        assert!(engine.has_empty_plan(&it, Some(&open)).await);
        assert_eq!((file(&it, "ca/ca.crt"), trusted(&it)), (first.clone(), 2));

        let (it, mut engine) = (checkpoint.resume(), before.clone());
        engine.apply(&it, Some(&end)).await.unwrap();
        assert_eq!(trusted(&it), 1);
    }
    assert_eq!(seen.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn refuses_lower_number_in_plan_when_state_is_behind() {
    for key in ["ca", "front_proxy_ca", "encryption_key", "service_account_key"] {
        let (machines, mut engine) = created().await;
        engine.clone().apply(&machines, Some(&with(json!({"rotations": {key: 2}})))).await.unwrap();
        let why = engine.plan_only(&machines, &plain("a1")).await.unwrap_err();
        assert!(why.contains(&format!("set `rotations.{key}` to 2 or more")), "{why}");
    }
}

/// The plan is made before another run begins the rotation that the apply would end.
#[tokio::test(start_paused = true)]
async fn removes_no_trust_that_plan_did_not_show() {
    for (key, trust) in
        [("ca", "trust_previous_ca"), ("service_account_key", "trust_previous_service_account_key")]
    {
        let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
        let end =
            |delay| with(json!({"rotations": {key: 2}, trust: false, "shutdown_delay": delay}));
        engine.apply(&machines, Some(&with(json!({})))).await.unwrap();
        engine.apply(&machines, Some(&with(json!({"rotations": {key: 2}})))).await.unwrap();
        machines.keep_checkpoints();
        let open = machines.checkpoints().pop().unwrap().resume();
        engine.apply(&machines, Some(&end("1s"))).await.unwrap();

        let why = engine.apply_stale(&open, &end("2s")).await.unwrap_err();
        assert!(why.contains("the next step is a removal that the plan did not show"), "{why}");
        engine.apply(&open, Some(&end("2s"))).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn replaces_expired_cas() {
    let (machines, mut engine) = created().await;
    for ca in ["ca", "front-proxy-ca"] {
        expire(machines.host(HOSTS[0]), PKI, ca);
    }
    let why = engine.apply(&machines, Some(&with(json!({"rotations": {"ca": 2}})))).await;
    assert!(why.unwrap_err().contains("raise `rotations.front_proxy_ca`"));
    for trusts in [true, false] {
        let spec =
            with(json!({"rotations": {"ca": 2, "front_proxy_ca": 2}, "trust_previous_ca": trusts}));
        engine.apply(&machines, Some(&spec)).await.unwrap();
        assert!(engine.has_empty_plan(&machines, Some(&spec)).await);
    }
    assert_eq!(trusted(&machines), 1);
}
