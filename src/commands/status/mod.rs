//! `terraform-provider-ha status`: the health of the known clusters.

mod report;

use std::io::{self, Write as _};
use std::process::ExitCode;

use futures_util::future::join_all;
use planner::health::{Advisory, Health};
use planner::operation::Role;
use tfplugin::diagnostics::Diagnostics;
use tokio::time::timeout_at;

pub(super) use self::report::LAYERS;
use self::report::{Checked, Status};
use super::knowledge::{Knowledge, selection};
use super::terminal::{ClusterOption, Format};
use crate::drivers::control_plane::{Probed, probe_endpoint, probe_own_endpoint};
use crate::drivers::layer::Layer;
use crate::drivers::reminders::reminders;
use crate::engine::Fleet;
use crate::provider::inventory::{Known, explained};
use crate::reports::health::soon;

/// The command line.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The exit code is 0 if every layer is healthy, 1 if one is degraded or down, and 2 if nothing was checked."
)]
pub(super) struct Arguments {
    #[command(flatten)]
    cluster: ClusterOption,
    #[command(flatten)]
    format: Format,
    /// Check only the resources with these names, and their backups and node pools
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

/// Checks the layers, prints the result, and returns the exit code.
pub(super) fn run(arguments: &Arguments) -> ExitCode {
    let printed =
        super::block_on(Box::pin(check(arguments))).flatten().and_then(|(text, is_healthy)| {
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
async fn check(arguments: &Arguments) -> io::Result<(String, bool)> {
    let knowledge = Knowledge::of_user()?;
    let all = match (arguments.cluster.name(), arguments.names.as_slice()) {
        (None, names @ [_, ..]) => {
            knowledge.update_all(clusters_with(&knowledge.known()?, names)).await
        }
        (name, _) => knowledge.clusters(name).await?,
    };
    let mut known = select(all.clone(), &arguments.names)?;
    known.sort_by_key(position);
    let layers = join_all(known.iter().map(|layer| check_layer(&knowledge, layer, &all))).await;
    let status = Status::new(&layers);
    Ok((arguments.format.choose(&status, status.text())? + "\n", status.healthy))
}

/// Returns the position of a resource's type in [`LAYERS`].
pub(super) fn position(known: &Known) -> Option<usize> {
    LAYERS.iter().position(|(resource, _)| *resource == known.resource)
}

fn is_named(known: &Known, name: &str) -> bool {
    known.name() == name || known.cluster() == Some(name)
}

/// Returns the clusters that have a resource with one of these names. An unknown name may be new in any cluster.
fn clusters_with(known: &[Known], names: &[String]) -> Vec<Vec<Known>> {
    let has = |entries: &[Known], name: &String| entries.iter().any(|it| is_named(it, name));
    let has_unknown = names.iter().any(|name| !has(known, name));
    let mut clusters = selection::clusters(known);
    clusters.retain(|entries| has_unknown || names.iter().any(|name| has(entries, name)));
    clusters
}

/// Keeps the resources that have one of these names, or belong to a cluster with one of them. Keeps all if `names` is empty.
fn select(mut known: Vec<Known>, names: &[String]) -> io::Result<Vec<Known>> {
    if let Some(name) = names.iter().find(|name| !known.iter().any(|it| is_named(it, name))) {
        return Err(io::Error::other(format!(
            "No resource with the name {name:?} is known. `terraform-provider-ha clusters` lists the known ones."
        )));
    }
    known.retain(|it| names.is_empty() || names.iter().any(|name| is_named(it, name)));
    Ok(known)
}

/// Returns the services and the hosts of a resource. The hosts of a control plane know which nodes of its pools are suspended.
fn open(
    knowledge: &Knowledge,
    known: &Known,
    all: &[Known],
) -> Result<(Layer, Fleet), Diagnostics> {
    let client = knowledge.client(&known.provider)?;
    let (layer, fleet) = known.open(&client)?;
    match all.iter().find(|other| known.uses(other)).map(|used| used.open(&client)) {
        Some(Ok((_, witnesses))) if matches!(layer, Layer::NodePool(_)) => {
            Ok((layer, fleet.witnessed_by(&witnesses)))
        }
        _ => Ok((layer, fleet)),
    }
}

/// Probes the endpoint of a control plane, and then its previous endpoints.
async fn probe_endpoints(known: &Known, layer: &Layer, fleet: &Fleet) -> Vec<(String, Probed)> {
    let Layer::ControlPlane(access) = layer else { return Vec::new() };
    let previous = known.previous_endpoints();
    let probe = async |text: &str| {
        let endpoint = text.parse().ok()?;
        let probed = if previous.is_empty() {
            probe_endpoint(fleet, &endpoint).await
        } else {
            probe_own_endpoint(fleet, access, &endpoint).await
        };
        Some((text.to_owned(), probed))
    };
    let all = known.endpoint().into_iter().chain(previous.iter().copied());
    join_all(all.map(probe)).await.into_iter().flatten().collect()
}

/// Returns the hosts of the control planes of an etcd cluster, or of the etcd cluster of a control plane.
fn hosts_of_related_layers(knowledge: &Knowledge, known: &Known, all: &[Known]) -> Vec<Fleet> {
    let layers = all.iter().filter(|it| matches!(it.role(), Some(Role::Etcd | Role::ControlPlane)));
    let related = layers.filter(|other| other.uses(known) || known.uses(other));
    related.filter_map(|it| Some(open(knowledge, it, all).ok()?.1)).collect()
}

async fn check_layer<'a>(knowledge: &Knowledge, known: &'a Known, all: &[Known]) -> Checked<'a> {
    let (layer, fleet) = match open(knowledge, known, all) {
        Ok(opened) => opened,
        Err(errors) => {
            let reason = explained(&errors).trim_end().to_owned();
            let hosts =
                known.hosts().map(|(name, _)| (name.to_owned(), Err(reason.clone().into())));
            return Checked {
                known,
                health: Health { hosts: hosts.collect(), ..Health::default() },
                api: Vec::new(),
            };
        }
    };
    let others = hosts_of_related_layers(knowledge, known, all);
    let (mut health, api, reminders) = tokio::join!(
        layer.check(&fleet, soon()),
        probe_endpoints(known, &layer, &fleet),
        timeout_at(soon(), Box::pin(reminders(&layer, &fleet, &others)))
    );
    health.advisories.extend(reminders.unwrap_or_default());
    health.note_missed_change(&known.lagging);
    health.topology.zones =
        known.zones().0.into_iter().filter_map(|(host, zone)| Some((host, zone?))).collect();
    let is_own_pool = |other: &Known| other.resource == "ha_node_pool" && other.uses(known);
    if !all.iter().any(is_own_pool) {
        health.advisories.retain(|advisory| *advisory != Advisory::DirectService);
    }
    Checked { known, health, api }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    pub(super) fn known(resource: &str, name: &str, hosts: &[&str]) -> Known {
        let host =
            |key: &&str| ((*key).to_owned(), json!({"host": {"address": format!("{key}.test")}}));
        let hosts: serde_json::Map<_, _> = hosts.iter().map(host).collect();
        let access =
            json!({"name": name, "cluster": "prod", "endpoint": "api.test:6443", "hosts": hosts})
                .try_into()
                .unwrap();
        Known { resource: resource.to_owned(), provider: json!({}), access, ..Known::default() }
    }

    #[test]
    fn selects_by_name_or_cluster() {
        let all = || vec![known("ha_node_pool", "web", &[]), known("ha_node_pool", "db", &[])];
        let count = |name: &str| select(all(), &[name.to_owned()]).ok().map(|it| it.len());
        assert_eq!([count("web"), count("prod"), count("test")], [Some(1), Some(2), None]);
    }
}
