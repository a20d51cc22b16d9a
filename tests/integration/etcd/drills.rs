//! Tests of restore drills, and of how a failed drill is reported: by a command, by metrics and an alert, and in the plan.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::gateway::files;
use harness::local_etcd::Local;
use harness::processes::{Daemon, until};
use harness::versions::{ETCD, ETCD_MINORS};

use crate::etcd::backups::wait_for;
use crate::etcd::one_member::{OneMember, flip_bit};

const ALERTS: &str = include_str!("../../../examples/monitoring/alerts.yml");
const FIRING: &str = "ALERTS{alertname=\"EtcdRestoreDrillFailed\", alertstate=\"firing\"}";
const EVERY_MINUTE: &str = "restore_drill = { schedule = \"* * * * *\" }";

/// Prometheus with the example's alert rules, and the node-exporter that it scrapes.
struct Monitoring {
    url: String,
    _servers: [Daemon; 2],
}

impl Monitoring {
    /// Starts both servers on a loopback address. The exporter serves only the files in `directory`.
    fn start(on: &Local, directory: &Path) -> Self {
        let [exporter, prometheus] = [9100, 9090].map(|port| format!("{}:{port}", on.number(42)));
        let config = format!(
            "global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\nrule_files: [alerts.yml]\n\
             scrape_configs: [{{ job_name: node, static_configs: [{{ targets: [\"{exporter}\"] }}] }}]\n"
        );
        fs::write(on.path("prometheus.yml"), config).unwrap();
        fs::write(on.path("alerts.yml"), ALERTS).unwrap();
        let servers = [
            Daemon::start(
                Command::new("prometheus-node-exporter")
                    .args(["--collector.disable-defaults", "--collector.textfile"])
                    .arg(format!("--collector.textfile.directory={}", directory.display()))
                    .args([&format!("--web.listen-address={exporter}"), "--log.level=warn"]),
            ),
            Daemon::start(
                Command::new("prometheus")
                    .args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"])
                    .args([&format!("--web.listen-address={prometheus}"), "--log.level=warn"])
                    .current_dir(on.path("")),
            ),
        ];
        Self { url: format!("http://{prometheus}"), _servers: servers }
    }

    /// Waits until a query has a result.
    fn until(&self, query: &str) {
        wait_for(query, || {
            let arguments = ["query", "instant", &self.url, query];
            let output = Command::new("promtool").args(arguments).output().unwrap();
            String::from_utf8_lossy(&output.stdout).contains("=>").then_some(())
        });
    }
}

mod soak {
    use super::*;

    #[test]
    fn finds_damaged_snapshot_and_fires_alert() {
        let Some(cluster) = OneMember::new(ETCD) else { return };
        let on = &cluster.on;
        let (metrics, page) = (on.root("a").join("var/lib/metrics"), on.root("a").join("page.txt"));
        let backup = format!(
            "{EVERY_MINUTE}\n  metrics_directory = \"/var/lib/metrics\"\n  \
             on_failure = {{ command = [\"/bin/sh\", \"-c\", \"echo \\\"$1\\\" >> $0\", \"{}\", \"{{message}}\"] }}",
            page.display()
        );
        cluster.spec("", Some(&backup));
        cluster.apply();
        let monitoring = Monitoring::start(on, &metrics);
        let (manifest, data) = cluster.stored().pop().unwrap();
        monitoring.until(&format!("ha_etcd_backup_last_size_bytes == {}", manifest.size));
        monitoring.until("time() - ha_etcd_backup_drill_last_success_timestamp_seconds < 300");
        monitoring.until("node_textfile_scrape_error == 0");
        // Every backup metric that an alert uses exists.
        let expressions = ALERTS.lines().filter_map(|it| it.trim().strip_prefix("expr: "));
        let words = expressions.flat_map(|it| it.split([' ', '(', ')', '{', '[']));
        for metric in words.filter(|it| it.starts_with("ha_etcd_backup_")) {
            monitoring.until(metric);
        }
        monitoring.until(&format!("absent({FIRING})"));
        cluster.plan_is_empty();
        assert!(!page.exists());

        // The size of the object stays the same, so only reading it shows the damage.
        flip_bit(&data);
        monitoring.until(FIRING);
        let reason = cluster.activity().drill_failure.unwrap().reason;
        assert!(reason.contains(&manifest.name), "{reason}");
        until("`on_failure` has received the reason", || {
            fs::read_to_string(&page).ok().filter(|it| it.contains(&reason))
        });
        let plan = cluster.run(&["plan", "-detailed-exitcode"], None);
        assert_eq!(plan.code, Some(2), "{}", plan.text);
        plan.prints("a: the restore drill failed at").prints(&manifest.name);

        cluster.apply();
        cluster.plan_is_empty();
        assert_ne!(cluster.activity().drill.unwrap().snapshot, manifest.name);
        monitoring.until("ha_etcd_backup_drill_failed == 0");
        monitoring.until(&format!("absent({FIRING})"));

        drop(monitoring);
        cluster.destroy();
        assert!(files(&metrics).is_empty(), "{:?}", files(&metrics));
        until("the last process exits", || on.processes("a", "").is_empty().then_some(()));
    }

    #[test]
    fn passes_drills_with_other_minors() {
        for version in ETCD_MINORS.into_iter().filter(|it| *it != ETCD) {
            let Some(cluster) = OneMember::new(version) else { return };
            cluster.spec("", None);
            cluster.apply();
            // The hashes have to match for a history that is partly compacted and has a deletion.
            let history: [&[&str]; 5] = [
                &["put", "fruit", "apple"],
                &["put", "fruit", "pear"],
                &["compact", "--physical", "3"],
                &["put", "later", "plum"],
                &["del", "fruit"],
            ];
            for arguments in history {
                cluster.on.etcdctl("a", arguments);
            }
            cluster.spec("", Some("restore_drill = { schedule = \"@yearly\" }"));
            cluster.apply().prints("take a snapshot and run a restore drill on a");
            let activity = cluster.activity();
            assert!(
                activity.drill.is_some() && activity.drill_failure.is_none(),
                "{version}: {activity:?}"
            );
            assert!(cluster.stored()[0].0.key_value_hash.is_some(), "{version}");
            cluster.plan_is_empty();
            cluster.destroy();
        }
    }
}
