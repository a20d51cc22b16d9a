//! Divergence that a simple comparison of hashes gets wrong: copies of a corrupt leader, skipped writes, and etcd's cache of hashes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::processes::{until, until_within};

use crate::etcd::backups::ABC;
use crate::etcd::corruption::{change_fruit, create, wait_for_alarm};
use crate::etcd::repairs::{end, holds_the_fruit, id};

/// An apply that waits for hashes in vain fails within this time.
const SHORT: &str = "timeouts = { update = \"90s\" }";
const LIMIT: Duration = Duration::from_mins(1);

fn database(on: &Local, node: &str) -> std::path::PathBuf {
    on.root(node).join("var/lib/etcd/prod/member/snap/db")
}

fn revision(on: &Local, node: &str) -> u64 {
    let status = on.etcdctl(node, &["endpoint", "status", "-w", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    status[0]["Status"]["header"]["revision"].as_u64().unwrap()
}

/// Returns the positions of the values of `consistent_index` in a database file. Old pages may have earlier values.
fn index_positions(content: &[u8]) -> Vec<usize> {
    const KEY: &[u8] = b"consistent_index";
    let keys = content.windows(KEY.len()).enumerate().filter(|(_, it)| *it == KEY);
    keys.map(|(at, _)| at + KEY.len()).collect()
}

fn wait_for_value(file: &Path, value: &[u8]) {
    until("the value is on the disk", || {
        fs::read(file).unwrap().windows(value.len()).any(|it| it == value).then_some(())
    });
}

/// Writes the fruit, and leaves these members with their earlier data and the new position in the log, as in etcd's issue 13654.
fn skip_write(on: &Local, nodes: &[&str], through: &str) {
    let mut earlier = Vec::new();
    on.etcdctl(through, &["put", "fruit", "unripe"]);
    for node in nodes {
        wait_for_value(&database(on, node), b"unripe");
        // The page with the value is written before the page that refers to it.
        std::thread::sleep(Duration::from_millis(500));
        earlier.push(fs::read(database(on, node)).unwrap());
    }
    on.etcdctl(through, &["put", "marker", "written"]);
    on.etcdctl(through, &["put", "fruit", "apple"]);
    on.etcdctl(through, &["put", "marker", "finished"]);
    for (node, mut content) in nodes.iter().zip(earlier) {
        wait_for_value(&database(on, node), b"finished");
        end(on, node);
        let latest = fs::read(database(on, node)).unwrap();
        let indexes = index_positions(&latest).into_iter().map(|at| &latest[at..at + 8]);
        let index = indexes.max().unwrap();
        for at in index_positions(&content) {
            content[at..at + 8].copy_from_slice(index);
        }
        fs::write(database(on, node), content).unwrap();
        on.start_service(node, "etcd-prod");
        until_within(LIMIT, "the member serves", || on.serves(node).then_some(()));
        assert!(revision(on, node) < revision(on, through));
    }
}

mod ci {
    use super::*;

    #[test]
    fn never_counts_copy_of_corrupt_leader() {
        const SETTINGS: &str =
            "extra_args = [\"--corrupt-check-time=1s\", \"--snapshot-catchup-entries=30\"]";
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        on.spec(&ABC, SETTINGS);
        on.apply();
        let [leader, intact, stopped] = crate::etcd::corruption::leader_first(on);
        end(on, stopped);
        on.etcdctl(leader, &["put", "fruit", "apple"]);
        // The leader shortens its log after every hundred entries.
        for _ in 0..140 {
            on.etcdctl(leader, &["put", "filler", "x"]);
        }
        // The file must not change while it is edited, or the edit would hit other pages.
        on.etcdctl(leader, &["put", "filler", "finished"]);
        wait_for_value(&database(on, leader), b"finished");
        change_fruit(on, leader);
        wait_for_alarm(on, intact);
        let before_dispute = fs::read(on.path("terraform.tfstate")).unwrap();

        on.plan().prints("different data").never_prints("clear the CORRUPT alarm");
        on.apply_fails().prints("the `member` whose data to keep");
        assert!(on.processes(stopped, "etcd").is_empty());

        on.start_service(stopped, "etcd-prod");
        until_within(LIMIT, "the copy of the leader's data", || {
            let content = fs::read(database(on, stopped)).ok()?;
            content.windows(5).any(|it| it == b"grape").then_some(())
        });
        let member = id(on, intact);
        // The second time, no state remembers the dispute, as if only a plan had found it.
        for _ in 0..2 {
            let apply = on.run(&["apply", "-auto-approve"]).prints("different data");
            apply.never_prints(&format!("remove {intact} from the cluster"));
            assert_eq!(id(on, intact), member);
            fs::write(on.path("terraform.tfstate"), &before_dispute).unwrap();
        }

        let restore =
            format!("restore = {{ generation = 1, from = \"survivor\", member = {intact:?} }}");
        on.spec(&ABC, &format!("{SETTINGS}\n  {restore}"));
        on.apply();
        on.plan().plans_nothing().never_prints("different data");
        for node in ABC {
            holds_the_fruit(on, node);
        }
    }

    #[test]
    fn rebuilds_member_that_skipped_write() {
        let Some(on) = &Local::new(Engine::Tofu) else { return };
        let [leader, other, lagging] = create(on, SHORT);
        let before = [leader, other].map(|it| id(on, it));
        skip_write(on, &[lagging], leader);
        on.etcdctl(leader, &["compact", "--physical", &revision(on, leader).to_string()]);

        on.apply_until_clean().prints(&format!("{lagging}: the member's data differs"));
        holds_the_fruit(on, lagging);
        assert_eq!([leader, other].map(|it| id(on, it)), before);
    }

    #[test]
    fn keeps_member_that_is_ahead_of_majority() {
        let Some(on) = &Local::new(Engine::Tofu) else { return };
        let [ahead, second, third] = create(on, SHORT);
        skip_write(on, &[second, third], ahead);
        on.run(&["apply", "-auto-approve"])
            .prints("different data")
            .never_prints("from the cluster");

        let restore =
            format!("restore = {{ generation = 1, from = \"survivor\", member = {ahead:?} }}");
        on.spec(&ABC, &format!("{SHORT}\n  {restore}"));
        on.apply_until_clean();
        holds_the_fruit(on, third);
    }

    #[test]
    fn compares_idle_cluster_after_compaction_and_restart() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        let [leader, _, restarted] = create(on, SHORT);
        on.etcdctl(leader, &["compact", "--physical", &revision(on, leader).to_string()]);
        on.etcdctl(restarted, &["defrag"]);
        end(on, restarted);
        on.apply();

        on.spec(&[leader, restarted, "d"], SHORT);
        on.apply_until_clean();
        holds_the_fruit(on, "d");
    }
}
