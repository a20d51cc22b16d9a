//! An etcd cluster that several control planes use, and one that lives for years.

use std::sync::Arc;

use super::restores::{keep_snapshots, restore};
use super::*;
use crate::engine::record::{FORMAT, Record};
use crate::tests::plans::edited;

const RECORD: &str = "etcd_cluster-prod";

/// Creates a cluster, and records these control planes on its hosts. Their nodes are on the last host.
async fn used_by(names: &[&str]) -> (Arc<Machines>, Terraform) {
    let (machines, mut engine) = (Machines::new(&HOSTS), new_engine());
    engine.apply(&machines, Some(&spec("a1 b2 c3", json!({})))).await.unwrap();
    for at in &HOSTS[..3] {
        register(&machines, at, names);
    }
    (machines, engine)
}

fn register(machines: &Machines, at: &str, names: &[&str]) {
    let host = machines.host(at);
    let mut record = Record::parse(FORMAT, &host.record(RECORD).unwrap()).unwrap();
    record.consumers = names.iter().map(|name| format!("id-{name}")).collect();
    host.remember(RECORD, FORMAT, &record.print().unwrap());
    let consumer = |name: &&str| {
        (format!("id-{name}"), json!({"name": name, "hosts": {"n": {"address": HOSTS[5]}}}))
    };
    let details: Json = names.iter().map(consumer).collect();
    host.remember(&format!("{RECORD}.consumers"), FORMAT, &details.to_string());
}

#[tokio::test(start_paused = true)]
async fn restores_shared_cluster_only_if_all_users_are_named() {
    let (machines, mut engine) = used_by(&["prod", "staging"]).await;
    keep_snapshots(&machines);
    let naming = |names: &[&str]| {
        spec("a1 b2 c3", restore(json!({"discard_current_data": true, "control_planes": names})))
    };
    let changes = machines.changes().len();
    let why = engine.apply(&machines, Some(&naming(&["prod"]))).await.unwrap_err();
    assert!(why.contains(r#"`restore.control_planes = ["prod", "staging"]`"#), "{why}");
    assert_eq!(machines.changes()[changes..], [""; 0]);
    engine.apply(&machines, Some(&naming(&["prod", "staging"]))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restores_without_lost_control_plane() {
    let (machines, mut engine) = used_by(&["old", "staging"]).await;
    keep_snapshots(&machines);
    machines.host(HOSTS[5]).set_unreachable(true);
    let config = spec("a1 b2 c3", restore(json!({"discard_current_data": true})));
    let config = edited(config, &json!({"lost_control_planes": ["old", "staging"]}));
    engine.apply(&machines, Some(&config)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn refuses_destroy_for_control_plane_that_new_members_inherit() {
    let (machines, mut engine) = used_by(&["staging"]).await;
    for members in ["b2 c3 d4", "c3 d4 e5", "a1 d4 e5"] {
        engine.apply(&machines, Some(&spec(members, json!({})))).await.unwrap();
    }
    let changes = machines.changes().len();
    let why = engine.apply(&machines, None).await.unwrap_err();
    assert!(why.contains("the data of the control plane staging"), "{why}");
    assert_eq!(machines.changes()[changes..], [""; 0]);

    let given_up = spec("a1 d4 e5", json!({"lost_control_planes": ["staging"]}));
    engine.apply(&machines, Some(&given_up)).await.unwrap();
    engine.apply(&machines, None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn destroys_cluster_whose_host_missed_destroy_of_control_plane() {
    let (machines, mut engine) = used_by(&[]).await;
    register(&machines, HOSTS[2], &["prod"]);
    engine.apply(&machines, None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn deletes_releases_that_it_cannot_return_to() {
    let (machines, mut engine) = (Machines::new(&HOSTS), new_engine());
    for version in VERSIONS {
        engine.apply(&machines, Some(&spec("a1", json!({"version": version})))).await.unwrap();
    }
    let mut removals = machines.changes();
    removals.retain(|it| it.contains("remove etcd 3."));
    assert_eq!(removals, ["3.5.33", "3.6.14"].map(|it| format!("{}: remove etcd {it}", HOSTS[0])));
}

/// Up to febfdc63, the services of all clusters on a host used these copies of the agent.
#[tokio::test(start_paused = true)]
async fn keeps_agent_of_neighbour() {
    let (machines, mut engine) = (Machines::new(&HOSTS), new_engine());
    let host = machines.host(HOSTS[0]);
    let copies =
        ["renewal", "defragmentation"].map(|it| format!("/usr/local/lib/ha/{it}/ha-agent"));
    for path in &copies {
        host.edit(path, b"another release");
    }
    for config in [Some(spec("a1", json!({}))), None] {
        engine.apply(&machines, config.as_ref()).await.unwrap();
        for path in &copies {
            assert_eq!(host.file(path), Some(b"another release".to_vec()), "{path}");
        }
    }
}
