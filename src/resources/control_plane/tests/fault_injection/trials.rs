//! Settings with which an API server is ready, but refuses writes.

use std::sync::Arc;

use super::members::{created, with_members};
use super::*;
use crate::tests::plans::edited;

const UNIT: &str = "kube-apiserver-prod.service";

fn config(nodes: &str, more: &Json) -> Json {
    edited(with_members(nodes, &[21]), more)
}

fn good(nodes: &str) -> Json {
    config(nodes, &json!({}))
}

fn denying(nodes: &str) -> Json {
    config(nodes, &json!({"enable_admission_plugins": ["AlwaysDeny"]}))
}

/// Lists the hosts whose API servers refuse writes.
fn refusing(machines: &Machines) -> Vec<&'static str> {
    HOSTS.into_iter().filter(|at| machines.programs().refuses_writes(at)).collect()
}

/// Lists the hosts whose API servers were restarted since the change with this index.
fn restarted(machines: &Machines, since: usize) -> BTreeSet<String> {
    let (changes, end) = (machines.changes(), format!(": restart {UNIT}"));
    changes[since..].iter().filter_map(|it| Some(it.strip_suffix(&end)?.to_owned())).collect()
}

fn make_immune(machines: &Machines, hosts: &[&str]) {
    machines.programs().immune = hosts.iter().map(|at| (*at).to_owned()).collect();
}

/// Returns three nodes that all refuse writes, with that setting in the state.
async fn with_setting_everywhere() -> (Arc<Machines>, Terraform) {
    let (machines, mut engine) = created("a1 b2 c3", &[21]).await;
    make_immune(&machines, &HOSTS);
    engine.apply(&machines, Some(&denying("a1 b2 c3"))).await.unwrap();
    make_immune(&machines, &[]);
    assert_eq!(refusing(&machines), HOSTS[..3]);
    (machines, engine)
}

#[tokio::test(start_paused = true)]
async fn tries_setting_on_joining_node() {
    for (before, dead, after) in
        [("a1 b2", None, "a1 b2 c3"), ("a1 b2 d4", Some(HOSTS[3]), "a1 b2 c3")]
    {
        let (machines, mut engine) = created(before, &[21]).await;
        dead.inspect(|at| machines.host(at).set_unreachable(true));
        let since = machines.changes().len();
        let error = engine.apply(&machines, Some(&denying(after))).await.unwrap_err();
        for text in ["was undone", "denying all modifications", "`enable_admission_plugins`"] {
            assert!(error.contains(text), "{error}");
        }
        assert_eq!(refusing(&machines), [""; 0]);
        assert_eq!(Vec::from_iter(restarted(&machines, since)), [HOSTS[2]]);
        engine.apply(&machines, Some(&good(after))).await.unwrap();
        assert!(engine.has_empty_plan(&machines, Some(&good(after))).await);
    }
}

#[tokio::test(start_paused = true)]
async fn undoes_postponed_restart_in_later_apply() {
    let (machines, mut engine) = created("a1 b2", &[21]).await;
    make_immune(&machines, &[HOSTS[2]]);
    engine.apply(&machines, Some(&denying("a1 b2 c3"))).await.unwrap();
    assert!(engine.warnings.contains("A second apply is needed"), "{}", engine.warnings);

    let since = machines.changes().len();
    let error = engine.apply(&machines, Some(&denying("a1 b2 c3"))).await.unwrap_err();
    assert!(error.contains("was undone"), "{error}");
    assert_eq!((refusing(&machines).len(), restarted(&machines, since).len()), (0, 1));
    let state = format!("{:?}", engine.stored.as_ref().unwrap().state);
    assert!(!state.contains("AlwaysDeny"), "{state}");

    engine.apply(&machines, Some(&good("a1 b2 c3"))).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&good("a1 b2 c3"))).await);
}

/// Terraform has not stored the previous value of a write-only attribute, so nothing can be undone.
#[tokio::test(start_paused = true)]
async fn stops_new_node_whose_setting_cannot_be_undone() {
    let with = |nodes, name: &str, version: u8| {
        let server = json!({"environment_wo": {name: "1"}, "environment_wo_version": version});
        config(nodes, &json!({"api_server": server}))
    };
    let (machines, mut engine) = created("a1 b2", &[21]).await;
    engine.apply(&machines, Some(&with("a1 b2", "HARMLESS", 1))).await.unwrap();
    let since = machines.changes().len();
    for _ in 0..2 {
        let wrong = with("a1 b2 c3", "DENY_WRITES", 2);
        let error = engine.apply(&machines, Some(&wrong)).await.err().unwrap_or_default();
        assert!(error.contains("denying all modifications"), "{error}");
        assert!(!machines.host(HOSTS[2]).runs(UNIT));
        let servers = engine.stored.as_ref().unwrap().state.get("api_servers").unwrap();
        assert!(servers.get("c").is_none(), "{servers:?}");
    }
    assert_eq!(restarted(&machines, since), BTreeSet::new());
    engine.apply(&machines, Some(&with("a1 b2 c3", "HARMLESS", 1))).await.unwrap();
    assert!(machines.host(HOSTS[2]).runs(UNIT) && refusing(&machines).is_empty());
}

#[tokio::test(start_paused = true)]
async fn reverts_setting_that_all_nodes_have() {
    let (machines, mut engine) = with_setting_everywhere().await;
    engine.apply(&machines, Some(&good("a1 b2 c3"))).await.unwrap();
    assert_eq!(refusing(&machines), [""; 0]);
    assert!(engine.has_empty_plan(&machines, Some(&good("a1 b2 c3"))).await);
}

#[tokio::test(start_paused = true)]
async fn reverts_setting_while_node_is_dead() {
    let (machines, mut engine) = with_setting_everywhere().await;
    machines.host(HOSTS[0]).set_unreachable(true);
    engine.apply(&machines, Some(&good("a1 b2 c3"))).await.unwrap_err();
    assert_eq!(refusing(&machines), [HOSTS[0]]);
}

/// The setting shows only when the last controller manager gets it, and no leader is elected until one gets the previous setting.
#[tokio::test(start_paused = true)]
async fn undoes_setting_that_prevents_election() {
    let (machines, mut engine) = created("a1 b2 c3", &[21]).await;
    let manager = json!({"controller_manager": {"extra_args": ["--kube-api-qps=0.001"]}});
    let error = engine.apply(&machines, Some(&config("a1 b2 c3", &manager))).await.unwrap_err();
    assert!(error.contains("was undone"), "{error}");
    assert!(engine.has_empty_plan(&machines, Some(&good("a1 b2 c3"))).await);
}

#[tokio::test(start_paused = true)]
async fn names_rotation_that_undo_leaves() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&plain("a1 b2"))).await.unwrap();
    let advised = spec("a1 b2", &json!({"rotations": {"encryption_key": 2}}));
    let both = edited(advised.clone(), &json!({"enable_admission_plugins": ["AlwaysDeny"]}));
    let error = engine.apply(&machines, Some(&both)).await.unwrap_err();
    assert!(error.contains("Keep the change of `rotations"), "{error}");
    engine.apply(&machines, Some(&advised)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&advised)).await, "{}", engine.warnings);
}

#[tokio::test(start_paused = true)]
async fn tries_setting_although_policy_refuses_config_maps() {
    let (machines, mut engine) = created("a1 b2 c3", &[21]).await;
    machines.programs().tenants.refuses_config_maps = true;
    let since = machines.changes().len();
    let error = engine.apply(&machines, Some(&denying("a1 b2 c3"))).await.unwrap_err();
    assert!(error.contains("was undone") && error.contains("accepts writes"), "{error}");
    assert_eq!((refusing(&machines).len(), restarted(&machines, since).len()), (0, 1));

    let valid = config("a1 b2 c3", &json!({"shutdown_delay": "7s"}));
    engine.apply(&machines, Some(&valid)).await.unwrap();
    assert!(!engine.warnings.contains("could not be tried"), "{}", engine.warnings);
}

#[tokio::test(start_paused = true)]
async fn warns_if_no_node_can_be_judged() {
    let (machines, mut engine) = with_setting_everywhere().await;
    let wrong = edited(denying("a1 b2 c3"), &json!({"shutdown_delay": "7s"}));
    engine.apply(&machines, Some(&wrong)).await.unwrap();
    for text in ["could not be tried", "a, b, c", "denying all modifications"] {
        assert!(engine.warnings.contains(text), "{}", engine.warnings);
    }
}
