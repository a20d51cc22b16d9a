//! The parts of an operation that its subcommand, its action and `ha_maintenance` have in common: the check of the request, the list
//! of its steps, and the error.

use std::collections::BTreeSet;

use planner::name::List;
use planner::operation::{LayerName, Role};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use crate::drivers::local_file::NewFile;
use crate::drivers::operation::maintenance::Request;
use crate::drivers::operation::{Cluster, Operation, Outcome, SnapshotRequest};
use crate::drivers::records::HostObject;
use crate::engine::Stopped;
use crate::provider::Client;
use crate::provider::host_model::{HostModel, target};
use crate::reports::explain::refused;
use crate::reports::unusable_hosts::with_causes;

/// Returns the key of the machine that has this name in any resource of the cluster.
pub(crate) fn key(cluster: &Cluster, name: &str) -> Result<String, Diagnostic> {
    cluster.key(name).map(str::to_owned).ok_or_else(|| {
        let detail =
            format!("The cluster has no host {name:?}. Its hosts are {}.", List(cluster.keys()));
        Diagnostic::error("Unknown host", detail).at(Path::root("hosts"))
    })
}

/// Converts several names with [`key`].
pub(crate) fn keys<'a>(
    cluster: &Cluster,
    names: impl IntoIterator<Item = &'a String>,
) -> Result<BTreeSet<String>, Diagnostic> {
    names.into_iter().map(|name| key(cluster, name)).collect()
}

/// Converts several names with [`key`], and keeps their order. A machine that is named twice appears once.
pub(crate) fn ordered_keys(cluster: &Cluster, names: &[String]) -> Result<Vec<String>, Diagnostic> {
    let mut keys = Vec::new();
    for name in names {
        let key = key(cluster, name)?;
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    Ok(keys)
}

/// Returns an error unless a maintenance has a valid command or a reboot.
pub(crate) fn check_work(command: &[String], reboots: bool) -> Option<Diagnostic> {
    let (title, why) = match command.first() {
        None if !reboots => {
            ("The maintenance has nothing to do", "Set `command`, `reboot = true`, or both.")
        }
        Some(program) if !Request::is_program(program) => (
            "Invalid maintenance command",
            "The first element of `command` must be the name or absolute path of a binary, without spaces. For a script, write `[\"sh\", \"-c\", \"…\"]`.",
        ),
        _ => return None,
    };
    Some(refused(title, Some(Path::root("command")), why))
}

/// Returns the error for the maintenance of a directory of this machine, whose command and reboot would hit this machine.
pub(crate) fn local_host_error(key: &str) -> Diagnostic {
    let why = format!(
        "{key} has `transport = \"local\"`. Only hosts that are reached by SSH can be maintained."
    );
    refused("A local host cannot be maintained", None, why)
}

/// Checks that an operation fits the cluster, without contacting a host.
pub(crate) fn check(cluster: &Cluster, operation: &Operation) -> Result<(), Diagnostic> {
    if let Some(role) = operation.role() {
        let layers = cluster.layers(role);
        let noun = match role {
            Role::Etcd => "etcd cluster",
            Role::ControlPlane => "control plane",
            Role::LoadBalancer => "load balancer",
        };
        if layers.is_empty() {
            let detail = format!(
                "No host of the {noun} is known. Check that the cluster has this component."
            );
            return Err(Diagnostic::error("The operation found no hosts", detail));
        }
        let all: BTreeSet<String> = layers.into_values().flatten().collect();
        if let Some(host) = operation.named_hosts().difference(&all).next() {
            let detail = format!(
                "{host} is not a host of the {noun}. Its hosts are {}.",
                List(&Vec::from_iter(&all))
            );
            return Err(Diagnostic::error("Unknown host", detail).at(Path::root("hosts")));
        }
    }
    match operation {
        Operation::Maintain(request) => {
            match request.order.iter().find(|key| cluster.is_local(key)) {
                Some(key) => Err(local_host_error(key)),
                None => Ok(()),
            }
        }
        Operation::Snapshot(SnapshotRequest { output: Some(path), .. }) => {
            NewFile::begin(path).map(drop).map_err(|error| {
                let detail = format!("Cannot write {}: {error}.", path.display());
                Diagnostic::error("The snapshot cannot be copied", detail).at(Path::root("output"))
            })
        }
        _ => Ok(()),
    }
}

/// Adds the layers of other clusters that an operation must protect. Their records supply only addresses and names of users and
/// connections, so that no record can make the provider accept a host key.
pub(crate) async fn add_neighbours(cluster: &mut Cluster, operation: &Operation, client: &Client) {
    let connect = |name: &str, recorded: &HostObject| {
        let with_connection = |connection: Option<String>| {
            let host = HostObject { host_key: None, connection, ..recorded.clone() };
            target(&HostModel::from_stored(&host).ok()?, name, &Path::root("hosts"), client, None)
                .ok()
        };
        with_connection(recorded.connection.clone()).or_else(|| with_connection(None))
    };
    Box::pin(cluster.add_neighbours(operation, connect)).await;
}

/// Describes the steps of an operation. Their order among the hosts depends on what the operation finds.
pub(crate) fn steps(cluster: &Cluster, operation: &Operation) -> Vec<String> {
    let named = operation.named_hosts();
    let on_layers = |role: Role, describe: &dyn Fn(String, String) -> String| -> Vec<String> {
        let layers = cluster.layers(role).into_iter();
        let step = |(layer, hosts): (LayerName, BTreeSet<String>)| {
            let hosts: Vec<_> =
                hosts.iter().filter(|host| named.is_empty() || named.contains(*host)).collect();
            describe(layer.to_string(), List(&hosts).to_string())
        };
        layers.map(step).collect()
    };
    match operation {
        Operation::Snapshot(request) => {
            let mut steps = on_layers(Role::Etcd, &|layer, _| {
                format!("take a snapshot of {layer}, verify it and store it with its backup")
            });
            steps.truncate(1);
            steps.extend(
                request
                    .output
                    .iter()
                    .map(|path| format!("copy the snapshot to {}", path.display())),
            );
            steps
        }
        Operation::Defragment(_) => on_layers(Role::Etcd, &|layer, hosts| {
            format!("defragment {layer} on {hosts}, one member at a time and the leader last")
        }),
        Operation::Restart { role, .. } => on_layers(*role, &|layer, hosts| {
            format!("restart {layer} on {hosts}, each host after the previous one serves again")
        }),
        Operation::Maintain(request) => {
            let command = if request.command.is_empty() {
                String::new()
            } else {
                format!("run {:?}, ", request.command)
            };
            let reboot = if request.reboots { "reboot the host, " } else { "" };
            let step = |host| {
                format!(
                    "take {host} out of service, {command}{reboot}and wait until it is healthy again"
                )
            };
            request.order.iter().map(step).collect()
        }
        Operation::Suspend { host, .. } => vec![
            format!("record on the hosts that {host} is suspended"),
            format!("drain {host}, if it is a node"),
            format!("hand over the work of {host}, and stop and disable its services"),
        ],
        Operation::Resume(host) => vec![
            format!("record on the hosts that {host} is back in service"),
            format!("enable and start the services on {host} that have missed no change"),
            format!("uncordon {host}, if it is a node"),
        ],
        Operation::Leave { .. } => Vec::new(),
    }
}

/// Returns the error of an operation that has stopped early. `summary` is its title.
pub(crate) fn failure(
    summary: &str,
    operation: &Operation,
    outcome: &Outcome,
) -> Option<Diagnostic> {
    let stopped = outcome.stopped.as_ref()?;
    let error = match stopped {
        Stopped::Refused(refusal) => {
            Diagnostic::error(summary, format!("It is not safe to continue: {refusal}."))
        }
        other => Diagnostic::error(summary, other),
    };
    let mut error = with_causes(error, stopped.host_error(), &outcome.unusable);
    let has_begun = !outcome.steps.is_empty() || matches!(stopped, Stopped::Host { .. });
    error = match operation {
        _ if !has_begun => error.hint("Nothing was changed."),
        Operation::Suspend { host, .. } => error.hint(&format!(
            "{host} counts as suspended, but may still be running. Repeat the command to finish, or run `terraform-provider-ha resume {host}`."
        )),
        Operation::Leave { .. } | Operation::Snapshot(_) => error,
        _ if outcome.steps.is_empty() => error.hint("It is safe to run the operation again."),
        _ => error.hint(&format!("These steps were done: {}. It is safe to run the operation again.", outcome.steps.join("; "))),
    };
    if !outcome.still_stopped.is_empty() {
        error = error.hint(&format!(
            "The services on {} are still stopped. `journalctl -u ha-maintenance` there shows whether the command has finished. Then repeat the maintenance, or run `terraform apply`.",
            List(&outcome.still_stopped)
        ));
    }
    Some(error)
}
