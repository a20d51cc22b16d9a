//! `terraform-provider-ha status`: the health of the clusters that this user has applied or planned on this machine.

mod report;

use std::io::{self, Write as _};
use std::process::ExitCode;

use futures_util::future::{OptionFuture, join_all};
use planner::health::{Advisory, Health};
use planner::operation::Role;
use tfplugin::diagnostics::Diagnostics;

use self::report::{Checked, LAYERS, Status};
use crate::actions::control_plane::probe_endpoint;
use crate::actions::layer::Layer;
use crate::engine::Fleet;
use crate::provider::from_saved_settings;
use crate::provider::inventory::{self, Known, explained};
use crate::reports::health::soon;

/// The command line.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The exit code is 0 if every layer is healthy, 1 if one is degraded or down, and 2 if nothing was checked."
)]
pub(super) struct Arguments {
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Check only the resources with these names, and their backups and node pools
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

/// Checks the layers, prints the result, and returns the exit code.
pub(super) fn run(arguments: &Arguments) -> ExitCode {
    let printed = check(arguments).and_then(|(text, is_healthy)| {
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
fn check(arguments: &Arguments) -> io::Result<(String, bool)> {
    let all = inventory::known()?;
    let mut known = select(all.clone(), &arguments.names)?;
    known.sort_by_key(|it| LAYERS.iter().position(|(resource, _)| *resource == it.resource));
    let layers = super::block_on(join_all(known.iter().map(|layer| check_layer(layer, &all))))?;
    let status = Status::new(&layers);
    let text = if arguments.json { serde_json::to_string_pretty(&status)? } else { status.text() };
    Ok((text + "\n", status.healthy))
}

/// Keeps the resources that have one of these names, or belong to a cluster with one of them. Keeps all if `names` is empty.
fn select(mut known: Vec<Known>, names: &[String]) -> io::Result<Vec<Known>> {
    let is_named = |it: &Known, name: &str| it.name() == name || it.cluster() == Some(name);
    if let Some(name) = names.iter().find(|name| !known.iter().any(|it| is_named(it, name))) {
        return Err(io::Error::other(format!(
            "No resource with the name {name:?} was applied or refreshed by this user on this machine."
        )));
    }
    known.retain(|it| names.is_empty() || names.iter().any(|name| is_named(it, name)));
    Ok(known)
}

/// Returns the services and the hosts of a resource. The hosts of a control plane know which nodes of its pools are suspended.
fn open(known: &Known, all: &[Known]) -> Result<(Layer, Fleet), Diagnostics> {
    let client = from_saved_settings(&known.provider)?;
    let (layer, fleet) = known.open(&client)?;
    let is_control_plane = |other: &&Known| {
        other.role() == Some(Role::ControlPlane) && known.cluster() == Some(other.name())
    };
    match all.iter().find(is_control_plane).map(|control_plane| control_plane.open(&client)) {
        Some(Ok((_, witnesses))) if matches!(layer, Layer::NodePool(_)) => {
            Ok((layer, fleet.witnessed_by(&witnesses)))
        }
        _ => Ok((layer, fleet)),
    }
}

async fn check_layer<'a>(known: &'a Known, all: &[Known]) -> Checked<'a> {
    let (layer, fleet) = match open(known, all) {
        Ok(opened) => opened,
        Err(errors) => {
            let reason = explained(&errors).trim_end().to_owned();
            let hosts =
                known.hosts().map(|(name, _)| (name.to_owned(), Err(reason.clone().into())));
            return Checked {
                known,
                health: Health { hosts: hosts.collect(), ..Health::default() },
                api: None,
            };
        }
    };
    let endpoint = known.endpoint().and_then(|it| it.parse().ok());
    let probe = OptionFuture::from(endpoint.as_ref().map(|it| probe_endpoint(&fleet, it)));
    let (mut health, api) = tokio::join!(layer.check(&fleet, soon()), probe);
    health.topology.zones =
        known.zones().0.into_iter().filter_map(|(host, zone)| Some((host, zone?))).collect();
    let is_own_pool =
        |other: &Known| other.resource == "ha_node_pool" && other.cluster() == Some(known.name());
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
            json!({"name": name, "cluster": "prod", "endpoint": "api.test:6443", "hosts": hosts});
        Known { resource: resource.to_owned(), provider: json!({}), access }
    }

    #[test]
    fn selects_by_name_or_cluster() {
        let all = || vec![known("ha_node_pool", "web", &[]), known("ha_node_pool", "db", &[])];
        let count = |name: &str| select(all(), &[name.to_owned()]).ok().map(|it| it.len());
        assert_eq!([count("web"), count("prod"), count("test")], [Some(1), Some(2), None]);
    }
}
