//! What the hosts of an object contribute to a report. Nothing is changed on them, and no lock is taken.
#![expect(clippy::disallowed_methods, reason = "gives hosts a time limit")]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use host::messages::FactsRequest;
use host::{Host, HostError};
use serde_json::Value as Json;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::{Model, configured};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::{Instant, timeout};

use super::inventory::Known;
use crate::actions::{balancer, etcd, kubernetes};
use crate::engine::{Fleet, chain};
use crate::resources::provider::{Client, Unresolved};
use crate::resources::{control_plane_access, etcd_access, load_balancer_status};

/// For the status of an object, and for each of its hosts.
const LIMIT: Duration = Duration::from_mins(1);
/// Of each service; the agent sends 64 KiB at most.
const LINES: u32 = 1000;

/// What is reported of an object, by the names of files: its status, and a text for each host.
pub(super) async fn report(known: &Known, client: &Client) -> BTreeMap<String, String> {
    let (status, fleet) = match status(known, client).await {
        Ok(found) => found,
        Err(errors) => return BTreeMap::from([("status.txt".to_owned(), explained(&errors))]),
    };
    let (units, projects) = services(&known.resource, known.name());
    let asked = fleet.observe(async |_, host| {
        let reported = timeout(LIMIT, host_report(&host, &units, &projects)).await;
        reported.unwrap_or_else(|_| {
            let source = "it did not answer in time".into();
            Err(HostError::Unreachable { host: host.name().clone(), source })
        })
    });
    let hosts = asked.await.into_iter().map(|(key, answer)| {
        let text = answer.unwrap_or_else(|error| format!("{}\n", chain(&error)));
        (format!("host-{key}.txt"), without_secrets(&text))
    });
    hosts.chain([("status.txt".to_owned(), without_secrets(&status))]).collect()
}

/// Why something is missing, one line each.
pub(super) fn explained(errors: &Diagnostics) -> String {
    let lines = errors.iter().map(|it| format!("{}: {}\n", it.summary(), it.detail()));
    lines.collect::<Vec<_>>().concat()
}

/// As the data source for its type reports it.
async fn status(known: &Known, client: &Client) -> Result<(String, Fleet), Diagnostics> {
    let (at, by) = (Path::root("access"), Instant::now() + LIMIT);
    let wrong = |unresolved: Unresolved| Diagnostics::from(unresolved.into_error());
    match known.resource.as_str() {
        "ha_etcd_cluster" => {
            let (access, fleet) =
                etcd_access::open(&read(&known.access)?, &at, client).map_err(wrong)?;
            Ok((format!("{:#?}\n", etcd::status(&fleet, &access, by).await), fleet))
        }
        "ha_control_plane" => {
            let (access, fleet) =
                control_plane_access::open(&read(&known.access)?, &at, client).map_err(wrong)?;
            Ok((format!("{:#?}\n", kubernetes::status(&fleet, &access, by).await), fleet))
        }
        "ha_load_balancer" => {
            let (name, id, fleet) =
                load_balancer_status::open(&read(&known.access)?, client).map_err(wrong)?;
            Ok((format!("{:#?}\n", balancer::status(&fleet, &name, &id, LIMIT).await), fleet))
        }
        other => {
            let detail = format!("This version of the provider has no status of {other}.");
            Err(Diagnostic::error("Unknown type", detail).into())
        }
    }
}

fn read<M: Model>(access: &Json) -> Result<Value<M>, Diagnostics> {
    configured(access).map(Value::Known)
}

/// The units of an object, and the projects whose installed versions are asked for.
fn services(resource: &str, name: &str) -> (Vec<String>, Vec<String>) {
    let (programs, project): (&[&str], _) = match resource {
        "ha_etcd_cluster" => (&["etcd", "renew-certificates-etcd"], Some("etcd")),
        "ha_control_plane" => (
            &[
                "kube-apiserver",
                "kube-controller-manager",
                "kube-scheduler",
                "renew-certificates-kubernetes",
            ],
            Some("kubernetes"),
        ),
        _ => (&["haproxy", "nginx", "backend-checks", "keepalived", "address-change"], None),
    };
    let units = programs.iter().map(|it| format!("{it}-{name}.service"));
    (units.collect(), project.map(str::to_owned).into_iter().collect())
}

/// System, versions, units, and the logs of these.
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
        let log = host.logs(unit, LINES).await.unwrap_or_else(|error| chain(&error));
        // Writing to a string cannot fail.
        let _ = write!(text, "\n== {unit}\n{log}\n");
    }
    Ok(text)
}

/// Logs are written by binaries of others. A line that may hold a secret is left out, even if it only speaks of one.
pub(super) fn without_secrets(text: &str) -> String {
    const WORDS: [&str; 6] =
        ["password", "passphrase", "secret", "token", "private key", "authorization"];
    let is_suspect = |line: &str| {
        let line = line.to_lowercase();
        WORDS.iter().any(|it| line.contains(it))
    };
    let shown = |line| if is_suspect(line) { "(left out: it may hold a secret)" } else { line };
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
    use crate::resources::provider::tests::{USUAL, client};

    #[test]
    fn omits_lines_that_may_hold_secrets() {
        let text = "etcd runs\nAuthorization: Bearer x\n-----BEGIN PRIVATE KEY-----\nready\n";
        let left_out = "(left out: it may hold a secret)\n";
        let expected = format!("etcd runs\n{left_out}{left_out}ready\n");
        assert_eq!(without_secrets(text), expected);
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
