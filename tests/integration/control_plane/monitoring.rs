//! Tests of `examples/monitoring` with a real Prometheus.

use std::fs;
use std::process::Command;
use std::time::Duration;

use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::{Daemon, until_within};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/monitoring");
const ALERTS: &str = include_str!("../../../examples/monitoring/alerts.yml");

/// The timeout of each wait. It includes the leader election of the controller manager.
const LIMIT: Duration = Duration::from_mins(1);

pub(super) const HAPROXY_TOKEN: &str = "for-prometheus";

#[test]
fn links_each_alert_to_entry_of_outage_guide() {
    let guide = include_str!("../../../docs/guides/outage.md").to_lowercase().replace(',', "");
    for rule in ALERTS.split("- alert: ").skip(1) {
        let (_, anchor) = rule
            .split_once("/docs/guides/outage.md#")
            .unwrap_or_else(|| panic!("no link in {rule}"));
        let heading = anchor.lines().next().unwrap().replace('-', " ");
        assert!(guide.contains(&format!("\n## {heading}\n")), "the guide has no entry for {rule}");
    }
}

mod ci {
    use super::*;

    #[test]
    fn fires_each_alert() {
        let file = format!("{EXAMPLE}/alerts.test.yml");
        let output = Command::new("promtool").args(["test", "rules", &file]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let expected = fs::read_to_string(file).unwrap().matches("alertname=").count();
        assert_eq!(ALERTS.matches("- alert:").count(), expected, "an alert has no test");
    }
}

/// Asserts that HAProxy serves metrics only to a client that has both an allowed address and the token.
pub(super) fn refuses_other_clients(on: &ControlPlaneEnv) {
    let (allowed, other) = (on.address("a"), on.number(43).to_string());
    for (from, token, status) in [
        (&allowed, HAPROXY_TOKEN, "200"),
        (&allowed, "other", "403"),
        (&allowed, "", "403"),
        (&other, HAPROXY_TOKEN, "403"),
    ] {
        let output = Command::new("curl")
            .args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "--interface", from])
            .args(["-H", &format!("Authorization: Bearer {token}")])
            .arg(format!("http://{allowed}:8405/metrics"))
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), status, "{from} with {token:?}");
    }
}

/// Asserts that Prometheus scrapes every component on the node `a`, and finds every metric that an alert uses.
pub(super) fn scrapes_every_component(on: &ControlPlaneEnv) {
    on.kubectl("a", &["apply", "-f", &format!("{EXAMPLE}/rbac.yml")]);
    for file in ["token", "ca.crt"] {
        let template = format!("go-template={{{{index .data {file:?} | base64decode}}}}");
        let get = ["-n", "kube-system", "get", "secret", "prometheus", "-o", &template];
        let found =
            until_within(LIMIT, file, || Some(on.ask("a", &get)).filter(|it| it.status.success()));
        fs::write(on.path(file), found.stdout).unwrap();
    }
    fs::write(on.path("haproxy-token"), format!("{HAPROXY_TOKEN}\n")).unwrap();
    let mut config = fs::read_to_string(format!("{EXAMPLE}/prometheus.yml")).unwrap();
    // This cluster has no virtual IP. The address of the loopback interface stands for it.
    config = config.replace("regex: \"10.0.0.100\"", "regex: \"127.0.0.1\"");
    for address in ["10.0.0.11", "10.0.0.12", "10.0.0.13", "10.0.0.100"] {
        config = config.replace(address, &on.address("a"));
    }
    assert!(!config.contains("\"10."), "a target is outside this test: {config}");
    let blackbox = format!("{}:9115", on.number(42));
    let config = config.replace("127.0.0.1:9115", &blackbox);
    fs::write(on.path("prometheus.yml"), config.replace("15s", "3s").replace("2m", "3s")).unwrap();
    let etcd_ca = &on.attributes()["etcd"]["ca_certificate"];
    fs::write(on.path("etcd-ca.crt"), etcd_ca.as_str().unwrap()).unwrap();
    let _blackbox = Daemon::start(
        Command::new("prometheus-blackbox-exporter")
            .arg(format!("--config.file={EXAMPLE}/blackbox.yml"))
            .args([&format!("--web.listen-address={blackbox}"), "--log.level=warn"])
            .current_dir(on.path("")),
    );
    let _exporter = Daemon::start(
        Command::new("prometheus-node-exporter")
            .args([
                "--collector.disable-defaults",
                "--collector.netdev",
                "--collector.netdev.address-info",
            ])
            .args([&format!("--web.listen-address={}:9100", on.address("a")), "--log.level=warn"]),
    );
    fs::write(on.path("alerts.yml"), ALERTS).unwrap();
    let address = format!("{}:9090", on.number(42));
    let _prometheus = Daemon::start(
        Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=warn"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(on.path("")),
    );

    let expressions = ALERTS.lines().filter_map(|it| it.trim().strip_prefix("expr: "));
    let words = expressions.flat_map(|it| it.split([' ', '(', ')', '{', '[']));
    let metrics =
        words.filter(|it| it.contains('_') && !["histogram_quantile", "group_left"].contains(it));
    // This cluster has no backup. `tests/integration/etcd/drills.rs` scrapes the metrics of one.
    let metrics = metrics.filter(|it| !it.starts_with("ha_etcd_backup_"));
    for query in
        ["sum(up) == 9", "sum(probe_success) == 3", "count(node_network_address_info) == 1"]
            .into_iter()
            .chain(metrics)
    {
        until_within(LIMIT, query, || {
            let arguments = ["query", "instant", &format!("http://{address}"), query];
            let output = Command::new("promtool").args(arguments).output().unwrap();
            String::from_utf8_lossy(&output.stdout).contains("=>").then_some(())
        });
    }
}
