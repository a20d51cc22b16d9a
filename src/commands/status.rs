//! `terraform-provider-ha status`: the health of the clusters that this user has applied or planned on this machine.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::iter::once;
use std::process::ExitCode;

use futures_util::future::join_all;
use planner::health::Health;
use serde::Serialize;

use crate::provider::from_saved_settings;
use crate::shared::health::soon;
use crate::shared::inventory::{self, Known, explained};

const USAGE: &str = "usage: terraform-provider-ha status [--json] [NAME…]
NAME selects the resources with that name, and their backups and node pools.
The exit code is 0 if every layer is healthy, 1 if one is degraded, and 2 if nothing was checked.";

/// Resource types of the layers, from the bottom up, with their headings.
const LAYERS: [(&str, &str); 5] = [
    ("ha_etcd_cluster", "etcd cluster"),
    ("ha_control_plane", "control plane"),
    ("ha_load_balancer", "load balancer"),
    ("ha_etcd_backup", "backup"),
    ("ha_node_pool", "node pool"),
];

/// The output of `--json`.
#[derive(Serialize)]
struct Status {
    healthy: bool,
    layers: Vec<LayerStatus>,
}

#[derive(Serialize)]
struct LayerStatus {
    #[serde(rename = "type")]
    resource: String,
    name: String,
    healthy: bool,
    tolerated_failures: usize,
    problems: Vec<String>,
    /// Findings about services that work. They do not affect `healthy`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    advice: Vec<String>,
    hosts: BTreeMap<String, HostStatus>,
}

#[derive(Serialize)]
struct HostStatus {
    address: String,
    state: HostState,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum HostState {
    Ok,
    /// The host's services work, but one has a problem that will lead to an outage.
    Warning,
    Failed,
    /// The host could not be checked.
    Unknown,
}

/// Checks the layers, prints the result, and returns the exit code.
pub fn run() -> ExitCode {
    let arguments: Vec<_> =
        std::env::args_os().skip(2).map(|it| it.to_string_lossy().into_owned()).collect();
    let printed = check(&arguments).and_then(|(text, is_healthy)| {
        io::stdout().write_all(text.as_bytes()).map(|()| is_healthy)
    });
    match printed {
        Ok(is_healthy) => ExitCode::from(u8::from(!is_healthy)),
        Err(error) => {
            // If standard error is closed, the exit code still reports the failure.
            let _ = writeln!(io::stderr(), "{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns the output, and true if every layer is healthy.
fn check(arguments: &[String]) -> io::Result<(String, bool)> {
    let (options, names): (Vec<_>, Vec<_>) = arguments.iter().partition(|it| it.starts_with('-'));
    if options.iter().any(|it| !matches!(it.as_str(), "--json" | "-json")) {
        return Err(io::Error::other(USAGE));
    }
    let mut known = select(inventory::known()?, &names)?;
    known.sort_by_key(|it| LAYERS.iter().position(|(resource, _)| *resource == it.resource));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let layers = runtime.block_on(join_all(known.iter().map(check_layer)));
    // A hung agent must not keep the process from exiting.
    runtime.shutdown_background();
    let status = Status { healthy: layers.iter().all(|it| it.healthy), layers };
    let text =
        if options.is_empty() { table(&status) } else { serde_json::to_string_pretty(&status)? };
    Ok((text + "\n", status.healthy))
}

/// Keeps the resources that have one of these names, or belong to a cluster with one of them. Keeps all if `names` is empty.
fn select(mut known: Vec<Known>, names: &[&String]) -> io::Result<Vec<Known>> {
    let is_named = |it: &Known, name: &str| it.name() == name || it.cluster() == Some(name);
    if let Some(name) = names.iter().find(|name| !known.iter().any(|it| is_named(it, name))) {
        return Err(io::Error::other(format!(
            "No resource with the name {name:?} was applied or refreshed by this user on this machine."
        )));
    }
    known.retain(|it| names.is_empty() || names.iter().any(|name| is_named(it, name)));
    Ok(known)
}

async fn check_layer(known: &Known) -> LayerStatus {
    let opened = from_saved_settings(&known.provider).and_then(|client| known.open(&client));
    match opened {
        Ok((layer, fleet)) => summarise(known, &layer.check(&fleet, soon()).await),
        Err(errors) => {
            let problems = vec![explained(&errors).trim_end().to_owned()];
            LayerStatus { healthy: false, problems, ..summarise(known, &Health::default()) }
        }
    }
}

fn summarise(known: &Known, health: &Health) -> LayerStatus {
    let state = |host: &String| {
        let faults = || health.problems.iter().filter(|it| it.host == *host).map(|it| &it.fault);
        match health.hosts.get(host) {
            None | Some(Err(_)) => HostState::Unknown,
            _ if faults().any(planner::health::Fault::is_outage) => HostState::Failed,
            _ if faults().next().is_some() => HostState::Warning,
            _ => HostState::Ok,
        }
    };
    let hosts = known.access["hosts"].as_object().into_iter().flatten().map(|(key, it)| {
        let address = it["host"]["address"].as_str().unwrap_or_default().to_owned();
        (key.clone(), HostStatus { address, state: state(key) })
    });
    let problems = health.sentences();
    LayerStatus {
        resource: known.resource.clone(),
        name: known.name().to_owned(),
        healthy: problems.is_empty(),
        tolerated_failures: health.tolerated_failures,
        problems,
        advice: health.advice.iter().map(ToString::to_string).collect(),
        hosts: hosts.collect(),
    }
}

impl LayerStatus {
    fn title(&self) -> String {
        let heading = LAYERS.iter().find(|(resource, _)| *resource == self.resource);
        format!("{} {}", heading.map_or(self.resource.as_str(), |it| it.1), self.name)
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let verdict = if self.healthy { "healthy" } else { "DEGRADED" };
        let tolerance = match self.tolerated_failures {
            0 => "no failed host".to_owned(),
            1 => "1 failed host".to_owned(),
            more => format!("{more} failed hosts"),
        };
        let advice = self.advice.iter().map(|it| format!("  advice: {it}"));
        let problems = self.problems.iter().map(|it| format!("  {it}")).chain(advice);
        once(format!("{}: {verdict}, tolerates {tolerance}", self.title())).chain(problems)
    }
}

/// Renders one row for each host, and below them one line for each layer, with its problems.
fn table(status: &Status) -> String {
    let mut hosts: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (column, layer) in status.layers.iter().enumerate() {
        for (name, host) in &layer.hosts {
            let cells = hosts
                .entry((name, &host.address))
                .or_insert_with(|| vec!["-"; status.layers.len()]);
            cells[column] = match host.state {
                HostState::Ok => "ok",
                HostState::Warning => "warning",
                HostState::Failed => "FAILED",
                HostState::Unknown => "UNKNOWN",
            };
        }
    }
    let titles: Vec<_> = status.layers.iter().map(LayerStatus::title).collect();
    let head = ["host", "address"].into_iter().chain(titles.iter().map(String::as_str)).collect();
    let rows = hosts
        .into_iter()
        .map(|((name, address), cells)| [vec![name.as_str(), address], cells].concat());
    let rows: Vec<Vec<&str>> = once(head).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or_default();
    let line = |row: &Vec<&str>| {
        let cells = row.iter().enumerate().map(|(at, cell)| format!("{cell:0$}", width(at)));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    let layers = status.layers.iter().flat_map(LayerStatus::lines);
    rows.iter().map(line).chain([String::new()]).chain(layers).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use planner::health::{Fault, Problem};
    use serde_json::json;

    use super::*;

    fn known(resource: &str, name: &str, hosts: &[&str]) -> Known {
        let host =
            |key: &&str| ((*key).to_owned(), json!({"host": {"address": format!("{key}.test")}}));
        let hosts: serde_json::Map<_, _> = hosts.iter().map(host).collect();
        let access = json!({"name": name, "cluster": "prod", "hosts": hosts});
        Known { resource: resource.to_owned(), provider: json!({}), access }
    }

    #[test]
    fn prints_hosts_and_layers() {
        let checked = |hosts: &[&str]| hosts.iter().map(|it| ((*it).to_owned(), Ok(()))).collect();
        let mut etcd = Health { hosts: checked(&["a", "b"]), ..Health::default() };
        etcd.hosts.insert("c".to_owned(), Err("timed out".into()));
        etcd.problems.push(Problem::new("b", "etcd-prod.service", Fault::Disabled));
        let pool =
            Health { hosts: checked(&["a", "w1"]), tolerated_failures: 1, ..Health::default() };
        let layers = vec![
            summarise(&known("ha_etcd_cluster", "prod", &["a", "b", "c"]), &etcd),
            summarise(&known("ha_node_pool", "web", &["a", "w1"]), &pool),
        ];
        let status = Status { healthy: false, layers };
        let expected = "\
host  address  etcd cluster prod  node pool web
a     a.test   ok                 ok
b     b.test   warning            -
c     c.test   UNKNOWN            -
w1    w1.test  -                  ok

etcd cluster prod: DEGRADED, tolerates no failed host
  c cannot be checked: timed out
  b: etcd-prod.service is disabled and will not start at the next boot
node pool web: healthy, tolerates 1 failed host";
        assert_eq!(table(&status), expected);
        let expected = json!({
            "type": "ha_node_pool", "name": "web", "healthy": true, "tolerated_failures": 1, "problems": [],
            "hosts": {"a": {"address": "a.test", "state": "ok"}, "w1": {"address": "w1.test", "state": "ok"}},
        });
        assert_eq!(json!(status)["layers"][1], expected);
    }

    #[test]
    fn selects_by_name_or_cluster() {
        let all = || vec![known("ha_node_pool", "web", &[]), known("ha_node_pool", "db", &[])];
        let count = |name: &str| select(all(), &[&name.to_owned()]).ok().map(|it| it.len());
        assert_eq!([count("web"), count("prod"), count("test")], [Some(1), Some(2), None]);
        assert_eq!(check(&["--yaml".to_owned()]).unwrap_err().to_string(), USAGE);
    }
}
