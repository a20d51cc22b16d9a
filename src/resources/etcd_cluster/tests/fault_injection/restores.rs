//! Scenarios and tests of restores on fake hosts.

use formats::backup::{Compression, Manifest};
use host::messages::Address;
use serde_json::{Value as Json, json};

use super::{HOSTS, Machines, Scenario, scenario, spec};
use crate::engine::record::{FORMAT, Record};
use crate::tests::fake_engine::scenarios;

const UNIT: &str = "etcd-prod.service";
const SERVER: &str = "kube-apiserver-k.service";

pub(super) fn restore(more: Json) -> Json {
    let mut usual = json!({"generation": 1, "directory": "/srv/etcd"});
    if let (Some(usual), Json::Object(more)) = (usual.as_object_mut(), more) {
        usual.extend(more);
    }
    json!({ "restore": usual })
}

/// Puts two snapshots of the cluster on the second host. Their manifests have the id from the cluster's record.
pub(super) fn keep_snapshots(machines: &Machines) {
    keep_snapshots_in(machines, &[1], "/srv/etcd");
}

fn keep_snapshots_in(machines: &Machines, hosts: &[usize], dir: &str) {
    let all = machines.host(HOSTS[0]).contents();
    let record = all.iter().find_map(|it| it.strip_prefix("etcd_cluster-prod "));
    let id = record.and_then(|it| it.split("\\\"id\\\": \\\"").nth(1)?.split('\\').next());
    for (number, revision) in [(1, 5), (2, 7)] {
        let manifest = Manifest {
            name: format!("prod.n.{number}"),
            cluster: "prod".to_owned(),
            cluster_resource: id.unwrap_or_default().to_owned(),
            etcd_version: "3.6.14".to_owned(),
            compression: Compression::None,
            taken: number,
            revision,
            ..Manifest::empty()
        };
        let data = format!("the data of snapshot {number}");
        let text = manifest.print().unwrap();
        for host in hosts.iter().map(|it| machines.host(HOSTS[*it])) {
            host.edit(&format!("{dir}/{}", manifest.file()), data.as_bytes());
            host.edit(&format!("{dir}/{}.json", manifest.name), text.as_bytes());
        }
    }
}

scenarios! {
    restores_members {
        // On one host the data directory is a mount point, so it cannot be replaced by renaming another directory.
        restores_newest_snapshot = {
            let event = |it: &Machines| {
                keep_snapshots(it);
                it.host(HOSTS[0]).mount("/var/lib/etcd/prod");
            };
            let last = spec("a1 b2 c3", restore(json!({"discard_current_data": true})));
            let before = spec("a1 b2 c3", json!({}));
            Scenario { event, ..scenario(&[before], last) }
        };
        // The same files on all hosts simulate a shared object store.
        restores_from_store = {
            let event = |it: &Machines| {
                keep_snapshots_in(it, &[0, 1, 2], "/store");
                for at in &HOSTS[..3] {
                    let host = it.host(at);
                    host.crash(UNIT);
                    host.wipe("/var/lib/etcd/prod");
                }
            };
            let last = spec("a1 b2 c3", restore(json!({"directory": null, "store": "s"})));
            Scenario { event, ..scenario(&[spec("a1 b2 c3", json!({}))], last) }
        };
        creates_from_snapshot = {
            let last = spec("a1 b2 c3", restore(json!({"snapshot": "prod.n.1"})));
            Scenario { event: keep_snapshots, ..scenario(&[], last) }
        };
        // All members move to new machines. The snapshot is on one of the former machines.
        moves_with_snapshot = {
            let last = spec("d4 e5 f6", restore(json!({"discard_current_data": true})));
            let before = spec("a1 b2 c3", json!({}));
            Scenario { event: keep_snapshots, ..scenario(&[before], last) }
        };
    }
    restores_rebuilt_hosts {
        restores_two_rebuilt_hosts = {
            let event = |it: &Machines| {
                keep_snapshots(it);
                for at in [0, 2] {
                    it.host(HOSTS[at]).rebuild(&format!("new {at}"));
                }
            };
            let mut last = spec("a1 b2 c3", restore(json!({})));
            for (key, at) in [("a", 0), ("c", 2)] {
                let machine = testkit::hosts::FakeHost::new(&format!("new {at}"));
                last["members"][key]["host"]["host_key"] = machine.host_key().into();
            }
            let before = spec("a1 b2 c3", json!({"wal_dir": "/var/lib/etcd-log/prod"}));
            last["wal_dir"] = before["wal_dir"].clone();
            Scenario { event, ..scenario(&[before], last) }
        };
        restores_from_survivor = {
            let event = |it: &Machines| {
                for at in [0, 2] {
                    it.host(HOSTS[at]).rebuild(&format!("new {at}"));
                }
                it.host(HOSTS[1]).crash(UNIT);
            };
            let survivor = json!({"restore": {"generation": 1, "from": "survivor"}});
            let mut last = spec("a1 b2 c3", survivor);
            for (key, at) in [("a", 0), ("c", 2)] {
                let machine = testkit::hosts::FakeHost::new(&format!("new {at}"));
                last["members"][key]["host"]["host_key"] = machine.host_key().into();
            }
            Scenario { event, ..scenario(&[spec("a1 b2 c3", json!({}))], last) }
        };
        keeps_data_at_new_addresses = {
            let survivor = json!({"restore": {"generation": 1, "from": "survivor"}});
            let (before, last) = (spec("a1 b2 c3", json!({})), spec("a1@7 b2@8 c3@9", survivor));
            Scenario { event: move_hosts, ..scenario(&[before], last) }
        };
    }
}

/// Records a control plane as a consumer on the second host, and starts its API server on the fourth host.
fn add_control_plane(machines: &Machines) {
    let (member, server) = (machines.host(HOSTS[1]), machines.host(HOSTS[3]));
    server.edit(&format!("/etc/systemd/system/{SERVER}"), b"");
    server.start(SERVER);
    let all = member.contents();
    let record = all.iter().find_map(|it| it.strip_prefix("etcd_cluster-prod ")).unwrap();
    let text: String = serde_json::from_str(record).unwrap();
    let mut record = Record::parse(FORMAT, text.as_bytes()).unwrap();
    record.consumers.insert("7".to_owned());
    member.remember("etcd_cluster-prod", FORMAT, &record.print().unwrap());
    let known = json!({"7": {"name": "k", "hosts": {"x": {"address": HOSTS[3]}}}});
    member.remember("etcd_cluster-prod.consumers", 1, &known.to_string());
}

/// Requests to members without a leader time out. The restore waits for them only at its start and before it stops anything, not at
/// every step. It stops the API servers without a grace period, because they cannot complete any request.
#[tokio::test(start_paused = true)]
async fn restores_from_survivor_without_needless_waits() {
    let (machines, mut terraform) = (Machines::new(&HOSTS), super::new_engine());
    terraform.apply(&machines, Some(&spec("a1 b2 c3", json!({})))).await.unwrap();
    add_control_plane(&machines);
    let mut last = spec("a1 b2 c3", json!({"restore": {"generation": 1, "from": "survivor"}}));
    for (key, at) in [("a", 0), ("c", 2)] {
        let name = format!("new {at}");
        machines.host(HOSTS[at]).rebuild(&name);
        let machine = testkit::hosts::FakeHost::new(&name);
        last["members"][key]["host"]["host_key"] = machine.host_key().into();
    }
    let began = tokio::time::Instant::now();
    terraform.apply(&machines, Some(&last)).await.unwrap();
    let took = began.elapsed();
    assert!(took < std::time::Duration::from_secs(20), "{took:?}");
    let mut changes = machines.changes();
    changes.retain(|it| it.ends_with(SERVER));
    assert_eq!(changes, ["end", "start"].map(|it| format!("{}: {it} {SERVER}", HOSTS[3])));
}

/// Moves all hosts to new addresses.
fn move_hosts(machines: &Machines) {
    for (number, at) in (7..).zip(&HOSTS[..3]) {
        let host = machines.host(at);
        let (interface, address) = ("eth0".to_owned(), format!("10.0.0.{number}"));
        host.set_addresses(vec![Address { interface, address, prefix: 24 }]);
        host.crash(UNIT);
    }
}

#[tokio::test(start_paused = true)]
async fn names_remedy_for_new_addresses() {
    for last in ["a1 b2 c3", "a1@7 b2@8 c3@9"] {
        let machines = Machines::new(&HOSTS);
        let mut terraform = super::new_engine();
        terraform.apply(&machines, Some(&spec("a1 b2 c3", json!({})))).await.unwrap();
        move_hosts(&machines);
        let last = spec(last, json!({"election_timeout": "2s"}));
        let why = terraform.apply(&machines, Some(&last)).await.unwrap_err();
        let words = "(a at 10.0.0.1, b at 10.0.0.2, c at 10.0.0.3), so there is no quorum";
        assert!(why.contains(words), "{why}");
    }
}

/// Edits a manifest on the second host so that it belongs to another cluster.
pub(super) fn another(machines: &Machines, path: &str) {
    let host = machines.host(HOSTS[1]);
    let mut manifest: Json = serde_json::from_slice(&host.file(path).unwrap()).unwrap();
    manifest["cluster_resource"] = "another".into();
    host.edit(path, manifest.to_string().as_bytes());
}

async fn refused(event: fn(&Machines), last: Json, words: &str) {
    let machines = Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    terraform.apply(&machines, Some(&spec("a1 b2 c3", json!({})))).await.unwrap();
    event(&machines);
    let before = machines.clusters();
    let done = terraform.apply(&machines, Some(&last)).await;
    let why = done.unwrap_err();
    assert!(why.contains(words), "{why}");
    assert_eq!(machines.clusters(), before);
    assert_eq!(machines.violations(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn refuses_without_any_change() {
    let given_up = |more: Json| {
        let mut all = json!({"discard_current_data": true});
        if let (Some(all), Json::Object(more)) = (all.as_object_mut(), more) {
            all.extend(more);
        }
        spec("a1 b2 c3", restore(all))
    };
    let nothing = |_: &Machines| ();
    refused(nothing, given_up(json!({})), "no reachable host has a verified snapshot").await;
    let quorum = spec("a1 b2 c3", restore(json!({})));
    refused(keep_snapshots, quorum, "the cluster has a quorum").await;
    let other = |it: &Machines| {
        keep_snapshots(it);
        another(it, "/srv/etcd/prod.n.2.json");
    };
    let named = given_up(json!({"snapshot": "prod.n.2"}));
    refused(other, named, "prod.n.2 belongs to another cluster (name prod, id another)").await;
    let stored = || given_up(json!({"directory": null, "store": "s"}));
    let why = "the store s: the store has no verified snapshot of the cluster prod";
    refused(nothing, stored(), why).await;
    // A cluster that is being created has no id yet, so two clusters with the same name are ambiguous.
    let two = |it: &Machines| {
        keep_snapshots(it);
        another(it, "/srv/etcd/prod.n.1.json");
    };
    let machines = Machines::new(&HOSTS);
    two(&machines);
    let new = spec("a1 b2 c3", restore(json!({})));
    let why = super::new_engine().apply(&machines, Some(&new)).await.unwrap_err();
    assert!(why.contains("come from two different clusters named prod"), "{why}");
    assert!(machines.clusters().is_empty());
    let minor = |it: &Machines| {
        keep_snapshots(it);
        let path = "/srv/etcd/prod.n.2.json";
        let text = String::from_utf8(it.host(HOSTS[1]).file(path).unwrap()).unwrap();
        it.host(HOSTS[1]).edit(path, text.replace("3.6.14", "3.5.33").as_bytes());
    };
    refused(minor, given_up(json!({})), "prod.n.2 was taken with etcd 3.5.33").await;
    let unreachable = |it: &Machines| {
        keep_snapshots(it);
        it.host(HOSTS[2]).set_unreachable(true);
    };
    refused(
        unreachable,
        given_up(json!({})),
        "c cannot be reached, and every member must receive the restored data",
    )
    .await;
}

/// Once some hosts have switched to the restored data, an apply is refused unless it continues the same restore.
#[tokio::test(start_paused = true)]
async fn finishes_interrupted_restore() {
    let machines = Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    let before = spec("a1 b2 c3", json!({}));
    terraform.apply(&machines, Some(&before)).await.unwrap();
    keep_snapshots(&machines);
    machines.keep_checkpoints();
    let last = spec("a1 b2 c3", restore(json!({"discard_current_data": true})));
    let mut engine = terraform.clone();
    engine.apply(&machines, Some(&last)).await.unwrap();
    let is_switch = |it: &String| it.contains("put what was prepared");
    let checkpoints = machines.checkpoints();
    let second = checkpoints.iter().filter(|it| is_switch(&it.next)).nth(1).unwrap();
    let machines = second.resume();
    let why = terraform
        .apply(&machines, Some(&spec("a1 b2 c3", json!({"election_timeout": "2s"}))))
        .await;
    let why = why.unwrap_err();
    assert!(
        why.contains("the restore of generation 1 was interrupted and must be finished"),
        "{why}"
    );
    terraform.apply(&machines, Some(&last)).await.unwrap();
    assert!(terraform.has_empty_plan(&machines, Some(&last)).await);
    assert_eq!(machines.violations(), [""; 0]);
}

/// A host is lost after one of the others has switched to the restored data.
#[tokio::test(start_paused = true)]
async fn replaces_host_during_restore() {
    let machines = Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    terraform.apply(&machines, Some(&spec("a1 b2 c3", json!({})))).await.unwrap();
    keep_snapshots(&machines);
    machines.keep_checkpoints();
    let first = spec("a1 b2 c3", restore(json!({"discard_current_data": true})));
    terraform.clone().apply(&machines, Some(&first)).await.unwrap();
    let checkpoints = machines.checkpoints();
    let mut switches = checkpoints.iter().filter(|it| it.next.contains("put what was prepared"));
    let machines = switches.nth(2).unwrap().resume();
    machines.host(HOSTS[2]).set_unreachable(true);
    let replaced = |generation: u64| {
        let mut spec = spec("a1 b2 d4", restore(json!({ "generation": generation })));
        spec["lost_hosts"] = json!(["c"]);
        spec
    };
    let why = terraform.apply(&machines, Some(&replaced(1))).await.unwrap_err();
    assert!(why.contains("raise `restore.generation` to 2"), "{why}");
    terraform.apply(&machines, Some(&replaced(2))).await.unwrap();
    assert!(terraform.has_empty_plan(&machines, Some(&replaced(2))).await);
    assert_eq!(machines.violations(), [""; 0]);
}

/// The hosts store the generation, so it survives the loss of the state.
#[tokio::test(start_paused = true)]
async fn repeats_no_restore_after_lost_state() {
    let machines = Machines::new(&HOSTS);
    let mut terraform = super::new_engine();
    terraform.apply(&machines, Some(&spec("a1 b2 c3", json!({})))).await.unwrap();
    keep_snapshots(&machines);
    let old = terraform.clone();
    let last = spec("a1 b2 c3", restore(json!({"discard_current_data": true})));
    terraform.apply(&machines, Some(&last)).await.unwrap();
    let restored = machines.clusters();
    let mut without = terraform.restarted();
    without.resume(&machines, Some(&last), ("ha_etcd_cluster", "prod@192.0.2.1")).await.unwrap();
    assert_eq!(machines.clusters(), restored);
    // A state from before the restore does not repeat the restore either.
    let mut old = old;
    old.apply(&machines, Some(&last)).await.unwrap();
    assert_eq!(machines.clusters(), restored);
    assert!(old.has_empty_plan(&machines, Some(&last)).await);
    // A higher generation restores again.
    let again = restore(json!({"generation": 2, "discard_current_data": true}));
    old.apply(&machines, Some(&spec("a1 b2 c3", again))).await.unwrap();
    assert_ne!(machines.clusters(), restored);
}
