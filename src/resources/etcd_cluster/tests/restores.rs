//! Tests of the steps and refusals in the plan of a restore. No host is contacted.

use planner::etcd::restore::Step;
use serde_json::json;

use super::*;

fn restore(more: Json) -> Json {
    let usual = json!({"generation": 1, "directory": "/srv/etcd"});
    json!({"restore": edited(usual, &more)})
}

/// Plans `edit` for a cluster that had a quorum at the last refresh.
async fn of_healthy(prior: Json, edit: Json) -> Reported {
    reported(Some(&prior), &edit, PrivateState { has_quorum: true, ..PrivateState::default() })
        .await
}

#[tokio::test]
async fn requires_one_source() {
    let check = async |more: Json, path: &str, words: &str| {
        let edit = restore(more);
        expect(&plan_of(Some(&json!({})), &edit).await, &edit, path, words);
    };
    check(json!({"directory": null}), "restore.directory", "None of `file`, `directory`").await;
    check(json!({"file": "/x.db"}), "restore.directory", "More than one of").await;
    let both = json!({"store": "s"});
    check(both, "restore.directory", "More than one of").await;
    check(json!({"file": "/x.db", "from": "?"}), "restore.directory", "More than one of").await;
    // Either unknown value may turn out to be null.
    let open = restore(json!({"directory": "?", "file": "?"}));
    let found = plan_of(Some(&json!({})), &open).await;
    assert!(!found.has_errors(), "{found:?}");
    let store = json!({"directory": null, "store": "s"});
    check(store, "restore.store", "no `object_stores[\"s\"]`").await;
    let file = json!({"directory": null, "file": "/x.db", "snapshot": "x"});
    check(file, "restore.snapshot", "`file` already names the snapshot").await;
    check(json!({"from": "survivor"}), "restore.directory", "from a surviving member").await;
    check(json!({"from": "backup"}), "restore.from", "survivor").await;
    check(json!({"generation": 0}), "restore.generation", "1").await;
    check(json!({"directory": "srv"}), "restore.directory", "an absolute path").await;
    check(json!({"snapshot": "a/b"}), "restore.snapshot", "a name without `/`").await;
}

#[tokio::test]
async fn refuses_lower_generation() {
    let prior = restore(json!({"generation": 3}));
    let edit = restore(json!({"generation": 2}));
    let found = plan_of(Some(&prior), &edit).await;
    expect(&found, &edit, "restore.generation", "generation 3 was already restored");
    // Removing `restore`, or editing it without raising the generation, restores nothing.
    for more in [json!({}), restore(json!({"generation": 3, "snapshot": "y"}))] {
        let reported = reported(Some(&prior), &more, PrivateState::default()).await;
        assert!(reported.diags.is_empty() && reported.steps.is_empty(), "{:?}", reported.steps);
    }
}

#[tokio::test]
async fn protects_cluster_with_quorum() {
    let reported = of_healthy(json!({}), restore(json!({}))).await;
    let edit = restore(json!({}));
    expect(&reported.diags, &edit, "restore.discard_current_data", "the cluster has a quorum");
    let reported = of_healthy(json!({}), restore(json!({"discard_current_data": true}))).await;
    assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
    // Without a quorum, `discard_current_data` is not required.
    let reported =
        super::reported(Some(&json!({})), &restore(json!({})), PrivateState::default()).await;
    assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
}

#[tokio::test]
async fn plans_every_step() {
    let reported = of_healthy(json!({}), restore(json!({"discard_current_data": true}))).await;
    assert_eq!(reported.steps[0], "verify the newest verified snapshot in /srv/etcd");
    let steps: Vec<_> = reported.steps.iter().map(String::as_str).collect();
    assert!(steps.contains(&"stop etcd on a, b, c"), "{steps:?}");
    assert_eq!(steps.last(), Some(&"start etcd on a, b, c with the restored data"));
    let hosts = ["a", "b", "c"].map(|it| it.parse().unwrap()).to_vec();
    assert!(reported.approved.allows(&Step::Switch { hosts }));
    let named = restore(json!({"snapshot": "prod.n.1", "discard_current_data": true}));
    let reported = of_healthy(json!({}), named).await;
    assert_eq!(reported.steps[0], "verify the snapshot prod.n.1 in /srv/etcd");
    let file = restore(json!({"directory": null, "file": "x.db"}));
    let reported = super::reported(None, &file, PrivateState::default()).await;
    assert_eq!(reported.steps[0], "verify the snapshot in the file x.db");
    assert!(
        reported.steps.contains(&"issue certificates for a, b, c".to_owned()),
        "{:?}",
        reported.steps
    );
}

/// All members move to new machines.
#[tokio::test]
async fn restores_to_new_machines() {
    let edit = json!({"members": members("d e f")});
    let found = plan_of(Some(&json!({})), &edit).await;
    expect(&found, &edit, "members", "`members` contains none of the cluster's current members");
    let edit = edited(restore(json!({})), &edit);
    let reported = super::reported(Some(&json!({})), &edit, PrivateState::default()).await;
    assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
    assert!(reported.steps.contains(&"stop etcd on a, b, c".to_owned()), "{:?}", reported.steps);
    let retired = planner::etcd::Step::Decommission { host: "a".parse().unwrap() };
    assert!(reported.approved.allows(&retired));
}

/// The new addresses may belong to the same machines, which only an apply can determine.
#[tokio::test]
async fn moves_data_to_new_addresses() {
    let mut all = members("a b c");
    for (number, key) in (7..).zip(["a", "b", "c"]) {
        all[key]["host"]["address"] = format!("198.51.100.{number}").into();
    }
    let edit = json!({ "members": all });
    let found = plan_of(Some(&json!({})), &edit).await;
    expect(&found, &edit, "members", "set `restore` with `from = \"survivor\"`");
    let survivor = json!({"restore": {"generation": 1, "from": "survivor"}});
    let edit = edited(survivor, &edit);
    let reported = super::reported(Some(&json!({})), &edit, PrivateState::default()).await;
    assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
    assert!(reported.steps.contains(&"stop etcd on a, b, c".to_owned()), "{:?}", reported.steps);
}

#[tokio::test]
async fn marks_changed_values_unknown() {
    let planned = async |prior: Json, edit: Json| {
        let prior = applied(&prior);
        let config = cluster(&edit);
        let (diags, change) =
            planned(&OnHosts(EtcdCluster), &config, Some(prior), PrivateState::default()).await;
        assert!(!diags.has_errors(), "{diags:?}");
        change.unwrap().planned
    };
    let access = |it: &EtcdClusterModel| it.access.known().unwrap().clone();
    let grown = planned(restore(json!({})), restore(json!({"generation": 4}))).await;
    assert!(grown.cluster_id.is_unknown() && grown.ca_certificate.is_unknown());
    assert!(access(&grown).ca_certificate.is_unknown());
    assert_eq!(access(&grown).generation, 4.into());
    let same = planned(restore(json!({"generation": 4})), json!({})).await;
    assert_eq!((same.cluster_id, same.ca_certificate), ("c1".into(), "PEM".into()));
    let same = planned(restore(json!({"generation": 4})), json!({})).await;
    assert_eq!(access(&same).generation, 4.into());
}
