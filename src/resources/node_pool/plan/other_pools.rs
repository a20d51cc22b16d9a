//! The plan-time check that a pool takes neither the machines nor the name of another pool.
//!
//! Terraform does not tell a provider that the other pool is destroyed in the same plan. That destroy would drain every node, while this
//! pool fails on machines that are still taken.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use planner::name::List;
use tfplugin::api::{Context, Planning};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tokio::time::timeout;

use crate::attributes::control_plane_access::session;
use crate::attributes::hosts::is_machine_known;
use crate::drivers::node_pool::{self, KIND, pool_records};
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey};
use crate::lifecycle::host_resource::{Describes as _, OnHosts};
use crate::lifecycle::import::import_command;
use crate::provider::Client;
use crate::provider::host_model::{HostModel, target};
use crate::reports::explain::refused;
use crate::resources::node_pool::NodePool;
use crate::resources::node_pool::model::{NodePoolModel, nodes};

/// Maximum wait for a host or for the Kubernetes API. Without an answer the plan passes, and the apply checks again.
const LIMIT: Duration = Duration::from_secs(15);

/// Returns an error for each pool that has a machine which this pool gets, and one if the pool's new name is in use.
pub(crate) async fn check(
    client: &Client,
    change: &Planning<OnHosts<NodePool>>,
    context: &Context,
) -> Diagnostics {
    let (prior, planned) = (change.prior.as_ref().map(|it| &it.state), &change.planned);
    // The first half of a replacement was planned as an update, which has checked the added machines.
    if context.is_replacement() || !planned.control_plane.or_default().id.is_known() {
        return Diagnostics::new();
    }
    let (owners, name) =
        tokio::join!(owners(client, prior, planned), check_name(client, prior, planned));
    owners
        .values()
        .map(|(pool, keys)| taken(pool, keys, prior.is_none(), planned))
        .chain(name)
        .collect()
}

/// Returns the other pools on the machines that this pool gets, by their IDs, each with the keys of those machines.
async fn owners(
    client: &Client,
    prior: Option<&NodePoolModel>,
    planned: &NodePoolModel,
) -> BTreeMap<String, (Record, Vec<String>)> {
    let before = prior.into_iter().flat_map(nodes);
    let before: BTreeSet<_> = before.map(|it| it.1.host.or_default().machine()).collect();
    let was_ours = |host: &HostModel| before.contains(&host.machine());
    let added = nodes(planned).filter(|it| is_machine_known(&it.1.host)).filter_map(|(key, it)| {
        // An unknown `instance_id` belongs to a machine that does not exist yet, even if another one has its address.
        let host = it.host.known().filter(|it| !it.instance_id.is_unknown() && !was_ours(it))?;
        Some((key.clone(), target(host, key, &Path::default(), client, None).ok()?))
    });
    let found = join_all(added.map(async |(key, target)| {
        let fleet =
            Fleet::new(Arc::clone(&client.hosts), [(FleetKey::from(&key), target)].into(), KIND);
        (key, timeout(LIMIT, pool_records(&fleet)).await.unwrap_or_default())
    }));
    let is_ours = |it: &Record| prior.is_some_and(|prior| prior.id.known() == Some(&it.id));
    let found = found.await;
    // A create continues an interrupted one, which may have completed some of its records.
    let is_resumed = |it: &Record| {
        let mut all = found.iter().flat_map(|it| &it.1);
        prior.is_none()
            && planned.name.known().is_none_or(|name| *name == it.name)
            && all.any(|other| other.id == it.id && !other.complete)
    };
    let mut owners = BTreeMap::new();
    for (key, records) in &found {
        for record in records.iter().filter(|it| !is_ours(it) && !is_resumed(it)) {
            let entry = owners.entry(record.id.clone());
            entry.or_insert_with(|| (record.clone(), Vec::new())).1.push(key.clone());
        }
    }
    owners
}

fn taken(pool: &Record, keys: &[String], is_create: bool, planned: &NodePoolModel) -> Diagnostic {
    let why = format!(
        "The node pool {:?} with the id {} is on the machines of {}. This pool cannot take them over, and if the plan destroys that pool, all its pods would be stopped.",
        pool.name,
        pool.id,
        List(keys)
    );
    let at = Path::root("nodes").key(&keys[0]);
    let mut error = refused("A node's host belongs to another pool", Some(at), why);
    if is_create {
        error = error.hint("To rename that pool or to change its address in Terraform, add a `moved` block from its old address to this one. No pod is then evicted.");
    }
    error = error.hint("To move machines between two pools, first remove them from the old pool and apply, which drains them. Then add them to this pool.");
    let host = nodes(planned).find(|it| *it.0 == keys[0]).and_then(|it| it.1.host.known());
    match host.filter(|_| is_create && planned.name.known() == Some(&pool.name)) {
        Some(host) => error.hint(&format!(
            "If this is the same node pool and it is only missing from the Terraform state, import it with {}. If it is tainted, run `terraform untaint`, and replace it with `-replace`.",
            import_command(NodePool::NAME, &pool.name, host)
        )),
        None => error,
    }
}

/// Returns an error if the pool is renamed, and nodes of another pool have the new name. Both pools would claim the same add-ons.
async fn check_name(
    client: &Client,
    prior: Option<&NodePoolModel>,
    planned: &NodePoolModel,
) -> Option<Diagnostic> {
    let (prior, name) = prior.zip(planned.name.known()).filter(|it| it.0.name != planned.name)?;
    let session = session(&planned.control_plane, client).ok()?;
    let all =
        timeout(LIMIT, node_pool::nodes_of_pools(&session, &[name.as_str()])).await.ok()?.ok()?;
    let is_listed = |key: &str| nodes(prior).chain(nodes(planned)).any(|it| it.0 == key);
    let other = all.iter().find(|it| it.pool() == Some(name) && !is_listed(it.name()))?;
    let why = format!(
        "The node {} belongs to another pool with the name {name:?}. Choose another name, or rename that pool in an earlier apply.",
        other.name()
    );
    Some(refused("The name of the pool is in use", Some(Path::root("name")), why))
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;
    use tfplugin::model::configured;

    use super::*;
    use crate::drivers::OwnedResource;

    /// Returns the error with all its hints, for the list of messages.
    pub(crate) fn sample() -> Diagnostic {
        let pool = OwnedResource::new(KIND, "workers", "6f1c", false, serde_json::Map::new());
        let config =
            json!({"name": "workers", "nodes": {"w1": {"host": {"address": "192.0.2.21"}}}});
        taken(&pool.record(true), &["w1".to_owned()], true, &configured(&config).unwrap())
    }
}
