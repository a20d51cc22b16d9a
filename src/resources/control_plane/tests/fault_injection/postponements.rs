//! Restarts and removals that wait for the next apply, because the load balancers do not know a new API server yet.

use std::sync::Arc;

use super::members::{created, finishes, planned_steps, restarts, with_members};
use super::*;
use crate::tests::plans::edited;

const TITLE: &str = "A second apply is needed";
const UNIT: &str = "kube-apiserver-prod.service";

fn config(nodes: &str, more: &Json) -> Json {
    edited(with_members(nodes, &[21]), more)
}

/// Creates three nodes, of which the first has died.
async fn with_dead_node() -> (Arc<Machines>, Terraform) {
    let (machines, mut engine) = created("a1 b2 c3", &[21]).await;
    machines.host(HOSTS[0]).set_unreachable(true);
    machines.forgive();
    engine.plan_only(&machines, &config("a1 b2 c3", &json!({}))).await.unwrap();
    (machines, engine)
}

/// Applies a configuration whose plan and apply must announce a second apply. Returns the restarted hosts.
async fn postpones(machines: &Machines, engine: &mut Terraform, config: &Json) -> String {
    let planned = engine.plan_warnings(machines, config).await;
    assert!(planned.contains(TITLE), "{planned}");
    let restarted = restarts(machines, engine, config).await;
    assert!(engine.warnings.contains(TITLE), "{}", engine.warnings);
    assert!(!engine.has_empty_plan(machines, Some(config)).await);
    restarted
}

#[tokio::test(start_paused = true)]
async fn postpones_restarts_when_dead_node_is_replaced() {
    let (machines, mut engine) = with_dead_node().await;
    let last = config("b2 c3 d4", &json!({"shutdown_delay": "7s"}));
    assert_eq!(postpones(&machines, &mut engine, &last).await, "");
    assert!(machines.host(HOSTS[3]).runs(UNIT));
    assert_eq!(restarts(&machines, &mut engine, &last).await, "2 3");
    let steps = planned_steps(&engine);
    assert!(engine.has_empty_plan(&machines, Some(&last)).await);
    assert!(
        ["b", "c"].iter().all(|it| steps.contains(&format!("kube-apiserver on {it}"))),
        "{steps}"
    );
}

/// Terraform skips the load balancers after a failed apply, although the state then lists the new node.
#[tokio::test(start_paused = true)]
async fn counts_node_of_failed_apply_as_unknown() {
    let (machines, mut engine) = with_dead_node().await;
    let last = config("b2 c3 d4", &json!({"shutdown_delay": "7s"}));
    let trial = machines.checkpoints().remove(0).resume();
    engine.clone().apply(&trial, Some(&last)).await.unwrap();
    let change = trial.changes().iter().position(|it| it.contains(": start kube-scheduler"));
    machines.fails_after(change.unwrap() - 1, Failure::Refused("no".to_owned()));
    engine.apply(&machines, Some(&last)).await.unwrap_err();
    let servers = engine.stored.as_ref().unwrap().state.get("api_servers").unwrap();
    assert!(servers.get("d").is_some(), "{servers:?}");
    assert_eq!(restarts(&machines, &mut engine, &last).await, "");
    assert!(engine.warnings.contains(TITLE), "{}", engine.warnings);
    assert_eq!(finishes(&machines, &mut engine, &last).await, "2 3");
}

/// The provider is killed before it records the start of b, and the start of c fails in the next run.
#[tokio::test(start_paused = true)]
async fn finishes_growth_that_was_killed_between_starts() {
    let (machines, mut engine) = created("a1", &[21]).await;
    let last = config("a1 b2 c3", &json!({}));
    machines.keep_checkpoints();
    engine.clone().apply(&machines, Some(&last)).await.unwrap();
    let start = format!("{}: start {UNIT}", HOSTS[2]);
    let machines = machines.checkpoints().iter().find(|it| it.next == start).unwrap().resume();

    machines.fails_after(2, Failure::Refused("no".to_owned()));
    let error = engine.apply(&machines, Some(&last)).await.unwrap_err();
    assert!(error.contains("start kube-apiserver on c"), "{error}");

    // The process of b is newer than its files, so it needs no restart.
    assert_eq!(finishes(&machines, &mut engine, &last).await, "");
}

#[tokio::test(start_paused = true)]
async fn removes_second_old_node_in_next_apply() {
    let (machines, mut engine) = created("a1 b2 c3", &[21]).await;
    let running = || HOSTS[..2].iter().filter(|it| machines.host(it).runs(UNIT)).count();
    let last = config("a4 b5 c3", &json!({}));
    postpones(&machines, &mut engine, &last).await;
    assert_eq!(running(), 1);
    let findings = engine.findings(&engine.client(&machines)).await.concat();
    assert!(findings.contains("the last apply has postponed the removal"), "{findings}");
    let why = engine.plan_only(&machines, &config("c3", &json!({}))).await.unwrap_err();
    assert!(why.contains("Apply with the previous `nodes` first"), "{why}");

    assert_eq!(restarts(&machines, &mut engine, &last).await, "");
    assert_eq!(running(), 0);
    assert!(planned_steps(&engine).contains("stop the control plane on"));
    assert!(engine.has_empty_plan(&machines, Some(&last)).await);
}

#[tokio::test(start_paused = true)]
async fn holds_ca_rotation_until_all_nodes_have_restarted() {
    let (machines, mut engine) = with_dead_node().await;
    let last = config("b2 c3 d4", &json!({"rotations": {"ca": 2}}));
    let published = |engine: &Terraform| {
        let ca = engine.stored.as_ref().unwrap().state.get("ca_certificate").unwrap();
        ca.as_str().unwrap().matches("BEGIN").count()
    };
    let restarted = postpones(&machines, &mut engine, &last).await;
    assert!(!restarted.contains(['2', '3']), "{restarted}");
    assert_eq!(published(&engine), 1);
    finishes(&machines, &mut engine, &last).await;
    assert_eq!(published(&engine), 2);
}

#[tokio::test(start_paused = true)]
async fn keeps_account_key_whose_rotation_is_postponed() {
    let (machines, mut engine) = with_dead_node().await;
    let open = config("b2 c3 d4", &json!({"rotations": {"service_account_key": 2}}));
    postpones(&machines, &mut engine, &open).await;
    let end = edited(open.clone(), &json!({"trust_previous_service_account_key": false}));
    let why = engine.plan_only(&machines, &end).await.unwrap_err();
    assert!(why.contains("the tokens of all pods would be rejected"), "{why}");
    finishes(&machines, &mut engine, &open).await;
    engine.plan_only(&machines, &end).await.unwrap();
}
