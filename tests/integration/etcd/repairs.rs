//! Tests of members with missing data, and of lost hosts.

use std::fs;

use harness::local_etcd::Local;
use rustix::process::{Signal, kill_process};

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    replaces_member_without_data: terraform in ci, tofu in soak;
    leaves_lost_hosts_behind: terraform in ci, tofu in soak;
}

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

pub(crate) fn holds_the_fruit(on: &Local, node: &str) {
    assert_eq!(on.etcdctl(node, &["get", "fruit", "--print-value-only"]), "apple", "{node}");
}

/// Returns the member ID of a node. A replaced member gets a new ID.
pub(crate) fn id(on: &Local, node: &str) -> String {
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

fn leaves_lost_hosts_behind(on: &Local) {
    on.spec(&ABC, "");
    on.apply_until_clean();
    for node in ABC {
        on.power_off(node);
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
        on.power_on(node);
    }
    on.destroy().prints("The machine of c was not cleaned up").prints("data and private keys");
    assert!(!on.root("a").join("etc/etcd-prod").exists());
    on.power_on("c");
    assert!(on.root("c").join("etc/etcd-prod").exists());
}
