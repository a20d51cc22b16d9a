//! Situations in which the obvious advice would be wrong.

use serde_json::json;

use super::context;
use crate::drivers::control_plane::fake::Machines;
use crate::provider::inventory::Inventory;
use crate::resources::control_plane::tests::fault_injection::{
    HOSTS, new_engine, plain, with_own_bundle,
};

/// To the provider, a renamed block is a destroy and a create in the same plan.
#[tokio::test(start_paused = true)]
async fn suggests_moved_block_for_renamed_resource() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let mut config = plain("a1");
    config["deletion_protection"] = true.into();
    engine.apply(&machines, Some(&config)).await.unwrap();
    let refusal = engine.destroy_warnings(&machines).await
        + &engine.clone().apply(&machines, None).await.unwrap_err();
    assert!(
        refusal.find("`moved`").unwrap() < refusal.find("deletion_protection = false").unwrap(),
        "{refusal}"
    );

    let directory = tempfile::tempdir().unwrap();
    let client = || {
        let mut client = engine.client(&machines);
        client.inventory = Some(Inventory::new(directory.path(), json!({})));
        client
    };
    let renamed = engine.restarted();
    let warnings =
        async || renamed.plan_with_warnings(&client(), &renamed.config(&config)).await.unwrap().1;
    assert!(!warnings().await.contains("`moved`"));
    engine.clone().refresh(&client()).await.unwrap();
    assert!(warnings().await.contains("`moved`"));
}

#[tokio::test(start_paused = true)]
async fn points_saved_plan_to_next_apply_when_last_keys_are_lost() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let mut config = with_own_bundle();
    engine.apply(&machines, Some(&config)).await.unwrap();
    config["shutdown_delay"] = "7s".into();
    let (client, arguments) = (engine.client(&machines), engine.config(&config));
    let saved = engine.plan(&client, &arguments).await.unwrap();
    for address in &HOSTS[..3] {
        machines.host(address).crash("kube-apiserver-prod.service");
        machines.host(address).wipe("/etc/kubernetes-prod/pki/sa.key");
    }
    let error = engine.apply_plan(&client, &arguments, &saved, &context()).await.unwrap_err();
    assert!(error.contains("the next plan and apply recover them"), "{error}");
    drop(client);
    engine.apply(&machines, Some(&config)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lets_control_plane_without_recipients_be_destroyed() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let mut config = with_own_bundle();
    engine.apply(&machines, Some(&config)).await.unwrap();
    // Terraform makes this plan before a destroy. It must not remove the bundle either.
    config["recovery_recipients"] = json!(null);
    let warnings = engine.plan_warnings(&machines, &config).await;
    assert!(warnings.contains("`recovery_recipients` is not set"), "{warnings}");
    assert!(engine.has_empty_plan(&machines, Some(&config)).await);
    engine.apply(&machines, None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn names_steps_after_key_rotation() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let mut config = with_own_bundle();
    engine.apply(&machines, Some(&config)).await.unwrap();
    for (key, leaves_tokens) in [("encryption_key", false), ("service_account_key", true)] {
        config["rotations"] = json!({ key: 2 });
        let warnings = engine.plan_warnings(&machines, &config).await;
        assert!(!warnings.contains("Copy `recovery_bundle`"), "{warnings}");
        assert_eq!(warnings.contains("trust_previous_service_account_key"), leaves_tokens);
    }
}

#[tokio::test(start_paused = true)]
async fn plans_clean_up_of_lost_host_only_if_it_answers() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap();
    let mut config = plain("b2 c3 d4");
    config["lost_hosts"] = json!(["a"]);
    for (is_dead, step) in
        [(false, "stop the control plane on a"), (true, "drop a without a clean-up")]
    {
        machines.host(HOSTS[0]).set_unreachable(is_dead);
        let client = engine.client(&machines);
        engine.refresh(&client).await.unwrap();
        let steps = format!(
            "{:?}",
            engine.plan(&client, &engine.config(&config)).await.unwrap().state.get("planned_steps")
        );
        assert!(steps.contains(step) && steps.contains("wipe") != is_dead, "{steps}");
    }
}
