//! The lifecycle of an etcd cluster: create, change, scale, repair and destroy.

use std::fs;

use harness::local_etcd::Local;
use rustix::process::{Signal, kill_process};

use crate::engines::for_each_engine;
use crate::etcd::snapshots;

for_each_engine! {
    with Local::new;
    creates_changes_repairs_and_destroys: terraform in test, tofu in soak;
    adds_and_removes_members: terraform in soak, tofu in soak;
    reports_lost_quorum: terraform in ci, tofu in soak;
    names_attribute_of_each_refusal: terraform in ci, tofu in soak;
}

const ABC: [&str; 3] = ["a", "b", "c"];

fn holds_the_fruit(on: &Local, node: &str) {
    assert_eq!(on.etcdctl(node, &["get", "fruit", "--print-value-only"]), "apple", "{node}");
}

fn creates_changes_repairs_and_destroys(on: &Local) {
    on.spec(&ABC, "");
    on.plan().prints("start the initial members a, b, c");
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    for node in ABC {
        holds_the_fruit(on, node);
    }
    let state = on.attributes();
    assert_eq!(state["endpoints"].as_array().unwrap().len(), 3);
    assert_eq!(state["access"]["id"], state["id"]);
    assert!(state["ca_certificate"].as_str().unwrap().starts_with("-----BEGIN CERTIFICATE"));
    let text = fs::read_to_string(on.path("terraform.tfstate")).unwrap();
    assert!(!text.contains("PRIVATE KEY"));

    // New settings restart one member at a time.
    let before = ABC.map(|it| on.processes(it, "etcd"));
    on.spec(&ABC, "quota_backend_bytes = 1073741824");
    on.plan().prints("restart etcd on a: `quota_backend_bytes` changed");
    on.apply_until_clean();
    for (node, before) in ABC.iter().zip(before) {
        assert_ne!(on.processes(node, "etcd"), before, "{node}");
        holds_the_fruit(on, node);
    }

    // Attributes that are only recorded restart nothing.
    let before = ABC.map(|it| on.processes(it, "etcd"));
    let last =
        "quota_backend_bytes = 1073741824\n  deletion_protection = false\n  on_destroy = \"purge\"";
    on.destroy_fails().prints("The etcd cluster is protected");
    on.spec(&ABC, last);
    on.apply_until_clean();
    assert_eq!(ABC.map(|it| on.processes(it, "etcd")), before);

    // A member that is down is reported and started again.
    for program in ["ha-agent", "etcd"] {
        for pid in on.processes("b", program) {
            // The process may have exited with its supervisor.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
    on.plan().prints("b: etcd-prod.service does not run");
    on.apply_until_clean();
    holds_the_fruit(on, "b");

    on.destroy();
    for node in ABC {
        assert!(on.processes(node, "etcd").is_empty(), "{node}");
        assert!(!on.root(node).join("etc/etcd-prod").exists(), "{node}");
        assert!(!on.root(node).join("var/lib/etcd/prod").exists(), "{node}");
    }
}

fn adds_and_removes_members(on: &Local) {
    on.spec(&["a"], "deletion_protection = false");
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    on.spec(&ABC, "deletion_protection = false");
    on.plan().prints("add b as a learner").prints("promote learner c to voting member");
    on.apply_until_clean();
    for node in ABC {
        holds_the_fruit(on, node);
    }
    assert_eq!(on.etcdctl("c", &["member", "list"]).lines().count(), 3);

    snapshots::fill(on, "c");
    on.spec(&["c"], "deletion_protection = false");
    on.plan()
        .prints("save a verified snapshot on c in /var/lib/ha/etcd-prod/snapshots")
        .prints("remove a from the cluster")
        .prints("Scaling from 3 members to 1");
    on.apply_until_clean();
    snapshots::holds_one(on, "c");
    holds_the_fruit(on, "c");
    assert_eq!(on.etcdctl("c", &["member", "list"]).lines().count(), 1);
    assert!(on.processes("a", "etcd").is_empty());
    assert!(!on.root("a").join("etc/etcd-prod").exists());

    on.destroy().prints("The data of the etcd cluster was kept");
    let retained = fs::read_dir(on.root("c").join("var/lib/etcd")).unwrap().count();
    assert_eq!(retained, 1);
}

/// Sends a signal to the members on these nodes. Neither etcd nor its supervisor notices SIGSTOP or SIGCONT.
fn signal(on: &Local, nodes: &[&str], signal: Signal) {
    for pid in nodes.iter().flat_map(|it| on.processes(it, "etcd")) {
        kill_process(pid, signal).unwrap();
    }
}

fn reports_lost_quorum(on: &Local) {
    on.spec(&ABC, "");
    on.apply_until_clean();
    signal(on, &["b", "c"], Signal::STOP);
    on.spec(&ABC, "deletion_protection = false\n  lost_hosts = [\"c\"]");
    let is_reported = || on.plan().has("service on a has no quorum");
    assert!((0..10).any(|_| is_reported()), "the lost quorum is not reported");
    on.apply();
    let record =
        fs::read_to_string(on.root("a").join("var/lib/ha-agent/records/etcd_cluster-prod"))
            .unwrap();
    assert!(record.contains("\"lost_hosts\": [\n      \"c\""), "{record}");
    signal(on, &["b", "c"], Signal::CONT);
    let is_about_cluster = |it: &String| it.starts_with("etcd cluster");
    let is_well = || !on.plan().warnings().iter().any(is_about_cluster);
    assert!((0..30).any(|_| is_well()), "the quorum does not come back: {}", on.plan().text);
    on.plan_is_empty();
    on.destroy();
}

fn names_attribute_of_each_refusal(on: &Local) {
    let check = |nodes: &[&str], more: &str, printed: &str| {
        on.spec(nodes, more);
        on.plan_fails().prints(printed);
    };
    check(&["a", "b"], "", "needs 1, 3, 5 or 7 members, but `members` has 2");
    check(&ABC, "election_timeout = \"200ms\"", "election_timeout");
    check(&ABC, "extra_args = [\"--data-dir=/x\"]", "extra_args[0]");
    check(&ABC, "client_port = 2380", "must be three different ports, and none may be 0");
}
