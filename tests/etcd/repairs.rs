//! Members whose data is gone, and hosts that are.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::processes::until;
use rustix::process::{Signal, kill_process};

use crate::support::engines::for_each_engine_with_etcd;

for_each_engine_with_etcd![replaces_member_without_data, leaves_lost_hosts_behind,];

const ABC: [&str; 3] = ["a", "b", "c"];

/// As a power cut does it.
pub(crate) fn end(on: &Local, node: &str) {
    for program in ["ha-agent", "etcd"] {
        for pid in on.processes(node, program) {
            // It may have gone with its supervisor.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

fn holds_the_fruit(on: &Local, node: &str) {
    assert_eq!(on.etcdctl(node, &["get", "fruit", "--print-value-only"]), "apple", "{node}");
}

/// Its id, which no other member ever has.
fn id(on: &Local, node: &str) -> String {
    let list = on.etcdctl("a", &["member", "list"]);
    let line = list.lines().find(|it| it.contains(&format!(", {node}, "))).unwrap();
    line.split(',').next().unwrap().to_owned()
}

/// Until the others have elected another leader there is no quorum to be informed of.
fn elect(on: &Local, nodes: [&str; 2]) {
    assert!((0..20).any(|_| nodes.iter().all(|it| on.serves(it))), "the others elect no leader");
}

fn replaces_member_without_data(on: &Local) {
    let rest =
        "deletion_protection = false\n  on_destroy = \"purge\"\n  wal_dir = \"/var/lib/wal/prod\"";
    on.spec(&ABC, rest);
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);

    // The disk of the data was lost, that of the log was not.
    let before = id(on, "b");
    end(on, "b");
    fs::remove_dir_all(on.root("b").join("var/lib/etcd/prod")).unwrap();
    elect(on, ["a", "c"]);
    on.plan()
        .prints("b: the data of the member is not there")
        .prints("remove b from the cluster")
        .prints("promote learner b to voting member");
    on.apply_until_clean();
    holds_the_fruit(on, "b");
    assert_ne!(id(on, "b"), before);

    // The machine was built again, and shows the key that it had.
    let before = id(on, "c");
    end(on, "c");
    for entry in fs::read_dir(on.root("c")).unwrap() {
        fs::remove_dir_all(entry.unwrap().path()).unwrap();
    }
    elect(on, ["a", "b"]);
    on.plan()
        .prints("c: the host has no record of the cluster")
        .prints("remove c from the cluster")
        .prints("promote learner c to voting member");
    on.apply_until_clean();
    holds_the_fruit(on, "c");
    assert_ne!(id(on, "c"), before);
    assert_eq!(on.etcdctl("a", &["member", "list"]).lines().count(), 3);

    // Of two that are gone the third cannot make a cluster.
    for node in ["b", "c"] {
        end(on, node);
        fs::remove_dir_all(on.root(node).join("var/lib/etcd/prod")).unwrap();
    }
    on.plan().prints("the data of b, c is not there, and the other members have no quorum");
    on.destroy();
}

/// A disk that changes what it was given: only the hashes of the members report it.
#[test]
fn replaces_member_with_other_data() {
    let Some(on) = &Local::new(Engine::Tofu) else { return };
    let rest = "deletion_protection = false\n  extra_args = [\"--corrupt-check-time=1s\"]";
    on.spec(&ABC, rest);
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    // The leader compares the others with itself.
    let victim = ["b", "c"].into_iter().find(|it| !has_leader(on, it)).unwrap();
    let before = id(on, victim);
    let data = on.root(victim).join("var/lib/etcd/prod/member/snap/db");
    until("the value is on its disk", || (0 < rot(&data, b"apple", b"grape")).then_some(()));
    until("etcd notices it", || {
        on.etcdctl("a", &["alarm", "list"]).contains("CORRUPT").then_some(())
    });

    on.plan()
        .prints(&format!("{victim}: the data of the member differs from that of the others"))
        .prints(&format!("remove {victim} from the cluster"))
        .prints(&format!("promote learner {victim} to voting member"));
    on.apply_until_clean();
    holds_the_fruit(on, victim);
    assert_ne!(id(on, victim), before);
    assert_eq!(on.etcdctl("a", &["alarm", "list"]), "");
    on.etcdctl(victim, &["put", "fruit", "pear"]);
    on.destroy();
}

fn has_leader(on: &Local, node: &str) -> bool {
    let status = on.etcdctl(node, &["endpoint", "status", "-w", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let status = &status[0]["Status"];
    status["leader"] == status["header"]["member_id"]
}

/// Writes over each place of a file where this is, in the file itself: who has it mapped sees it. Reports how many there were.
fn rot(file: &Path, what: &[u8], instead: &[u8]) -> usize {
    let content = fs::read(file).unwrap();
    let locations = content.windows(what.len()).enumerate().filter(|(_, it)| *it == what);
    let opened = fs::File::options().write(true).open(file).unwrap();
    locations.map(|(at, _)| opened.write_all_at(instead, at.try_into().unwrap()).unwrap()).count()
}

fn leaves_lost_hosts_behind(on: &Local) {
    on.spec(&ABC, "");
    on.apply_until_clean();
    for node in ABC {
        end(on, node);
        let root = on.root(node);
        fs::rename(&root, on.path(node)).unwrap();
        // What is not a directory is no host.
        fs::write(&root, "").unwrap();
    }

    // Another way to a host, which cannot be tested, and what is only recorded.
    on.spec(&ABC, "deletion_protection = false\n  lost_hosts = [\"c\"]");
    let text = fs::read_to_string(on.path("main.tf")).unwrap();
    let (address, other) = (on.address("a"), on.address("e"));
    let transport = format!("host = {{ address = \"{address}\"");
    let instead = format!("address = \"{address}\", host = {{ address = \"{other}\"");
    assert!(text.contains(&transport));
    fs::write(on.path("main.tf"), text.replace(&transport, &instead)).unwrap();
    on.apply()
        .prints("The connection to a host was recorded, but not tested")
        .prints("none of a, b, c answers");
    on.plan_is_empty();

    on.destroy_fails()
        .prints("a, b cannot be reached to be cleaned")
        .prints("add it to `lost_hosts`");
    for node in ["a", "b"] {
        fs::remove_file(on.root(node)).unwrap();
        fs::rename(on.path(node), on.root(node)).unwrap();
    }
    on.destroy().prints("A lost host of the etcd cluster was not cleaned").prints(
        "c does not answer: its data and its copy of the cluster's keys stay on that machine",
    );
    assert!(!on.root("a").join("etc/etcd-prod").exists());
    assert!(on.path("c").join("etc/etcd-prod").exists());
}
