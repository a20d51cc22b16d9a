//! Applies in a cluster whose users have webhooks, large Secrets and heavy clients.
#![expect(clippy::disallowed_methods, reason = "reads the paused clock")]

use std::sync::Arc;
use std::time::Duration;

use testkit::hosts::Failure;
use tokio::time::Instant;

use super::*;
use crate::drivers::control_plane::fake::LeaseObstacle;

const REWRITE_POSTPONED: &str = "Some Secrets are not encrypted again yet";
const ENDPOINT: &str = "127.0.0.1:1";
const MIB: i64 = 1 << 20;
/// The quota of the simulated etcd.
const QUOTA: i64 = 2048 * MIB;

fn names(range: std::ops::Range<usize>) -> BTreeSet<String> {
    range.map(|number| format!("s{number:03}")).collect()
}

fn rotated(nodes: &str) -> Json {
    spec(nodes, &json!({"rotations": {"encryption_key": 2}}))
}

/// Creates a control plane whose users have this many Secrets.
async fn with_secrets(config: &Json, count: usize) -> (Arc<Machines>, Terraform) {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(config)).await.unwrap();
    machines.programs().tenants.secrets = names(0..count);
    (machines, engine)
}

fn has_first_key(machines: &Machines) -> bool {
    let file = machines.host(HOSTS[0]).file("/etc/kubernetes-prod/encryption.yaml").unwrap();
    String::from_utf8(file).unwrap().contains("name: k1")
}

/// Returns the number of each process on the hosts. It changes with every restart.
fn processes(machines: &Machines) -> Vec<(String, u32)> {
    let all = HOSTS.iter().flat_map(|it| machines.host(it).processes());
    all.map(|(unit, number, _)| (unit, number)).collect()
}

#[tokio::test(start_paused = true)]
async fn lists_all_refused_secrets_and_finishes_rotation_later() {
    let (machines, mut engine) = with_secrets(&plain("a1 b2"), 50).await;
    machines.programs().tenants.refused = &names(3..5) | &names(44..46);
    engine.apply(&machines, Some(&rotated("a1 b2"))).await.unwrap();
    let listed = "shop/s003, shop/s004, shop/s044, shop/s045: failed calling webhook";
    assert!(engine.warnings.contains(listed), "{}", engine.warnings);
    assert_eq!(engine.warnings.matches(REWRITE_POSTPONED).count(), 1);
    assert_eq!(machines.programs().tenants.rewritten.len(), 46);
    assert!(has_first_key(&machines));
    assert!(!engine.has_empty_plan(&machines, Some(&rotated("a1 b2"))).await);

    let before = processes(&machines);
    engine.apply(&machines, Some(&rotated("a1 b2"))).await.unwrap();
    assert_eq!(processes(&machines), before);

    machines.programs().tenants.refused.clear();
    engine.apply(&machines, Some(&rotated("a1 b2"))).await.unwrap();
    assert!(!engine.warnings.contains(REWRITE_POSTPONED) && !has_first_key(&machines));
    assert!(engine.has_empty_plan(&machines, Some(&rotated("a1 b2"))).await);
    assert_eq!(machines.violations(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn lists_more_secrets_than_one_connection_serves() {
    let (machines, mut engine) = with_secrets(&plain("a1"), 450).await;
    machines.programs().tenants.pages_per_connection = Some(2);
    engine.apply(&machines, Some(&rotated("a1"))).await.unwrap();
    assert!(!engine.warnings.contains(REWRITE_POSTPONED), "{}", engine.warnings);
    assert_eq!(machines.programs().tenants.rewritten.len(), 450);
}

#[tokio::test(start_paused = true)]
async fn postpones_rewrite_after_restore() {
    let (machines, mut engine) = with_secrets(&rotated("a1 b2"), 1).await;
    machines.programs().tenants.refused = names(0..1);
    make_etcd(machines.host(ETCD));
    let mut restored = rotated("a1 b2");
    restored["etcd"] = etcd(1);
    engine.apply(&machines, Some(&restored)).await.unwrap();
    assert!(engine.warnings.contains(REWRITE_POSTPONED), "{}", engine.warnings);
    assert!(has_first_key(&machines) && !engine.has_empty_plan(&machines, Some(&restored)).await);
}

#[tokio::test(start_paused = true)]
async fn repairs_node_while_rewrite_waits_for_another() {
    let (machines, mut engine) = with_secrets(&plain("a1 b2 c3"), 1).await;
    machines.programs().tenants.refused = names(0..1);
    engine.apply(&machines, Some(&rotated("a1 b2 c3"))).await.unwrap();
    machines.programs().tenants.refused.clear();
    machines.host(HOSTS[2]).set_unreachable(true);
    machines.host(HOSTS[1]).crash("kube-scheduler-prod.service");
    engine.apply(&machines, Some(&rotated("a1 b2 c3"))).await.unwrap();
    assert!(
        engine.warnings.contains("needs every node, and c did not answer"),
        "{}",
        engine.warnings
    );
    assert!(has_first_key(&machines));
}

/// Creates a control plane whose Secrets fit below the quota only in three parts. Returns the configuration that rotates its key. Its
/// endpoint is a closed port of this machine, which the simulated hosts reach.
async fn with_little_room() -> (Arc<Machines>, Terraform, Json) {
    let (machines, engine) = with_secrets(&spec("a1", &json!({"endpoint": ENDPOINT})), 100).await;
    machines.programs().tenants.secret_bytes = MIB;
    machines.programs().tenants.other_bytes = 1395 * MIB;
    let mut config = rotated("a1");
    config["endpoint"] = ENDPOINT.into();
    (machines, engine, config)
}

#[tokio::test(start_paused = true)]
async fn pauses_rewrite_until_compaction_has_made_room() {
    let (machines, mut engine, config) = with_little_room().await;
    engine.apply(&machines, Some(&config)).await.unwrap();
    assert!(!has_first_key(&machines), "{}", engine.warnings);
    assert!(machines.programs().tenants.file_bytes <= QUOTA * 3 / 4);
}

#[tokio::test(start_paused = true)]
async fn waits_for_no_compaction_while_endpoint_is_down() {
    let (machines, mut engine, config) = with_little_room().await;
    machines.host(HOSTS[0]).wall_off(ENDPOINT);
    let began = Instant::now();
    engine.apply(&machines, Some(&config)).await.unwrap();
    assert!(began.elapsed() < Duration::from_mins(3));
    assert!(engine.warnings.contains("did not answer at its endpoint"), "{}", engine.warnings);
}

#[tokio::test(start_paused = true)]
async fn names_quota_that_rewrite_needs() {
    let (machines, mut engine) = with_secrets(&plain("a1"), 1).await;
    machines.programs().tenants.other_bytes = 1600 * MIB;
    engine.apply(&machines, Some(&rotated("a1"))).await.unwrap();
    assert!(
        engine.warnings.contains("Raise `quota_backend_bytes` to 5312086016"),
        "{}",
        engine.warnings
    );
    assert!(machines.programs().tenants.rewritten.is_empty());
}

#[tokio::test(start_paused = true)]
async fn restarts_no_api_server_that_throttles() {
    let (machines, mut engine) = with_secrets(&plain("a1 b2 c3"), 0).await;
    let before = processes(&machines);
    machines.programs().tenants.flooded_until = Some(Instant::now() + Duration::from_mins(30));
    let config = spec("a1 b2 c3", &json!({"recovery_recipients": [RECIPIENT]}));
    engine.apply(&machines, Some(&config)).await.unwrap();
    assert_eq!(processes(&machines), before);
}

#[tokio::test(start_paused = true)]
async fn raises_limits_of_api_servers_that_throttle() {
    let (machines, mut engine) = with_secrets(&plain("a1 b2 c3"), 0).await;
    let began = Instant::now();
    machines.programs().tenants.flooded_until = Some(began + Duration::from_hours(2));
    let raised = json!({
        "api_server": {"extra_args": ["--max-requests-inflight=2000"]},
        "scheduler": {"extra_args": ["--v=2"]},
    });
    engine.apply(&machines, Some(&spec("a1 b2 c3", &raised))).await.unwrap();
    assert!(began.elapsed() < Duration::from_mins(15), "{:?}", began.elapsed());
    machines.programs().tenants.flooded_until = None;
    assert!(engine.has_empty_plan(&machines, Some(&spec("a1 b2 c3", &raised))).await);
}

#[tokio::test(start_paused = true)]
async fn restarts_no_api_server_while_secret_is_undecryptable() {
    let named = "cannot decrypt the Secret shop/lost";
    let cases = [
        (
            r#"unable to transform key "/registry/secrets/shop/lost": no matching prefix found"#,
            named,
        ),
        (
            "StorageError: corrupt object, Code: 7, Key: /registry/secrets/shop/lost, ResourceVersion: 0",
            named,
        ),
        ("a later wording", "cannot read the Secrets from etcd (a later wording)"),
    ];
    let (machines, mut engine) = with_secrets(&plain("a1 b2"), 0).await;
    let before = processes(&machines);
    for (answer, expected) in cases {
        machines.programs().tenants.secrets_error = Some(answer);
        for edit in [spec("a1 b2", &json!({"shutdown_delay": "7s"})), rotated("a1 b2")] {
            let error = engine.apply(&machines, Some(&edit)).await.unwrap_err();
            assert!(error.contains(expected), "{error}");
            assert_eq!(processes(&machines), before);
        }
    }
    machines.programs().tenants.secrets_error = None;
    assert!(engine.has_empty_plan(&machines, Some(&plain("a1 b2"))).await);
}

#[tokio::test(start_paused = true)]
async fn recovers_although_no_leader_is_elected() {
    let cases = [
        (LeaseObstacle::Refusal, "failed calling webhook \"guard.example.test\""),
        (LeaseObstacle::Delay, "These webhooks see it: guard.example.test"),
        (LeaseObstacle::Hidden, "Lease stays vacant"),
    ];
    for (obstacle, cause) in cases {
        let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
        machines.programs().tenants.lease_obstacle = Some(obstacle);
        let config = with_bundle(&json!(*BUNDLE));
        engine.apply(&machines, Some(&config)).await.unwrap();
        assert!(engine.warnings.contains(cause), "{}", engine.warnings);
        for _ in 0..2 {
            let warnings = &engine.warnings;
            assert!(warnings.contains("The controllers cannot elect a leader"), "{warnings}");
            assert!(!engine.has_empty_plan(&machines, Some(&config)).await);
            engine.apply(&machines, Some(&config)).await.unwrap();
        }

        machines.programs().tenants.lease_obstacle = None;
        engine.apply(&machines, Some(&config)).await.unwrap();
        assert!(engine.has_empty_plan(&machines, Some(&config)).await);
    }
}

#[tokio::test(start_paused = true)]
async fn postpones_binding_that_policy_refuses() {
    let (machines, mut engine) = with_secrets(&plain("a1"), 0).await;
    machines.delete_binding();
    let refusal = "ValidatingAdmissionPolicy 'labels' denied request".to_owned();
    let rehearsal = machines.checkpoints().remove(0).resume();
    engine.clone().apply(&rehearsal, Some(&plain("a1"))).await.unwrap();
    let binding = rehearsal.changes().iter().position(|it| it.contains("administrate")).unwrap();
    machines.fails_after(binding, Failure::Refused(refusal));
    engine.apply(&machines, Some(&plain("a1"))).await.unwrap();
    assert!(engine.warnings.contains("ValidatingAdmissionPolicy 'labels'"), "{}", engine.warnings);
    assert!(!engine.has_empty_plan(&machines, Some(&plain("a1"))).await);
    engine.apply(&machines, Some(&plain("a1"))).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&plain("a1"))).await);
}
