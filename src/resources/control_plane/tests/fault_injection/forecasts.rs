//! Plans while one of three nodes is dead.

use super::*;

async fn with_dead_node() -> (std::sync::Arc<Machines>, Terraform) {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap();
    machines.host(HOSTS[0]).set_unreachable(true);
    (machines, engine)
}

#[tokio::test(start_paused = true)]
async fn warns_of_restarts_and_names_way_out() {
    let (machines, mut engine) = with_dead_node().await;
    let flag = json!({"api_server": {"extra_args": ["--v=3"]}});
    engine
        .foresees(
            &machines,
            &spec("a1 b2 c3", &flag),
            "would leave only one that serves: bring back a",
        )
        .await;
    engine
        .foresees(&machines, &spec("a1 b2 c3", &json!({"rotations": {"ca": 2}})), "cannot reach a")
        .await;

    let without = spec("b2 c3", &flag);
    assert_eq!(engine.expected_failure(&machines, &without).await, None);
    engine.apply(&machines, Some(&without)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&without)).await);
}

#[tokio::test(start_paused = true)]
async fn warns_of_no_repair_or_replacement() {
    let (machines, mut engine) = with_dead_node().await;
    machines.host(HOSTS[1]).crash("kube-scheduler-prod.service");
    for config in [plain("a1 b2 c3"), plain("b2 c3 d4")] {
        assert_eq!(engine.expected_failure(&machines, &config).await, None);
        engine.apply(&machines, Some(&config)).await.unwrap();
    }
}

/// The apply gives the two other nodes etcd's new CA before it is refused, and the state keeps the old one.
#[tokio::test(start_paused = true)]
async fn reports_no_missing_ca_during_rotation_of_etcd() {
    let (machines, mut engine) = with_dead_node().await;
    let mut rotated = plain("a1 b2 c3");
    let bundle = format!("{}{}", rotated["etcd"]["ca_certificate"].as_str().unwrap(), CAS[1]);
    rotated["etcd"]["ca_certificate"] = bundle.into();
    engine.apply(&machines, Some(&rotated)).await.unwrap_err();
    let found = engine.findings(&engine.client(&machines)).await.join("\n");
    assert!(
        found.contains("b: its copy of etcd's CA is not up to date")
            && !found.contains("CA is missing"),
        "{found}"
    );
}

#[tokio::test(start_paused = true)]
async fn requires_recipients_while_etcd_is_unknown() {
    let (machines, mut config) = (Machines::with_etcd(&HOSTS), plain("a1"));
    config["etcd"]["ca_certificate"] = "?".into();
    config["recovery_recipients"] = Json::Null;
    let engine = new_engine();
    let error = engine.plan(&engine.client(&machines), &engine.config(&config)).await.err();
    assert!(error.unwrap().contains("`recovery_recipients` is not set"));
}
