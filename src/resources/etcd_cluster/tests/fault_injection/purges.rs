//! Hosts that leave a cluster with `on_destroy = "purge"`.

use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::{HOSTS, Machines, Terraform, new_engine, scenario, spec};
use crate::tests::fake_engine::scenarios;

fn purged(members: &str) -> Json {
    spec(members, json!({"on_destroy": "purge"}))
}

async fn cluster(members: &str) -> (Arc<Machines>, Terraform) {
    let (machines, mut terraform) = (Machines::new(&HOSTS), new_engine());
    terraform.apply(&machines, Some(&purged(members))).await.unwrap();
    (machines, terraform)
}

/// Lists the files in and next to the data directory of a host.
fn data_files(machines: &Machines, host: usize) -> Vec<String> {
    machines.host(HOSTS[host]).files_below("/var/lib/etcd").into_keys().collect()
}

scenarios! {
    purges_hosts {
        purges_replaced_host = scenario(&[purged("a1 b2 c3")], purged("b2 c3 d4"));
        purges_previous_host_of_key = scenario(&[purged("a1 b2 c3")], purged("a1 b2 c4"));
    }
}

#[tokio::test(start_paused = true)]
async fn deletes_data_except_what_was_set_aside() {
    let (machines, mut terraform) = cluster("a1 b2 c3").await;
    machines.host(HOSTS[2]).edit("/var/lib/etcd/prod.aside-7/member/snap/db", b"damaged");
    terraform.apply(&machines, Some(&purged("a1 b2 d4"))).await.unwrap();
    let files = data_files(&machines, 2);
    assert!(matches!(&files[..], [file] if file.contains("prod.aside-7")), "{files:?}");
    let steps = format!("{:?}", terraform.stored.as_ref().unwrap().state.get("planned_steps"));
    assert!(steps.contains("stop etcd on c permanently and delete its data"), "{steps}");
}

#[tokio::test(start_paused = true)]
async fn keeps_data_until_remaining_members_are_healthy() {
    let (machines, mut terraform) = cluster("a1 b2 c3 d4 e5").await;
    let (before, smaller) = (data_files(&machines, 4), purged("a1 b2 c3 d4"));
    machines.host(HOSTS[1]).crash("etcd-prod.service");
    machines.host(HOSTS[1]).set_unreachable(true);
    let error = terraform.apply(&machines, Some(&smaller)).await.unwrap_err();
    assert!(error.contains("unhealthy: b"), "{error}");
    assert_eq!(data_files(&machines, 4), before);

    machines.host(HOSTS[1]).set_unreachable(false);
    terraform.apply(&machines, Some(&smaller)).await.unwrap();
    assert_eq!(data_files(&machines, 4), [""; 0]);
    assert!(terraform.has_empty_plan(&machines, Some(&smaller)).await);
}

#[tokio::test(start_paused = true)]
async fn keeps_data_that_restore_has_replaced() {
    let (machines, mut terraform) = cluster("a1 b2 c3").await;
    let (count, mut restored) = (data_files(&machines, 2).len(), purged("a1 b2 d4"));
    restored["restore"] =
        json!({"generation": 1, "from": "survivor", "discard_current_data": true});
    terraform.apply(&machines, Some(&restored)).await.unwrap();
    let files = data_files(&machines, 2);
    assert!(files.len() == count && files.iter().all(|it| it.contains(".aside-")), "{files:?}");
}

#[tokio::test(start_paused = true)]
async fn warns_of_deletion_that_plan_cannot_list() {
    const WARNING: &str = "deletes the data of etcd on c";
    let (machines, mut terraform) = cluster("a1 b2 c3").await;
    let mut replaced = purged("a1 b2 d4");
    assert!(!terraform.plan_warnings(&machines, &replaced).await.contains(WARNING));

    // The host may be back for the apply.
    machines.host(HOSTS[2]).set_unreachable(true);
    terraform.plan_only(&machines, &replaced).await.unwrap();
    assert!(terraform.plan_warnings(&machines, &replaced).await.contains(WARNING));

    replaced["members"]["d"] = json!({"host": {"address": "?"}});
    assert!(terraform.plan_warnings(&machines, &replaced).await.contains(WARNING));
    replaced["on_destroy"] = "keep".into();
    assert!(!terraform.plan_warnings(&machines, &replaced).await.contains(WARNING));
}
