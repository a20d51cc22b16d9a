//! The recovery bundle in etcd: when it is stored and removed, and the recovery from it.

use std::sync::Arc;

use formats::recovery::{etcd_key, open};

use super::*;
use crate::tests::plans::edited;

const OTHER_IDENTITY: &str =
    "AGE-SECRET-KEY-1TXRCGUKQQ0X49LJ9RNEH2KFRHPEDWCX76TNC04UJZ6JN426ATHSSUNGQ9L";
/// The directory with the settings of each backup.
const SETTINGS: &str = "/etc/etcd-backup";
const STORE: &str = "etcd: update the recovery bundle";
const SNAPSHOT: &str = "take a snapshot with ";

fn config(more: &Json) -> Json {
    spec("a1", &edited(json!({"recovery_recipients": [RECIPIENT]}), more))
}

fn rotated() -> Json {
    config(&json!({"rotations": {"encryption_key": 2}}))
}

/// Creates a control plane with one node, on an etcd cluster that has a backup.
async fn created() -> (Arc<Machines>, Terraform) {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&config(&json!({})))).await.unwrap();
    machines.host(ETCD).make_directory(SETTINGS);
    machines.host(ETCD).edit(&format!("{SETTINGS}/store_nightly.json"), b"{}");
    (machines, engine)
}

fn in_etcd(machines: &Machines) -> Option<String> {
    machines.programs().bundles.get(&etcd_key("/registry", "prod")).cloned()
}

fn in_state(engine: &Terraform) -> Option<String> {
    engine.stored.as_ref()?.state.get("recovery_bundle")?.as_str().map(str::to_owned)
}

fn file(machines: &Machines, name: &str) -> String {
    let content = machines.host(HOSTS[0]).file(&format!("/etc/kubernetes-prod/{name}"));
    String::from_utf8(content.unwrap_or_default()).unwrap()
}

/// Returns true if the API server's configuration encrypts with the second key.
fn encrypts_with_new_key(machines: &Machines) -> bool {
    let text = file(machines, "encryption.yaml");
    text.split("name: k").nth(1).is_some_and(|it| it.starts_with('2'))
}

fn count(machines: &Machines, change: &str) -> usize {
    machines.changes().iter().filter(|it| it.contains(change)).count()
}

/// Returns a copy of the machines with a reinstalled node, and the configuration with its new host key.
fn reinstalled(machines: &Machines, mut config: Json) -> (Arc<Machines>, Json) {
    let copy = machines.checkpoints().pop().unwrap().resume();
    copy.host(HOSTS[0]).rebuild("new");
    config["nodes"]["a"]["host"]["host_key"] = FakeHost::new("new").host_key().into();
    (copy, config)
}

#[tokio::test(start_paused = true)]
async fn recovers_with_identity_alone() {
    let (machines, mut engine) = created().await;
    let last = config(&json!({"rotations": {"encryption_key": 2, "ca": 2}}));
    engine.apply(&machines, Some(&last)).await.unwrap();
    machines.programs().write_secret(HOSTS[0], "cave");
    for mut engine in [engine.clone(), engine.restarted()] {
        let (copy, config) = reinstalled(&machines, last.clone());
        engine.apply(&copy, Some(&config)).await.unwrap();
        assert!(engine.has_empty_plan(&copy, Some(&config)).await);
        assert!(copy.programs().can_decrypt(HOSTS[0]));
        for name in ["pki/ca.crt", "pki/sa.key", "pki/secretbox.key"] {
            assert!(file(&copy, name) == file(&machines, name), "{name}");
        }
        assert_eq!(in_etcd(&copy), in_state(&engine));
    }
}

#[tokio::test(start_paused = true)]
async fn refuses_unusable_bundle_before_any_change() {
    let (machines, mut engine) = created().await;
    let old = machines.programs().bundles.clone();
    engine.apply(&machines, Some(&rotated())).await.unwrap();
    let refusal = async |mut engine: Terraform, config: Json| {
        let (copy, config) = reinstalled(&machines, config);
        let before = copy.changes();
        let why = engine.apply(&copy, Some(&config)).await.unwrap_err();
        assert!(copy.changes() == before && !why.contains("etcdctl"), "{why}");
        why
    };
    let check = |why: String, expected: &str| assert!(why.contains(expected), "{why}");

    let mut stranger = engine.restarted();
    stranger.set_identity(OTHER_IDENTITY);
    check(refusal(stranger, rotated()).await, "the bundle is not encrypted to this identity");
    let why = refusal(engine.restarted(), config(&json!({}))).await;
    check(why, "Set `rotations.encryption_key` to 2");

    // A snapshot from before the rotation was restored.
    machines.programs().bundles = old;
    for engine in [engine.clone(), engine.restarted()] {
        check(refusal(engine, rotated()).await, "before `rotations.encryption_key` was raised");
    }
    let given = edited(rotated(), &json!({"recover_from": in_state(&engine)}));
    let (copy, given) = reinstalled(&machines, given);
    engine.clone().apply(&copy, Some(&given)).await.unwrap();

    machines.programs().bundles.clear();
    for engine in [engine.clone(), engine.restarted()] {
        check(refusal(engine, rotated()).await, "set `recover_from` to a copy of");
    }
}

#[tokio::test(start_paused = true)]
async fn ignores_bundle_without_objects() {
    let (earlier, _) = created().await;
    let machines = Machines::with_etcd(&HOSTS);
    let bundles = earlier.programs().bundles.clone();
    machines.programs().bundles = bundles;
    let mut engine = new_engine();
    engine.apply(&machines, Some(&config(&json!({})))).await.unwrap();
    assert!(file(&machines, "pki/secretbox.key") != file(&earlier, "pki/secretbox.key"));
    assert_eq!(in_etcd(&machines), in_state(&engine));
}

#[tokio::test(start_paused = true)]
async fn stores_new_key_before_its_use_and_takes_one_snapshot() {
    let (machines, mut engine) = created().await;
    machines.keep_checkpoints();
    engine.apply(&machines, Some(&rotated())).await.unwrap();
    let mut moments = machines.checkpoints().into_iter().map(|it| it.resume());
    let first_use = moments.find(|it| encrypts_with_new_key(it)).unwrap();
    let bundle = open(&in_etcd(&first_use).unwrap(), &IDENTITY.parse().unwrap()).unwrap();
    assert!(bundle.files["keyring.json"].contains(r#""encryption_keys":{"2""#));

    let changes = machines.changes();
    let last = |change: &str| changes.iter().rposition(|it| it.contains(change));
    assert!(count(&machines, SNAPSHOT) == 1 && last(STORE) < last(SNAPSHOT), "{changes:#?}");
}

/// etcd has no bundle after an update of the provider, and an older one after a restore.
#[tokio::test(start_paused = true)]
async fn stores_bundle_again_without_restart() {
    let (machines, mut engine) = created().await;
    let (config, processes) = (config(&json!({})), machines.programs().processes());
    let restarts = count(&machines, "start kube-");
    for found in [None, Some((etcd_key("/registry", "prod"), "older".to_owned()))] {
        machines.programs().bundles = found.into_iter().collect();
        assert!(!engine.has_empty_plan(&machines, Some(&config)).await);
        engine.apply(&machines, Some(&config)).await.unwrap();
        assert!(engine.has_empty_plan(&machines, Some(&config)).await);
        assert_eq!((in_etcd(&machines), count(&machines, SNAPSHOT)), (in_state(&engine), 1));
    }
    assert_eq!(count(&machines, "start kube-"), restarts);
    assert_eq!(machines.programs().processes(), processes);
}

#[tokio::test(start_paused = true)]
async fn removes_bundle_if_declined_or_purged() {
    let (machines, mut engine) = created().await;
    engine.apply(&machines, Some(&plain("a1"))).await.unwrap();
    assert_eq!((in_etcd(&machines), in_state(&engine)), (None, None));
    engine.apply(&machines, Some(&config(&json!({"on_destroy": "purge"})))).await.unwrap();
    assert!(in_etcd(&machines).is_some());
    engine.apply(&machines, None).await.unwrap();
    assert_eq!(in_etcd(&machines), None);
}

#[tokio::test(start_paused = true)]
async fn repairs_but_keeps_old_keys_while_etcd_is_full() {
    let (machines, mut engine) = created().await;
    let ca = file(&machines, "pki/ca.crt");
    machines.programs().is_etcd_full = true;
    machines.host(HOSTS[0]).crash("kube-scheduler-prod.service");
    let last = config(&json!({"rotations": {"encryption_key": 2, "ca": 2}}));
    engine.apply(&machines, Some(&last)).await.unwrap();
    assert!(machines.host(HOSTS[0]).runs("kube-scheduler-prod.service"));
    assert!(!encrypts_with_new_key(&machines) && file(&machines, "pki/ca.crt") == ca);
    assert!(!engine.has_empty_plan(&machines, Some(&last)).await);

    machines.programs().is_etcd_full = false;
    engine.apply(&machines, Some(&last)).await.unwrap();
    assert!(encrypts_with_new_key(&machines) && file(&machines, "pki/ca.crt") != ca);
    assert_eq!((in_etcd(&machines), count(&machines, SNAPSHOT)), (in_state(&engine), 1));
    assert!(engine.has_empty_plan(&machines, Some(&last)).await);
}

#[tokio::test(start_paused = true)]
async fn finishes_rotation_and_repeats_failed_snapshot() {
    let (machines, mut engine) = created().await;
    let trial = machines.checkpoints().pop().unwrap().resume();
    engine.clone().apply(&trial, Some(&rotated())).await.unwrap();
    let snapshot = trial.changes().iter().position(|it| it.contains(SNAPSHOT)).unwrap();
    machines.fails_after(snapshot, Failure::Refused("no space left on device".to_owned()));
    engine.apply(&machines, Some(&rotated())).await.unwrap();
    assert!(encrypts_with_new_key(&machines));
    assert!(!engine.has_empty_plan(&machines, Some(&rotated())).await);
    engine.apply(&machines, Some(&rotated())).await.unwrap();
    assert_eq!(count(&machines, SNAPSHOT), 2);
    assert!(engine.has_empty_plan(&machines, Some(&rotated())).await);
}
