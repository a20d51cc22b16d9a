//! The edits for which `ha_machines` is replaced, and the orders that its delete then gets.

use serde_json::{Value as Json, json};
use tfplugin::api::{Deleted, Object, Planning, Resource as _};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model::configured;

use super::Machines;
use super::plan::{Orders, plan};
use crate::drivers::etcd::fake;
use crate::tests::fake_engine::{Terraform, context};

fn host(number: u8, id: Option<&str>) -> Json {
    json!({ "address": format!("10.0.0.{number}"), "instance_id": id })
}

/// Returns a cluster on a and b, in which a is also a node, with the workers v and w.
fn before() -> Json {
    json!({
        "hosts": { "a": host(1, Some("i-a")), "b": host(2, Some("i-b")) },
        "node_pools": {
            "control-plane": { "nodes": { "a": host(1, Some("i-a")) } },
            "workers": { "nodes": { "v": host(8, Some("i-v")), "w": host(9, Some("i-w")) } },
        },
    })
}

fn planned(edit: impl FnOnce(&mut Json)) -> (Planning<Machines>, Diagnostics) {
    let mut config = before();
    edit(&mut config);
    let prior = Object {
        state: configured(&before()).unwrap(),
        private: Orders::default(),
        identity: None,
    };
    let mut change = Planning {
        config: configured(&config).unwrap(),
        prior: Some(prior),
        planned: configured(&config).unwrap(),
        private: Orders::default(),
        replace: Vec::new(),
        steps: Vec::new(),
    };
    let diagnostics = plan(&mut change);
    (change, diagnostics)
}

#[track_caller]
fn going(edit: impl FnOnce(&mut Json)) -> Vec<String> {
    let (change, diagnostics) = planned(edit);
    assert!(!diagnostics.has_errors(), "{diagnostics:?}");
    assert_eq!(change.replace.is_empty(), change.private == Orders::default());
    change.private.going.into_iter().map(|going| going.location).collect()
}

#[test]
fn is_replaced_only_if_machines_go() {
    assert_eq!(going(|it| it["hosts"]["b"] = host(2, Some("i-new"))), ["10.0.0.2"]);
    assert_eq!(going(|it| it["hosts"] = json!({ "a": host(1, Some("i-a")) })), ["10.0.0.2"]);
    assert_eq!(
        going(|it| it["node_pools"]["workers"]["nodes"]["w"] = host(7, Some("i-new"))),
        ["10.0.0.9"]
    );

    let none = Vec::<String>::new();
    assert_eq!(going(|it| it["hosts"]["c"] = host(3, Some("i-c"))), none);
    assert_eq!(going(|it| it["hosts"]["b"] = host(2, None)), none);
    assert_eq!(going(|it| it["hosts"]["b"]["zone"] = "rack-1".into()), none);
    assert_eq!(going(|it| it["node_pools"]["control-plane"]["nodes"] = json!({})), none);
    let renamed = |it: &mut Json| {
        it["hosts"] = json!({ "x": host(1, Some("i-a")), "y": host(2, Some("i-b")) });
        it["node_pools"]["control-plane"]["nodes"] = json!({ "x": host(1, Some("i-a")) });
    };
    assert_eq!(going(renamed), none);
}

#[test]
fn refuses_more_drains_than_pool_allows() {
    let without_workers = |it: &mut Json| it["node_pools"]["workers"]["nodes"] = json!({});
    let (_, diagnostics) = planned(without_workers);
    assert!(
        diagnostics.iter().any(|it| it.detail().contains("`max_unavailable = 1`")),
        "{diagnostics:?}"
    );
    let allowances: [fn(&mut Json); 3] = [
        |it| it["node_pools"]["workers"]["max_unavailable"] = 2.into(),
        |it| it["lost_hosts"] = json!(["w"]),
        |it| it["restore_generation"] = 1.into(),
    ];
    for allow in allowances {
        let both = |it: &mut Json| {
            without_workers(it);
            allow(it);
        };
        assert_eq!(going(both).len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn keeps_machines_while_no_host_answers_unless_all_are_lost() {
    const ADDRESSES: [&str; 4] = ["10.0.0.1", "10.0.0.2", "10.0.0.8", "10.0.0.9"];
    for (lost, is_kept) in [
        (json!([]), true),
        (json!(["b", "w"]), true),
        (json!(["a", "b"]), true),
        (json!(["a", "b", "w"]), false),
    ] {
        let machines = fake::Machines::new(&ADDRESSES);
        for address in ADDRESSES {
            machines.host(address).set_unreachable(true);
        }
        let (change, _) = planned(|it| {
            it["hosts"]["b"] = host(2, Some("i-new"));
            it["node_pools"]["workers"]["nodes"]["w"] = host(9, Some("i-newer"));
            it["lost_hosts"] = lost.clone();
        });
        let terraform = Terraform::new(tfplugin::api::erase_resource(Machines), Json::Null);
        let object = Object { private: change.private, ..change.prior.unwrap() };
        match Machines.delete(&terraform.client(&*machines), object, &context()).await {
            Deleted::Gone(_) => assert!(!is_kept, "{lost}"),
            Deleted::Remains(remains) => {
                let error = format!("{:?}", remains.diags);
                assert!(is_kept && error.contains("no host of the cluster"), "{lost}: {error}");
            }
        }
    }
}
