//! Snapshots on a small disk that they share with etcd.

use std::fs;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::small_disk::SmallDisk;

use crate::etcd::backups::manifests;
use crate::etcd::stores::fill;

const BACKUP: &str = r#"resource "ha_etcd_backup" "this" {
  name      = "x"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 0 1 1 *"
  directory = "/srv/etcd"
  retention = { last = 24, daily = 7 }
}"#;

const SHORT_HISTORY: &str = "the history of snapshots on a is shorter than configured";

mod ci {
    use super::*;

    #[test]
    fn leaves_etcd_room_for_its_quota() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        let Some(disk) = SmallDisk::mount(on.root("a"), 1200) else { return };
        let quota = 256 << 20;
        on.spec(&["a"], &format!("deletion_protection = false\nquota_backend_bytes = {quota}"));
        fs::write(on.path("backup.tf"), BACKUP).unwrap();
        on.apply();
        on.subcommand(&["status"]).succeeds().never_prints(SHORT_HISTORY);

        // The retention would keep all of these snapshots, which need more than the whole disk.
        fill(on, 0..60);
        let snapshot = || on.subcommand(&["snapshot", "--yes"]);
        for _ in 0..18 {
            snapshot().succeeds();
        }
        let kept = manifests(on);
        assert_eq!(kept.len(), 3);
        on.subcommand(&["status"]).succeeds().prints(SHORT_HISTORY);

        // A snapshot that does not fit is skipped, and displaces none of the three.
        let other = disk.fill("other");
        let size = fs::metadata(&other).unwrap().len() - (300 << 20);
        fs::File::options().write(true).open(&other).unwrap().set_len(size).unwrap();
        snapshot().fails().prints("no space for a snapshot in /srv/etcd");
        assert_eq!(manifests(on), kept);
        fs::remove_file(other).unwrap();

        fill(on, 60..200);
        on.etcdctl("a", &["defrag", "--command-timeout=1m"]);
        on.etcdctl("a", &["put", "fruit", "apple"]);
        on.destroy();
    }
}
