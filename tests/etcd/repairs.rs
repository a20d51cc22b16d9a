//! Tests of members with missing or corrupt data, and of lost hosts.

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

/// Kills the agent and etcd on a host, as a power failure would.
pub(crate) fn end(on: &Local, node: &str) {
    for program in ["ha-agent", "etcd"] {
        for pid in on.processes(node, program) {
            // The process may have exited with its supervisor.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

fn holds_the_fruit(on: &Local, node: &str) {
    assert_eq!(on.etcdctl(node, &["get", "fruit", "--print-value-only"]), "apple", "{node}");
}

/// Returns the member ID of a node. A replaced member gets a new ID.
fn id(on: &Local, node: &str) -> String {
    let list = on.etcdctl("a", &["member", "list"]);
    let line = list.lines().find(|it| it.contains(&format!(", {node}, "))).unwrap();
    line.split(',').next().unwrap().to_owned()
}

/// Waits until both members serve. A plan sees a quorum only after they have elected a leader.
fn wait_for_leader(on: &Local, nodes: [&str; 2]) {
    assert!((0..20).any(|_| nodes.iter().all(|it| on.serves(it))), "the others elect no leader");
}

fn replaces_member_without_data(on: &Local) {
    let rest =
        "deletion_protection = false\n  on_destroy = \"purge\"\n  wal_dir = \"/var/lib/wal/prod\"";
    on.spec(&ABC, rest);
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);

    // The data directory is lost, but the write-ahead log remains.
    let before = id(on, "b");
    end(on, "b");
    fs::remove_dir_all(on.root("b").join("var/lib/etcd/prod")).unwrap();
    wait_for_leader(on, ["a", "c"]);
    on.plan()
        .prints("b: the member's data is missing")
        .prints("remove b from the cluster")
        .prints("promote learner b to voting member");
    on.apply_until_clean();
    holds_the_fruit(on, "b");
    assert_ne!(id(on, "b"), before);

    // The machine was reinstalled, and has the same identity as before.
    let before = id(on, "c");
    end(on, "c");
    for entry in fs::read_dir(on.root("c")).unwrap() {
        fs::remove_dir_all(entry.unwrap().path()).unwrap();
    }
    wait_for_leader(on, ["a", "b"]);
    on.plan()
        .prints("c: the host has no record of the cluster")
        .prints("remove c from the cluster")
        .prints("promote learner c to voting member");
    on.apply_until_clean();
    holds_the_fruit(on, "c");
    assert_ne!(id(on, "c"), before);
    assert_eq!(on.etcdctl("a", &["member", "list"]).lines().count(), 3);

    // With the data of two members lost, the third has no quorum.
    for node in ["b", "c"] {
        end(on, node);
        fs::remove_dir_all(on.root(node).join("var/lib/etcd/prod")).unwrap();
    }
    on.plan().prints("the data of b, c is missing, and too few members remain for a quorum");
    on.destroy();
}

/// Simulates silent disk corruption, which only etcd's comparison of the members' hashes detects.
#[test]
fn replaces_member_with_other_data() {
    let Some(on) = &Local::new(Engine::Tofu) else { return };
    let rest = "deletion_protection = false\n  extra_args = [\"--corrupt-check-time=1s\"]";
    on.spec(&ABC, rest);
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    // Corrupt a follower, because the leader uses its own hash as the reference.
    let victim = ["b", "c"].into_iter().find(|it| !is_leader(on, it)).unwrap();
    let before = id(on, victim);
    let data = on.root(victim).join("var/lib/etcd/prod/member/snap/db");
    until("the value is on its disk", || (0 < corrupt(&data, b"apple", b"grape")).then_some(()));
    until("etcd notices it", || {
        on.etcdctl("a", &["alarm", "list"]).contains("CORRUPT").then_some(())
    });

    on.plan()
        .prints(&format!("{victim}: the member's data differs from the other members' data"))
        .prints(&format!("remove {victim} from the cluster"))
        .prints(&format!("promote learner {victim} to voting member"));
    on.apply_until_clean();
    holds_the_fruit(on, victim);
    assert_ne!(id(on, victim), before);
    assert_eq!(on.etcdctl("a", &["alarm", "list"]), "");
    on.etcdctl(victim, &["put", "fruit", "pear"]);
    on.destroy();
}

fn is_leader(on: &Local, node: &str) -> bool {
    let status = on.etcdctl(node, &["endpoint", "status", "-w", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let status = &status[0]["Status"];
    status["leader"] == status["header"]["member_id"]
}

/// Overwrites each occurrence of `what` in place, so that a process that has mapped the file sees the change. Returns their number.
fn corrupt(file: &Path, what: &[u8], instead: &[u8]) -> usize {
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
        // A local host whose root is not a directory is unreachable.
        fs::write(&root, "").unwrap();
    }

    // Change a host's connection settings, which cannot be tested now, and attributes that are only recorded.
    on.spec(&ABC, "deletion_protection = false\n  lost_hosts = [\"c\"]");
    let text = fs::read_to_string(on.path("main.tf")).unwrap();
    let (address, other) = (on.address("a"), on.address("e"));
    let transport = format!("host = {{ address = \"{address}\"");
    let instead = format!("address = \"{address}\", host = {{ address = \"{other}\"");
    assert!(text.contains(&transport));
    fs::write(on.path("main.tf"), text.replace(&transport, &instead)).unwrap();
    on.apply()
        .prints("New connection settings were saved but could not be tested")
        .prints("none of the hosts (a, b, c) can be reached");
    on.plan_is_empty();

    on.destroy_fails()
        .prints("the destroy must clean up a, b, but cannot connect")
        .prints("add each host that is permanently gone to `lost_hosts`");
    for node in ["a", "b"] {
        fs::remove_file(on.root(node)).unwrap();
        fs::rename(on.path(node), on.root(node)).unwrap();
    }
    on.destroy().prints("An unreachable host of the etcd cluster was not cleaned up").prints(
        "c is unreachable, so its data and its copy of the cluster's private keys remain on that machine",
    );
    assert!(!on.root("a").join("etc/etcd-prod").exists());
    assert!(on.path("c").join("etc/etcd-prod").exists());
}
