//! The support report of one resource. Collecting it changes nothing on the hosts and takes no lock.
#![expect(clippy::disallowed_methods, reason = "gives hosts a time limit")]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::log::may_hold_secret;
use tokio::time::{Instant, timeout};

use crate::actions::health::Layer;
use crate::actions::{control_plane, etcd, load_balancer};
use crate::engine::{Fleet, chain};
use crate::provider::Client;
use crate::shared::inventory::{Known, explained};

/// Timeout for the status of a resource, and for the report of each host.
const TIMEOUT: Duration = Duration::from_mins(1);
/// Number of log lines requested for each service. The agent sends at most 64 KiB.
const LOG_LINES: u32 = 1000;

/// Returns the report of a resource by file name: one status file, and one file for each host.
pub(super) async fn report(known: &Known, client: &Client) -> BTreeMap<String, String> {
    let (layer, fleet) = match known.open(client) {
        Ok(found) => found,
        Err(errors) => return BTreeMap::from([("status.txt".to_owned(), explained(&errors))]),
    };
    let status = status(known, &layer, &fleet).await;
    let project = match layer {
        Layer::Etcd(_) => Some("etcd"),
        Layer::ControlPlane(_) | Layer::NodePool(_) => Some("kubernetes"),
        Layer::LoadBalancer(_) | Layer::Backup(_) => None,
    };
    let (units, projects) = (layer.units(), Vec::from_iter(project.map(str::to_owned)));
    let asked = fleet.observe(async |_, host| {
        let reported = timeout(TIMEOUT, host_report(&host, &units, &projects)).await;
        reported.unwrap_or_else(|_| {
            let source = "the request timed out".into();
            Err(HostError::Unreachable { host: host.name().clone(), source })
        })
    });
    let hosts = asked.await.into_iter().map(|(key, answer)| {
        let text = answer.unwrap_or_else(|error| format!("{}\n", chain(&error)));
        (format!("host-{key}.txt"), text)
    });
    // A load balancer logs the output of `on_change`, and any part of a URL there may be a credential.
    let hides_urls = matches!(layer, Layer::LoadBalancer(_));
    let hidden = |line: &str| may_hold_secret(line) || hides_urls && line.contains("://");
    let files = hosts.chain([("status.txt".to_owned(), status)]);
    files.map(|(name, text)| (name, without_lines(&text, hidden))).collect()
}

/// Returns the problems of the resource, followed by the output of the status data source for its type.
async fn status(known: &Known, layer: &Layer, fleet: &Fleet) -> String {
    let by = Instant::now() + TIMEOUT;
    let details = async {
        match layer {
            Layer::Etcd(access) => format!("{:#?}", etcd::status(fleet, access, by).await),
            Layer::ControlPlane(access) => {
                format!("{:#?}", control_plane::status(fleet, access, by).await)
            }
            Layer::LoadBalancer(name) => {
                let id = known.access["id"].as_str().unwrap_or_default();
                format!("{:#?}", load_balancer::status(fleet, name, id, TIMEOUT).await)
            }
            Layer::Backup(_) | Layer::NodePool(_) => String::new(),
        }
    };
    let (health, details) = tokio::join!(layer.check(fleet, by), details);
    format!("problems: {:#?}\n{details}\n", health.sentences())
}

/// Returns a host's system facts, installed versions, unit states and unit logs.
async fn host_report(
    host: &Host,
    units: &[String],
    projects: &[String],
) -> Result<String, HostError> {
    let request = FactsRequest {
        disks: vec!["/var/lib".into()],
        units: units.to_vec(),
        projects: projects.to_vec(),
        ..FactsRequest::default()
    };
    let facts = host.facts(request).await?;
    let mut text = format!("{:#?}\n", *facts);
    for unit in units {
        let log = host.logs(unit, LOG_LINES).await.unwrap_or_else(|error| chain(&error));
        // Writing to a string cannot fail.
        let _ = write!(text, "\n== {unit}\n{log}\n");
    }
    Ok(text)
}

/// Redacts every line that may hold a secret, even if it only mentions one, because third-party programs write these logs.
pub(super) fn without_secrets(text: &str) -> String {
    without_lines(text, may_hold_secret)
}

fn without_lines(text: &str, is_hidden: impl Fn(&str) -> bool) -> String {
    let shown = |line| if is_hidden(line) { "(left out: it may hold a secret)" } else { line };
    text.lines().flat_map(|line| [shown(line), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Arc;

    use host::Hosts;
    use serde_json::json;
    use testkit::hosts::{FakeHost, connectors};

    use super::*;
    use crate::provider::tests::{USUAL, client};

    #[test]
    fn omits_lines_that_may_hold_secrets() {
        let text = "etcd runs\nAuthorization: Bearer x\n-----BEGIN PRIVATE KEY-----\nready\n";
        let left_out = "(left out: it may hold a secret)\n";
        let expected = format!("etcd runs\n{left_out}{left_out}ready\n");
        assert_eq!(without_secrets(text), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn omits_urls_that_on_change_has_printed() {
        let known = Known {
            resource: "ha_load_balancer".to_owned(),
            provider: json!({}),
            access: json!({
                "id": "1", "name": "api",
                "hosts": {"a": {"host": {"address": "10.0.0.1"}, "address": "10.0.0.1"}},
            }),
        };
        let (host, unit) = (
            FakeHost::new("machine-a"),
            format!("{}.service", planner::load_balancer::change_unit(&"api".parse().unwrap())),
        );
        host.edit(&FakeHost::unit_path(&unit), b"");
        host.start(&unit);
        let output = "moving the address\nPUT https://ops:hunter1@example.test/ip\n\
            GET https://example.test/update?key=hunter2\nPOST https://example.test/hooks/hunter3";
        host.restart_in_loop(&unit, output);
        let fakes = HashMap::from([("10.0.0.1".to_owned(), host)]);
        let mut client = client(json!({"ssh": {"agent": true}}), USUAL);
        client.hosts =
            Arc::new(Hosts::new("anna@desk".to_owned(), None).with_connectors(connectors(fakes)));
        let files = report(&known, &client).await;
        assert!(files["host-a.txt"].contains("moving the address"), "{files:?}");
        let lines = files.values().flat_map(|it| it.lines());
        assert_eq!(lines.filter(|it| it.contains("hunter")).collect::<Vec<_>>(), [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn reports_each_host() {
        let host = |address: &str| json!({"host": {"address": address}, "address": address});
        let known = Known {
            resource: "ha_load_balancer".to_owned(),
            provider: json!({}),
            access: json!({
                "id": "1", "name": "api",
                "hosts": {"a": host("10.0.0.1"), "b": host("10.0.0.2")},
            }),
        };
        let (a, b) = (FakeHost::new("machine-a"), FakeHost::new("machine-b"));
        b.set_unreachable(true);
        let fakes = HashMap::from([("10.0.0.1".to_owned(), a), ("10.0.0.2".to_owned(), b)]);
        let mut client = client(json!({"ssh": {"agent": true}}), USUAL);
        client.hosts =
            Arc::new(Hosts::new("anna@desk".to_owned(), None).with_connectors(connectors(fakes)));
        let files = report(&known, &client).await;
        assert!(files.keys().eq(["host-a.txt", "host-b.txt", "status.txt"]), "{files:?}");
        let a = &files["host-a.txt"];
        assert!(a.contains("machine-a") && a.contains("== haproxy-api.service"), "{a}");
        assert!(!files["host-b.txt"].contains("machine-b"), "{files:?}");
        assert!(files["status.txt"].contains("is_reachable: false"), "{files:?}");
    }
}
