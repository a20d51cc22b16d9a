//! The choice of the inventory entries that make up one cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use planner::name::List;

use crate::actions::operation::Cluster;
use crate::provider::from_saved_settings;
use crate::provider::inventory::{Known, explained};

/// Returns the cluster that has a resource of this name, or the only cluster. It includes everything that shares a machine with it,
/// because stopping that machine affects those resources too.
pub(super) fn open(all: Vec<Known>, name: Option<&str>) -> Result<Cluster, String> {
    let mut entries = select(all, name)?;
    // A machine gets its name from the first resource that lists it.
    entries.sort_by_key(|known| (known.role().is_none(), known.role()));
    let mut cluster = None;
    for known in &entries {
        let client = from_saved_settings(&known.provider).map_err(|errors| explained(&errors))?;
        let (_, fleet) = known.open(&client).map_err(|errors| explained(&errors))?;
        let cluster = cluster.get_or_insert_with(|| Cluster::new(Arc::clone(&client.hosts)));
        match (known.role(), known.name().parse()) {
            (Some(role), Ok(name)) => cluster.add_layer(role, name, &fleet),
            _ => drop(cluster.add_machines(&fleet)),
        }
    }
    let mut cluster = cluster.ok_or("No cluster is known. Run `terraform plan` first.")?;
    if let Some(name) = name {
        cluster.choose(name);
    }
    Ok(cluster)
}

fn select(mut others: Vec<Known>, name: Option<&str>) -> Result<Vec<Known>, String> {
    let names: BTreeSet<String> = others
        .iter()
        .filter(|known| known.role().is_some())
        .map(|known| known.name().to_owned())
        .collect();
    let listed = List(&Vec::from_iter(&names)).to_string();
    let Some(first) =
        name.or(names.first().map(String::as_str)).filter(|name| names.contains(*name))
    else {
        return Err(format!(
            "This user has planned or applied no such cluster on this machine. Known clusters: {listed}."
        ));
    };
    let mut selected: Vec<Known> =
        others.extract_if(.., |known| cluster_name(known) == first).collect();
    while let Some(position) =
        others.iter().position(|other| selected.iter().any(|known| are_related(known, other)))
    {
        selected.push(others.remove(position));
    }
    if name.is_none() && others.iter().any(|known| known.role().is_some()) {
        return Err(format!(
            "This machine knows several clusters: {listed}. Name one with --cluster."
        ));
    }
    let mut layers = BTreeSet::new();
    for known in selected.iter().filter(|known| known.role().is_some()) {
        if !layers.insert((known.role(), known.name())) {
            return Err(format!(
                "This machine knows two resources {} with the name {:?}. Set HA_LOG_DIRECTORY to a new directory, run `terraform plan` for the cluster that you mean, and repeat this command with the same setting.",
                known.resource,
                known.name()
            ));
        }
    }
    Ok(selected)
}

/// Returns the name of a layer, or that of the layer to which a backup or a node pool belongs.
fn cluster_name(known: &Known) -> &str {
    known.cluster().unwrap_or(known.name())
}

/// Returns true if two resources have the same cluster name or share a machine. Private addresses repeat behind different bastions, so
/// only those with the same connection settings count.
fn are_related(one: &Known, other: &Known) -> bool {
    let machines = |known: &Known| -> BTreeSet<String> {
        let hosts = known.access["hosts"].as_object().into_iter().flatten();
        let identity = |host: &serde_json::Value| {
            ["address", "port", "connection", "root"].map(|key| host[key].to_string()).join(" ")
        };
        hosts.map(|(_, entry)| identity(&entry["host"])).collect()
    };
    cluster_name(one) == cluster_name(other)
        || one.provider == other.provider && !machines(one).is_disjoint(&machines(other))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn known(resource: &str, name: &str, cluster: Option<&str>, address: &str) -> Known {
        let access = json!({ "name": name, "cluster": cluster, "hosts": { "a": { "host": { "address": address } } } });
        Known { resource: resource.to_owned(), provider: json!({}), access }
    }

    fn names(all: &[Known], name: Option<&str>) -> Result<Vec<String>, String> {
        Ok(select(all.to_vec(), name)?.iter().map(|known| known.name().to_owned()).collect())
    }

    #[test]
    fn selects_everything_that_shares_name_or_machine() {
        let mut all = vec![
            known("ha_control_plane", "prod", None, "10.0.0.1"),
            known("ha_etcd_cluster", "store", None, "10.0.0.1"),
            known("ha_node_pool", "workers", Some("prod"), "10.0.0.9"),
        ];
        assert_eq!(names(&all, None).unwrap(), ["prod", "workers", "store"]);

        all.push(known("ha_control_plane", "test", None, "10.1.0.1"));
        all.push(known("ha_node_pool", "workers", Some("test"), "10.1.0.9"));
        assert!(names(&all, None).unwrap_err().contains("--cluster"));
        assert_eq!(names(&all, Some("test")).unwrap(), ["test", "workers"]);
        assert!(names(&all, Some("tset")).unwrap_err().contains("prod, store, test"));

        all.push(known("ha_control_plane", "test", None, "10.2.0.1"));
        assert!(names(&all, Some("test")).unwrap_err().contains("HA_LOG_DIRECTORY"));
    }
}
