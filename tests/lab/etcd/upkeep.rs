//! A test of scheduled defragmentation and restore drills in the sandbox of systemd, combined with a restore and a power loss.

use std::fs;
use std::time::Duration;

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED};
use harness::processes::{until, until_within};
use harness::versions::ETCD;

/// The time for two slots of a schedule of one minute.
const LIMIT: Duration = Duration::from_secs(150);
const DEFRAGMENTATION: &str =
    "defragmentation = { schedule = \"* * * * *\", min_free_percent = 0 }";
const BACKUP: &str = r#"resource "ha_etcd_backup" "this" {
  name              = "x"
  cluster           = ha_etcd_cluster.this.access
  schedule          = "0 0 1 1 *"
  retention         = { last = 9 }
  directory         = "/srv/etcd"
  restore_drill     = { schedule = "* * * * *" }
  metrics_directory = "/var/lib/metrics"
  on_failure        = { command = ["/bin/sh", "-c", "echo \"$1\" >>/root/pages", "page", "{message}"] }
}"#;

fn count_lines(on: &Cluster, host: usize, unit: &str, text: &str) -> usize {
    on.lab.ssh(host, &format!("journalctl -q -u {unit}")).matches(text).count()
}

/// Waits until each member has been defragmented once more.
fn until_defragmented(on: &Cluster) {
    let count = |host| count_lines(on, host, "defragment-etcd-prod", "defragmented from");
    let before = [0, 1, 2].map(count);
    until_within(LIMIT, "each member is defragmented", || {
        (0..3).all(|host| before[host] < count(host)).then_some(())
    });
}

mod soak {
    use super::*;

    #[test]
    fn defragments_and_drills_across_restore_and_power_loss() {
        let Some(on) = Cluster::new(Engine::Terraform, 3) else { return };
        on.spec(ETCD, &ABC, &format!("{UNPROTECTED}\n{DEFRAGMENTATION}"));
        on.at.apply();
        on.etcdctl(0, &["put", "fruit", "apple"]);
        fs::write(on.at.path("backup.tf"), BACKUP).unwrap();
        on.at.apply().prints("take a snapshot and run a restore drill on a");
        until_defragmented(&on);
        until_within(LIMIT, "a scheduled drill passes", || {
            (0 < count_lines(&on, 0, "etcd-backup-prod_x", "passed in")).then_some(())
        });

        on.lab.ssh(0, "for file in /srv/etcd/*.zst; do printf damage | dd of=$file bs=1 seek=99 conv=notrunc; done");
        until_within(LIMIT, "`on_failure` runs", || {
            let pages = fs::read_to_string(on.lab.hosts[0].root().join("root/pages"));
            pages.ok().filter(|it| it.contains("restore drill failed on a"))
        });
        let metrics = on.lab.ssh(0, "cat /var/lib/metrics/*.prom");
        assert!(metrics.contains("drill_failed{cluster=\"prod\",backup=\"x\"} 1"), "{metrics}");
        on.at.apply().prints("run a restore drill on a: its last drill failed");

        on.etcdctl(0, &["put", "fruit", "pear"]);
        let restore =
            "restore = { generation = 1, directory = \"/srv/etcd\", discard_current_data = true }";
        on.spec(ETCD, &ABC, &format!("{UNPROTECTED}\n{DEFRAGMENTATION}\n{restore}"));
        on.at.apply().prints("`latest` stands for the snapshot");
        assert_eq!(on.etcdctl(2, &["get", "fruit"]), "fruit\napple");
        on.lab.cut_power(1);
        on.lab.start(1);
        until("the member serves again", || on.try_etcdctl(1, &["get", "fruit"]).ok());
        until_defragmented(&on);
        on.at.run(&["plan", "-detailed-exitcode"]).plans_nothing();

        on.at.run(&["destroy", "-auto-approve"]).succeeds();
        for host in 0..3 {
            let units = "systemctl list-units --all --plain --no-legend '*etcd*'";
            assert_eq!(on.lab.ssh(host, &format!("{units}; find /var/lib -name '*.prom'")), "");
        }
    }
}
