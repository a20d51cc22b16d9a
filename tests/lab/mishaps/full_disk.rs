//! Tests of a repair while another host cannot write.

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster};
use harness::processes::until;
use harness::versions::ETCD;

/// The directory of the agent's locks, which is on the root file system of most hosts.
const STATE: &str = "/var/lib/ha-agent";

/// The parent of the member's data directory.
const DATA: &str = "/var/lib/etcd";

/// A Perl program that appends a half-written record to etcd's write-ahead log. It removes the unused zeros at the end of the file, and
/// pads the last record to a multiple of eight bytes. Then it adds a header that announces 4096 bytes, followed by only eight.
const ADD_HALF_RECORD: &str =
    r#"s/[^\0]\K\0+\z//; $_ .= "\0" x (-length() % 8) . pack("Q<", 4096) . "x" x 8"#;

#[test]
fn repairs_member_while_other_disk_is_unwritable() {
    let Some(on) = &Cluster::new(Engine::Tofu, 3) else { return };
    on.lab.small_disk(2, STATE, 4);
    on.spec(ETCD, &ABC, "");
    on.at.apply();
    let repairs = |condition: &str| {
        on.lab.ssh(0, "systemctl stop etcd-prod");
        on.at
            .apply()
            .prints(&format!("The disk of c is {condition}"))
            .prints("the apply could not use c")
            .prints(&format!("its disk is {condition}"))
            .never_prints("another run");
        assert_eq!(on.members(0).len(), 3);
    };
    on.lab.fill(2, STATE);
    repairs("full");
    // A member exits sooner or later if its data is on that disk too.
    on.lab.ssh(2, "systemctl stop etcd-prod");
    repairs("full");
    on.lab.free(2, STATE);
    on.lab.ssh(2, &format!("mount -o remount,ro {STATE}"));
    repairs("read-only");
    on.lab.ssh(2, &format!("mount -o remount,rw {STATE}"));
    on.at.apply_until_clean();
}

mod soak {
    use super::*;

    #[test]
    fn repairs_member_while_other_data_disk_is_unwritable() {
        let Some(on) = &Cluster::new(Engine::Terraform, 3) else { return };
        on.lab.small_disk(2, DATA, 1024);
        on.spec(ETCD, &ABC, "");
        on.at.apply();
        let members = on.etcdctl(0, &["member", "list"]);
        let repairs = |condition: &str| {
            let cause = format!("etcd-prod.service on c exits because its disk is {condition}");
            on.lab.ssh(2, "systemctl start --no-block etcd-prod");
            until(&cause, || on.at.status().has(&cause).then_some(()));
            on.lab.ssh(0, "systemctl stop etcd-prod");
            on.at.apply().prints(&cause);
            on.etcdctl(0, &["put", "repaired", condition]);
            on.at.plan_is_empty();
            on.lab.ssh(2, "systemctl stop etcd-prod");
        };
        on.lab.ssh(2, "systemctl stop etcd-prod");
        on.lab.fill(2, DATA);
        // The member exits only once its database has to grow.
        for key in ["one", "two", "three"] {
            on.etcdctl(0, &["put", key, &"x".repeat(120_000)]);
        }
        repairs("full");

        // A full disk can cut a write short. To repair the log, etcd must first copy it, and has no space for the copy.
        on.lab.free(2, DATA);
        on.lab
            .ssh(2, &format!("perl -0777 -pi -e '{ADD_HALF_RECORD}' {DATA}/prod/member/wal/*.wal"));
        on.lab.fill(2, DATA);
        repairs("full");
        assert!(on.lab.ssh(2, "journalctl -u etcd-prod").contains("failed to repair WAL"));

        on.lab.free(2, DATA);
        on.lab.ssh(2, &format!("mount -o remount,ro {DATA}"));
        repairs("read-only");
        on.lab.ssh(2, &format!("mount -o remount,rw {DATA}"));
        on.at.apply_until_clean();
        assert_eq!(on.etcdctl(2, &["member", "list"]), members, "a member was rebuilt");
    }
}
