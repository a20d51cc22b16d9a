//! Machines that are replaced at the same address, with a new `instance_id` and a new host key.

use serde_json::{Value as Json, json};

use super::{BUNDLE, HOSTS, Machines, new_engine, plain, with_bundle};

const OTHER_IDENTITY: &str =
    "AGE-SECRET-KEY-1TXRCGUKQQ0X49LJ9RNEH2KFRHPEDWCX76TNC04UJZ6JN426ATHSSUNGQ9L";
const UNIT: &str = "kube-apiserver-prod.service";

fn with_ids(mut config: Json, ids: [&str; 3]) -> Json {
    for (key, id) in ["a", "b", "c"].into_iter().zip(ids) {
        config["nodes"][key]["host"]["instance_id"] = id.into();
    }
    config
}

#[tokio::test(start_paused = true)]
async fn refuses_unknown_addresses_of_all_nodes_under_deletion_protection() {
    let (machines, mut terraform) = (Machines::with_etcd(&HOSTS), new_engine());
    let mut config = plain("a1 b2 c3");
    terraform.apply(&machines, Some(&config)).await.unwrap();
    for key in ["a", "b", "c"] {
        config["nodes"][key]["host"]["address"] = "?".into();
    }
    config["deletion_protection"] = true.into();
    let error = terraform.plan_only(&machines, &config).await.unwrap_err();
    assert!(error.contains("would lose the control plane's keys"), "{error}");
    config["deletion_protection"] = false.into();
    terraform.plan_only(&machines, &config).await.unwrap();
}

/// Terraform replaces the machine after the refresh, so the plan sees no drift.
#[tokio::test(start_paused = true)]
async fn replaces_machine_in_one_apply() {
    let (machines, mut terraform) = (Machines::with_etcd(&HOSTS), new_engine());
    let config = |ids| with_ids(plain("a1 b2 c3"), ids);
    terraform.apply(&machines, Some(&config(["1", "2", "3"]))).await.unwrap();
    let error = terraform.plan_only(&machines, &config(["?", "?", "?"])).await.unwrap_err();
    assert!(error.contains("would lose the control plane's keys"), "{error}");
    let (last, host) = (config(["4", "2", "3"]), machines.host(HOSTS[0]));
    host.rebuild("new");
    terraform.apply_stale(&machines, &last).await.unwrap();
    assert!(host.runs(UNIT) && terraform.has_empty_plan(&machines, Some(&last)).await);
}

#[tokio::test(start_paused = true)]
async fn recovers_keys_when_all_machines_are_replaced() {
    let (machines, mut terraform) = (Machines::with_etcd(&HOSTS), new_engine());
    let config = |ids| with_ids(with_bundle(&json!(*BUNDLE)), ids);
    terraform.apply(&machines, Some(&config(["1", "2", "3"]))).await.unwrap();
    for address in &HOSTS[..3] {
        machines.host(address).rebuild(&format!("new {address}"));
    }
    let last = config(["4", "5", "6"]);
    terraform.apply_stale(&machines, &last).await.unwrap();
    assert!(terraform.has_empty_plan(&machines, Some(&last)).await);
}

/// Builds a configuration whose three nodes have new keys, and machines that do not exist yet.
fn with_new_machines(mut config: Json) -> Json {
    let node = json!({"host": {"address": "?", "instance_id": "?"}});
    config["nodes"] = json!({"d": node, "e": node, "f": node});
    config
}

#[tokio::test(start_paused = true)]
async fn opens_bundle_while_addresses_are_unknown() {
    let (machines, mut terraform) = (Machines::with_etcd(&HOSTS), new_engine());
    let config = with_ids(with_bundle(&json!(*BUNDLE)), ["1", "2", "3"]);
    terraform.apply(&machines, Some(&config)).await.unwrap();
    let config = with_new_machines(config);
    terraform.plan_only(&machines, &config).await.unwrap();

    for (attribute, value, expected) in [
        ("recover_from", Json::Null, "would lose the control plane's keys"),
        ("recover_from", json!("?"), "cannot open `recover_from`"),
        ("recover_from", json!(BUNDLE[..BUNDLE.len() / 2]), "cannot be recovered"),
        ("rotations", json!({"encryption_key": 2}), "sealed before `rotations.encryption_key`"),
    ] {
        let mut config = config.clone();
        config[attribute] = value;
        let error = terraform.plan_only(&machines, &config).await.unwrap_err();
        assert!(error.contains(expected), "{attribute}: {error}");
    }
    terraform.set_identity(OTHER_IDENTITY);
    let error = terraform.plan_only(&machines, &config).await.unwrap_err();
    assert!(error.contains("private key of one of `recovery_recipients`"), "{error}");
}
