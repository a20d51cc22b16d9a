//! Tests of silent disk corruption, which only a comparison of the members' hashes detects.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::processes::until;

use crate::etcd::backups::{ABC, manifests};
use crate::etcd::repairs::{end, holds_the_fruit, id};

const UNCHECKED: &str = "deletion_protection = false";
const CHECKED: &str = "deletion_protection = false\n  extra_args = [\"--corrupt-check-time=1s\"]";

/// Creates a cluster with one value. Returns its members, the leader first.
pub(crate) fn create(on: &Local, more: &str) -> [&'static str; 3] {
    on.spec(&ABC, more);
    on.apply();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    leader_first(on)
}

pub(crate) fn leader_first(on: &Local) -> [&'static str; 3] {
    let mut members = ABC;
    members.sort_by_cached_key(|it| !is_leader(on, it));
    members
}

pub(crate) fn change_fruit(on: &Local, node: &str) {
    let data = on.root(node).join("var/lib/etcd/prod/member/snap/db");
    until("the value is on its disk", || (0 < corrupt(&data, b"apple", b"grape")).then_some(()));
}

pub(crate) fn wait_for_alarm(on: &Local, node: &str) {
    until("etcd notices it", || {
        on.etcdctl(node, &["alarm", "list"]).contains("CORRUPT").then_some(())
    });
}

/// Corrupts the member at this position of [`create`], and asserts that an apply rebuilds that member and no other.
fn rebuilds_only_corrupt_member(position: usize) {
    let Some(on) = &Local::new(Engine::Tofu) else { return };
    let victim = create(on, CHECKED)[position];
    let before = ABC.map(|it| id(on, it));
    change_fruit(on, victim);
    wait_for_alarm(on, victim);

    on.apply_until_clean()
        .prints(&format!("{victim}: the member's data differs from the other members' data"))
        .prints(&format!("remove {victim} from the cluster"))
        .prints(&format!("promote learner {victim} to voting member"));
    for (node, before) in ABC.into_iter().zip(before) {
        holds_the_fruit(on, node);
        assert_eq!(id(on, node) != before, node == victim, "{node}");
    }
    assert_eq!(on.etcdctl("a", &["alarm", "list"]), "");
    on.etcdctl(victim, &["put", "fruit", "pear"]);
}

mod ci {
    use super::*;

    #[test]
    fn rebuilds_corrupt_leader() {
        rebuilds_only_corrupt_member(0);
    }

    #[test]
    fn restores_latest_from_before_alarm() {
        let Some(on) = &Local::new(Engine::Tofu) else { return };
        let [leader, ..] = create(on, CHECKED);
        let back_up = |trigger: u8| {
            let backup = format!(
                "resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
                 schedule = \"0 0 1 1 *\"\n  directory = \"/srv/etcd\"\n  retention = {{ last = 3 }}\n  every_member = false\n  triggers = {{ it = {trigger} }}\n}}\n"
            );
            fs::write(on.path("backup.tf"), backup).unwrap();
            // A refresh would plan the repair of the member.
            on.run(&["apply", "-auto-approve", "-refresh=false"])
        };
        back_up(1).succeeds();
        change_fruit(on, leader);
        wait_for_alarm(on, leader);
        back_up(2).succeeds();
        let flags: Vec<_> = manifests(on).iter().map(|it| it.0["corrupt_alarm"] == true).collect();
        assert_eq!(flags, [false, true]);

        let restore =
            "restore = { generation = 1, directory = \"/srv/etcd\", discard_current_data = true }";
        on.spec(&ABC, &format!("{CHECKED}\n  {restore}"));
        on.apply().prints("is skipped: it was taken while etcd had a CORRUPT alarm");
        for node in ABC {
            holds_the_fruit(on, node);
        }
    }
}

mod soak {
    use super::*;

    #[test]
    fn lets_operator_choose_without_majority() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        let [leader, intact, dead] = create(on, CHECKED);
        end(on, dead);
        fs::remove_dir_all(on.root(dead)).unwrap();
        // A local host whose root is not a directory is unreachable.
        fs::write(on.root(dead), "").unwrap();
        change_fruit(on, leader);
        wait_for_alarm(on, intact);
        on.plan().prints("different data");

        let (members, lost) =
            ([leader, intact, "d"], format!("{CHECKED}\n  lost_hosts = [{dead:?}]"));
        on.spec(&members, &lost);
        on.apply_fails().prints("different data").prints("the `member` whose data to keep");
        assert!(on.etcdctl(intact, &["alarm", "list"]).contains("CORRUPT"));

        let restore =
            format!("restore = {{ generation = 1, from = \"survivor\", member = {intact:?} }}");
        on.spec(&members, &format!("{lost}\n  {restore}"));
        on.apply_until_clean();
        for node in members {
            holds_the_fruit(on, node);
        }
        on.etcdctl("d", &["put", "fruit", "pear"]);
    }

    #[test]
    fn does_not_copy_corrupt_leader_without_alarm() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        let [leader, follower, _] = create(on, UNCHECKED);
        change_fruit(on, leader);
        let members = [leader, follower, "d"];
        on.spec(&members, UNCHECKED);
        on.apply_fails()
            .prints(&format!("remove {leader} from the cluster"))
            .prints("the new plan will show this step");
        on.apply_until_clean();
        for node in members {
            holds_the_fruit(on, node);
        }
    }

    #[test]
    fn rebuilds_corrupt_follower() {
        rebuilds_only_corrupt_member(1);
    }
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
