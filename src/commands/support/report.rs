//! The support report of one resource. Collecting it changes nothing on the hosts and takes no lock.
#![expect(clippy::disallowed_methods, reason = "gives hosts a time limit")]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use host::messages::{FactsReply, FactsRequest};
use host::{Host, HostError};
use planner::artifacts::Project;
use planner::log::may_hold_secret;
use planner::node_pool::software::KNOWN_PACKAGES;
use tokio::time::{Instant, timeout};

use crate::drivers::layer::{Layer, Reading};
use crate::engine::{Failures, Fleet, chain};
use crate::provider::Client;
use crate::provider::inventory::{Known, explained};

/// Timeout for the status of a resource, and for the report of each host.
const TIMEOUT: Duration = Duration::from_mins(1);
/// Number of log lines requested for each service. The agent sends at most 64 KiB.
const LOG_LINES: u32 = 1000;
/// The directory of a node's pod network configuration. The report lists only its file names, because the files may hold credentials.
const CNI_CONFIGS: &str = "/etc/cni/net.d";

/// Returns the report of a resource by file name: one status file, and one file for each host. Hosts that cannot be used are
/// reported to `failures`.
pub(super) async fn report(
    known: &Known,
    client: &Client,
    failures: Failures,
) -> BTreeMap<String, String> {
    let (layer, fleet) = match known.open(client) {
        Ok((layer, fleet)) => (layer, fleet.reporting_to(failures)),
        Err(errors) => return BTreeMap::from([("status.txt".to_owned(), explained(&errors))]),
    };
    let status = status(&layer, &fleet).await;
    let request = facts_request(&layer);
    let asked = fleet.observe(async |_, host| {
        let reported = timeout(TIMEOUT, host_report(&host, &request)).await;
        reported.unwrap_or_else(|_| {
            let source = "the request timed out".into();
            Err(HostError::Unreachable { host: host.name().clone(), source })
        })
    });
    let hosts = asked.await.into_iter().map(|(key, answer)| {
        let text = answer.unwrap_or_else(|error| format!("{}\n", chain(&error)));
        (format!("host-{key}.txt"), text)
    });
    let hidden = |line: &str| may_hold_secret(line) || has_sensitive_url(&layer, line);
    let files = hosts.chain([("status.txt".to_owned(), status)]);
    files.map(|(name, text)| (name, without_lines(&text, hidden))).collect()
}

/// Returns true if a line from the hosts of this layer has a URL that may be a credential.
fn has_sensitive_url(layer: &Layer, line: &str) -> bool {
    let Some((_, rest)) = line.split_once("://") else { return false };
    match layer {
        // A load balancer logs the output of `on_change`, and any part of a URL there may be a credential.
        Layer::LoadBalancer(_) => true,
        // Registries redirect to signed URLs, which the errors of image pulls repeat.
        Layer::NodePool(_) => rest.contains('?'),
        Layer::Etcd(_) | Layer::ControlPlane(_) | Layer::Backup(_) => false,
    }
}

/// Returns the request for the units and the installed software of a layer.
fn facts_request(layer: &Layer) -> FactsRequest {
    let mut request = FactsRequest {
        disks: vec!["/var/lib".into()],
        units: layer.units(),
        ..FactsRequest::default()
    };
    let projects = match layer {
        Layer::Etcd(_) => vec![Project::Etcd],
        Layer::ControlPlane(_) => vec![Project::Kubernetes],
        Layer::NodePool(_) => {
            request.packages = KNOWN_PACKAGES.map(str::to_owned).into();
            request.directories = vec![CNI_CONFIGS.into()];
            vec![Project::Kubernetes, Project::Containerd, Project::Runc, Project::CniPlugins]
        }
        Layer::LoadBalancer(_) | Layer::Backup(_) => Vec::new(),
    };
    request.projects = projects.into_iter().map(|it| it.name().to_owned()).collect();
    request
}

/// Returns the problems of the resource, followed by the output of the status data source for its type.
async fn status(layer: &Layer, fleet: &Fleet) -> String {
    let Reading { health, etcd, control_plane, load_balancer } =
        layer.read(fleet, Instant::now() + TIMEOUT).await;
    let details = etcd
        .map(|it| format!("{it:#?}"))
        .or(control_plane.map(|it| format!("{it:#?}")))
        .or(load_balancer.map(|it| format!("{it:#?}")));
    format!("problems: {:#?}\n{}\n", health.sentences(), details.unwrap_or_default())
}

/// Returns a host's system facts, installed versions, unit states and unit logs.
async fn host_report(host: &Host, request: &FactsRequest) -> Result<String, HostError> {
    let mut facts = FactsReply::clone(&*host.facts(request.clone()).await?);
    // A digest would let anybody test guesses of a secret variable.
    facts.units.iter_mut().for_each(|unit| unit.environment.clear());
    let mut text = format!("{facts:#?}\n");
    for unit in &request.units {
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
            })
            .try_into()
            .unwrap(),
            ..Known::default()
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
        let files = report(&known, &client, Failures::default()).await;
        assert!(files["host-a.txt"].contains("moving the address"), "{files:?}");
        let lines = files.values().flat_map(|it| it.lines());
        assert_eq!(lines.filter(|it| it.contains("hunter")).collect::<Vec<_>>(), [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn reports_runtime_of_worker_without_signed_urls() {
        let known = Known {
            resource: "ha_node_pool".to_owned(),
            provider: json!({}),
            access: json!({
                "name": "web", "cluster": "prod", "hosts": {"w1": {"host": {"address": "10.0.0.1"}}},
            }).try_into().unwrap(),
            ..Known::default()
        };
        let (host, unit) = (FakeHost::new("machine-w1"), "containerd.service");
        host.set_distribution("debian");
        host.edit("/etc/cni/net.d/10-flannel.conflist", b"hunter1");
        host.edit(&FakeHost::unit_path(unit), b"");
        host.start(unit);
        let output = "pulling https://registry.example.test/v2/app\n\
            GET https://blobs.example.test/layer?sig=hunter2: 403";
        host.restart_in_loop(unit, output);
        let fakes = HashMap::from([("10.0.0.1".to_owned(), host)]);
        let mut client = client(json!({"ssh": {"agent": true}}), USUAL);
        client.hosts =
            Arc::new(Hosts::new("anna@desk".to_owned(), None).with_connectors(connectors(fakes)));
        let files = report(&known, &client, Failures::default()).await;
        let text = &files["host-w1.txt"];
        for expected in [
            "== kubelet.service",
            "pulling https://registry.example.test/v2/app",
            "name: \"cni-plugins\"",
            "name: \"containerd.io\"",
            "10-flannel.conflist",
        ] {
            assert!(text.contains(expected), "{expected} is missing from {text}");
        }
        assert!(!text.contains("hunter"), "{text}");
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
            })
            .try_into()
            .unwrap(),
            ..Known::default()
        };
        let (a, b) = (FakeHost::new("machine-a"), FakeHost::new("machine-b"));
        b.set_unreachable(true);
        let fakes = HashMap::from([("10.0.0.1".to_owned(), a), ("10.0.0.2".to_owned(), b)]);
        let mut client = client(json!({"ssh": {"agent": true}}), USUAL);
        client.hosts =
            Arc::new(Hosts::new("anna@desk".to_owned(), None).with_connectors(connectors(fakes)));
        let files = report(&known, &client, Failures::default()).await;
        assert!(files.keys().eq(["host-a.txt", "host-b.txt", "status.txt"]), "{files:?}");
        let a = &files["host-a.txt"];
        assert!(a.contains("machine-a") && a.contains("== haproxy-api.service"), "{a}");
        assert!(!files["host-b.txt"].contains("machine-b"), "{files:?}");
        assert!(files["status.txt"].contains("is_reachable: false"), "{files:?}");
    }
}
