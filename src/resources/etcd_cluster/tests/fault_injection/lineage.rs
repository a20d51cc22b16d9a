//! Tests of restores from the snapshots of another cluster: an ancestor, a successor or a stranger.

use formats::backup::lineage::inherits;
use serde_json::{Value as Json, json};

use super::restores::{another, keep_snapshots, restore};
use super::{HOSTS, Machines, spec};
use crate::engine::record::{FORMAT, Record};

/// The id of a cluster whose hosts and state are lost.
const ANCESTOR: &str = "11111111-1111-4111-8111-111111111111";

/// Puts two snapshots on the second host. `owners` has the ID of the cluster that has taken each, beginning with the older one.
fn keep_snapshots_of(machines: &Machines, owners: [&str; 2]) {
    keep_snapshots(machines);
    for (path, owner) in ["/srv/etcd/prod.n.1.json", "/srv/etcd/prod.n.2.json"].iter().zip(owners) {
        another(machines, path);
        let host = machines.host(HOSTS[1]);
        let text = String::from_utf8(host.file(path).unwrap()).unwrap();
        host.edit(path, text.replace("another", owner).as_bytes());
    }
}

fn restore_again(more: &Json) -> Json {
    let again = json!({"generation": 2, "discard_current_data": true});
    spec("b2", restore(crate::tests::plans::edited(again, more)))
}

/// The creation is also killed before the host has recorded the id of the cluster.
#[tokio::test(start_paused = true)]
async fn restores_snapshots_of_cluster_it_was_created_from() {
    let (machines, mut terraform) = (Machines::new(&HOSTS), super::new_engine());
    keep_snapshots_of(&machines, [ANCESTOR; 2]);
    machines.keep_checkpoints();
    let first = spec("b2", restore(json!({})));
    terraform.apply(&machines, Some(&first)).await.unwrap();
    let checkpoints = machines.checkpoints();
    let noted = checkpoints.iter().position(|it| it.next.contains(".notes")).unwrap();
    let (killed, mut resumed) = (checkpoints[noted + 1].resume(), super::new_engine());
    resumed.apply(&killed, Some(&first)).await.unwrap();
    resumed.apply(&killed, Some(&restore_again(&json!({})))).await.unwrap();

    let mut imported = terraform.restarted();
    imported.import(&machines, "prod@192.0.2.2").await.unwrap();
    let earlier = restore_again(&json!({"snapshot": "prod.n.1"}));
    imported.apply(&machines, Some(&earlier)).await.unwrap();
    assert!(imported.has_empty_plan(&machines, Some(&earlier)).await);
}

#[tokio::test(start_paused = true)]
async fn restores_snapshot_of_unrelated_cluster_on_request() {
    let (machines, mut terraform) = (Machines::new(&HOSTS), super::new_engine());
    terraform.apply(&machines, Some(&spec("b2", json!({})))).await.unwrap();
    keep_snapshots_of(&machines, [ANCESTOR; 2]);
    let named = restore_again(&json!({"snapshot": "prod.n.1"}));
    let why = terraform.apply(&machines, Some(&named)).await.unwrap_err();
    assert!(why.contains(&format!("set `restore.cluster_resource` to {ANCESTOR:?}")), "{why}");
    let allowed = restore_again(&json!({"snapshot": "prod.n.1", "cluster_resource": ANCESTOR}));
    terraform.apply(&machines, Some(&allowed)).await.unwrap();
    assert!(terraform.has_empty_plan(&machines, Some(&allowed)).await);
}

/// Returns the ID of a new cluster that is created from the snapshots of `ancestor` with these further arguments of `restore`.
async fn id_after_creation(ancestor: &str, more: Json) -> String {
    let (machines, mut terraform) = (Machines::new(&HOSTS), super::new_engine());
    keep_snapshots_of(&machines, [ancestor; 2]);
    terraform.apply(&machines, Some(&spec("b2", restore(more)))).await.unwrap();
    let record = machines.host(HOSTS[1]).record("etcd_cluster-prod").unwrap();
    Record::parse(FORMAT, &record).unwrap().id
}

#[tokio::test(start_paused = true)]
async fn relates_successor_but_not_clone_to_original() {
    assert!(inherits(&id_after_creation(ANCESTOR, json!({})).await, ANCESTOR, 2));
    assert!(!inherits(
        &id_after_creation(ANCESTOR, json!({"clone_of": "prod"})).await,
        ANCESTOR,
        2
    ));
}

#[tokio::test(start_paused = true)]
async fn refuses_snapshot_of_cluster_that_was_created_from_it() {
    let (machines, mut terraform) = (Machines::new(&HOSTS), super::new_engine());
    terraform.apply(&machines, Some(&spec("b2", json!({})))).await.unwrap();
    let host = machines.host(HOSTS[1]);
    let own = Record::parse(FORMAT, &host.record("etcd_cluster-prod").unwrap()).unwrap().id;
    let successor = id_after_creation(&own, json!({})).await;
    keep_snapshots_of(&machines, [&successor; 2]);
    let named = restore_again(&json!({"snapshot": "prod.n.1"}));
    let why = terraform.apply(&machines, Some(&named)).await.unwrap_err();
    assert!(why.contains("belongs to another cluster"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn recovers_from_latest_snapshot_after_second_disaster() {
    let successor = id_after_creation(ANCESTOR, json!({})).await;
    let (machines, mut terraform) = (Machines::new(&HOSTS), super::new_engine());
    keep_snapshots_of(&machines, [ANCESTOR, &successor]);
    terraform.apply(&machines, Some(&spec("b2", restore(json!({}))))).await.unwrap();
    let restored = machines.host(HOSTS[1]).file("/var/lib/etcd/prod/member/snapshot");
    assert_eq!(restored, Some(b"the data of snapshot 2".to_vec()));
}
