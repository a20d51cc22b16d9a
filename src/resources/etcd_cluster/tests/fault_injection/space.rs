//! The repair of an exhausted quota, and the defragmentation service.

use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::{HOSTS, Machines, Terraform, new_engine, spec};

const UNIT: &str = "defragment-etcd-prod.service";
const UNIT_FILE: &str = "/etc/systemd/system/defragment-etcd-prod.service";

fn plain() -> Json {
    spec("a1 b2 c3", json!({}))
}

fn scheduled(members: &str, schedule: &str) -> Json {
    spec(members, json!({"defragmentation": {"schedule": schedule}}))
}

async fn created() -> (Arc<Machines>, Terraform) {
    let (machines, mut terraform) = (Machines::new(&HOSTS), new_engine());
    terraform.apply(&machines, Some(&plain())).await.unwrap();
    (machines, terraform)
}

fn count(machines: &Machines, text: &str) -> usize {
    machines.changes().iter().filter(|it| it.contains(text)).count()
}

#[tokio::test(start_paused = true)]
async fn reports_failed_defragmentation_once() {
    let (machines, mut terraform) = created().await;
    machines.fill(1 << 20);
    machines.set_disk_error(Some("write db.tmp.7: no space left on device"));
    let why = terraform.apply(&machines, Some(&plain())).await.unwrap_err();
    assert!(why.contains("cannot defragment the etcd database: write db.tmp.7: no space"), "{why}");
    assert_eq!(count(&machines, ": Defragment"), 1);

    let copy = "/var/lib/etcd/prod/member/snap/db.tmp.7";
    machines.host(HOSTS[1]).edit(copy, b"pages");
    machines.set_disk_error(None);
    terraform.apply(&machines, Some(&plain())).await.unwrap();
    assert_eq!(machines.host(HOSTS[1]).file(copy), None);
    assert_eq!(machines.violations(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn manages_service_without_restarting_etcd() {
    let (machines, mut terraform) = created().await;
    let unit_file = |at: usize| machines.host(HOSTS[at]).file(UNIT_FILE).map(String::from_utf8);
    assert!(unit_file(0).unwrap().unwrap().contains("automatic"));
    let changes_of_etcd = || count(&machines, " etcd-prod.service");
    let before = changes_of_etcd();
    assert_ne!(before, 0);
    for schedule in ["@daily", "@weekly"] {
        let config = scheduled("a1 b2 c3", schedule);
        terraform.apply(&machines, Some(&config)).await.unwrap();
        assert!(terraform.has_empty_plan(&machines, Some(&config)).await);
        assert!(unit_file(2).unwrap().unwrap().contains(schedule));

        machines.host(HOSTS[1]).crash(UNIT);
        assert!(!terraform.has_empty_plan(&machines, Some(&config)).await);
        terraform.apply(&machines, Some(&config)).await.unwrap();
        assert!(HOSTS[..3].iter().all(|it| machines.host(it).runs(UNIT)));
    }
    let off = spec("a1 b2 c3", json!({"defragmentation": {"automatic": false}}));
    terraform.apply(&machines, Some(&off)).await.unwrap();
    assert_eq!([0, 1, 2].map(unit_file), [None, None, None]);

    // Hosts without the service are also what earlier provider versions have left.
    terraform.apply(&machines, Some(&plain())).await.unwrap();
    assert!(HOSTS[..3].iter().all(|it| machines.host(it).runs(UNIT)));
    assert!(terraform.has_empty_plan(&machines, Some(&plain())).await);
    assert_eq!(changes_of_etcd(), before);
}

#[tokio::test(start_paused = true)]
async fn moves_service_with_members() {
    let (machines, mut terraform) = created().await;
    let runs = || [0, 1, 2, 3].map(|at| machines.host(HOSTS[at]).runs(UNIT));
    terraform.apply(&machines, Some(&scheduled("a1 b2 c3", "@daily"))).await.unwrap();
    terraform.apply(&machines, Some(&scheduled("a1 b2 d4", "@daily"))).await.unwrap();
    assert_eq!(runs(), [true, true, false, true]);
    terraform.apply(&machines, None).await.unwrap();
    assert_eq!(runs(), [false; 4]);
}
