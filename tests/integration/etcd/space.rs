//! Tests of recovery from an exhausted storage quota by an apply or a command.

use std::fs;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::small_disk::SmallDisk;

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    accepts_writes_after_quota_is_raised: terraform in soak, tofu in soak;
}

const ABC: [&str; 3] = ["a", "b", "c"];

/// Returns the cluster's arguments for this quota, in MiB. The hosts leave the alarm alone.
fn quota(size: u64) -> String {
    let bytes = size << 20;
    format!(
        "quota_backend_bytes = {bytes}\n  defragmentation = {{ automatic = false }}\n  \
         deletion_protection = false\n  on_destroy = \"purge\""
    )
}

/// Writes until writes are refused.
fn fill(on: &Local) {
    fill_with(on, 100_000);
}

/// Writes values of this size until writes are refused.
fn fill_with(on: &Local, bytes: usize) {
    let value = "x".repeat(bytes);
    let is_refused = |number: u32| {
        let key = format!("key-{}", number % 10);
        let output = on.command_of("a", &["put", &key, &value]).output().unwrap();
        String::from_utf8_lossy(&output.stderr).contains("database space exceeded")
    };
    assert!((0..500).any(is_refused), "every write was accepted");
}

fn accepts_writes_after_quota_is_raised(on: &Local) {
    on.spec(&ABC, &quota(4));
    on.apply_until_clean();
    fill(on);
    on.spec(&ABC, &quota(16));
    on.plan()
        .prints("the storage quota is exhausted, so the cluster refuses writes (NOSPACE)")
        .never_prints("compact the history of all keys")
        .never_prints("to free space, which pauses that member")
        .prints("clear the NOSPACE alarm");
    on.apply_until_clean();
    // The first revision of a key is still there, so nothing was compacted.
    on.etcdctl("a", &["get", "key-0", "--rev=2", "--keys-only"]);
    on.etcdctl("b", &["put", "fruit", "apple"]);
    assert_eq!(on.etcdctl("a", &["alarm", "list"]), "");

    // Compacting the history frees enough space, so the configuration needs no change.
    fill(on);
    on.plan()
        .prints("compact the history of all keys")
        .prints("defragment b to free space, which pauses that member");
    on.apply_until_clean();
    on.etcdctl("c", &["put", "fruit", "pear"]);

    // Compaction does not free the space of current values.
    let value = "x".repeat(100_000);
    let put = |it: u32| on.command_of("a", &["put", &format!("large-{it}"), &value]).output();
    assert!((0..400).any(|it| !put(it).unwrap().status.success()), "every write was accepted");
    on.spec(&ABC, &quota(12));
    on.apply_fails()
        .prints("bytes after compaction and defragmentation, and `quota_backend_bytes` is 12582912")
        .prints("raise the quota or delete keys");
    on.spec(&ABC, &quota(64));
    on.apply_until_clean();
    on.etcdctl("c", &["put", "fruit", "plum"]);
    on.destroy();
}

mod ci {
    use super::*;

    #[test]
    fn accepts_writes_after_command_has_defragmented() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        on.spec(&["a"], &quota(4));
        on.apply();
        // Large values may leave so many free pages that a defragmentation alone makes enough room.
        fill_with(on, 20_000);
        let defragment = || on.subcommand(&["defragment", "--yes"]);
        defragment().exits_with(3).prints("etcd still refuses writes");

        let status: serde_json::Value =
            serde_json::from_str(&on.etcdctl("a", &["endpoint", "status", "-w=json"])).unwrap();
        let revision = status[0]["Status"]["header"]["revision"].to_string();
        on.etcdctl("a", &["compact", "--physical", &revision]);
        defragment().succeeds().prints("clear the NOSPACE alarm");
        on.etcdctl("a", &["put", "fruit", "apple"]);
    }

    #[test]
    fn refuses_to_defragment_on_full_disk() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        // 512 MiB is enough for the preflight check.
        let Some(disk) = SmallDisk::mount(on.root("a").join("var/lib/etcd"), 512) else { return };
        on.spec(&["a"], &quota(4));
        on.apply();
        fill(&on);
        let other = disk.fill("other");
        on.apply_fails()
            .prints("a must be defragmented to clear the NOSPACE alarm")
            .prints("/var/lib/etcd/prod has no room for a copy of its live data")
            .prints(
                "are missing. Free that space or enlarge the disk, or raise `quota_backend_bytes`",
            );
        let log = on.service_log("a", "etcd-prod").unwrap();
        assert!(!log.contains("starting defragment"), "{log}");

        // The apply itself frees the space that an earlier defragmentation has left occupied.
        let copy = other.with_file_name("prod/member/snap/db.tmp.123");
        fs::rename(other, &copy).unwrap();
        on.apply_until_clean();
        assert!(!copy.exists());
        on.etcdctl("a", &["put", "fruit", "apple"]);
        on.destroy();
    }
}
