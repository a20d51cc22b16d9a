//! The choice of the inventory entries that make up one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use planner::name::List;
use planner::operation::Role;

use crate::drivers::records::HostObject;
use crate::provider::inventory::Known;

/// Groups the entries by cluster. A cluster includes everything that shares a machine with it, because stopping that machine affects
/// those resources too.
pub(in crate::commands) fn clusters(mut others: Vec<Known>) -> Vec<Vec<Known>> {
    let mut clusters = Vec::new();
    while !others.is_empty() {
        let mut cluster = vec![others.remove(0)];
        while let Some(position) =
            others.iter().position(|other| cluster.iter().any(|known| are_related(known, other)))
        {
            cluster.push(others.remove(position));
        }
        clusters.push(cluster);
    }
    clusters
}

/// Returns the cluster that has a layer of this name, or the only cluster.
pub(in crate::commands) fn select(all: Vec<Known>, name: Option<&str>) -> io::Result<Vec<Known>> {
    let names: BTreeSet<String> = all.iter().map(|known| cluster_name(known).to_owned()).collect();
    let listed = List(&Vec::from_iter(&names)).to_string();
    let mut clusters = clusters(all);
    if let Some(name) = name {
        clusters.retain(|cluster| cluster.iter().any(|known| cluster_name(known) == name));
    } else if clusters.iter().any(|cluster| has_layer(cluster)) {
        // A backup or a node pool whose cluster is unknown does not make the choice ambiguous.
        clusters.retain(|cluster| has_layer(cluster));
    }
    if 1 < clusters.len() {
        return Err(io::Error::other(format!(
            "This machine knows several clusters: {listed}. Name one with --cluster."
        )));
    }
    clusters.pop().ok_or_else(|| {
        io::Error::other(format!(
            "This machine knows no such cluster. Known clusters: {listed}. `terraform-provider-ha connect HOST` adds one."
        ))
    })
}

/// Returns true if the entries include etcd, a control plane or a load balancer.
fn has_layer(entries: &[Known]) -> bool {
    entries.iter().any(|known| known.role().is_some())
}

/// Fails if two layers of one kind have the same name, so that a command cannot tell which is meant.
pub(super) fn refuse_duplicate_names(entries: &[Known]) -> io::Result<()> {
    let mut by_name = BTreeMap::new();
    for entry in entries {
        let Some(role) = entry.role() else { continue };
        let (resource, name) = (&entry.resource, entry.name());
        if let Some(earlier) = by_name.insert((role, name), entry) {
            let (here, there) = (addresses(earlier), addresses(entry));
            return Err(io::Error::other(format!(
                "This machine knows two resources {resource} with the name {name:?}: one on {here}, and one on {there}. Run `terraform-provider-ha forget {name}`, and then `connect` to the cluster that you mean. To work with both, give each its own HA_LOG_DIRECTORY."
            )));
        }
    }
    Ok(())
}

fn addresses(entry: &Known) -> String {
    let addresses: Vec<_> = entry.hosts().map(|(_, address)| address).collect();
    List(&addresses).to_string()
}

/// Names a cluster by its control planes with their endpoints, or else by its other layers.
pub(in crate::commands) fn title(entries: &[Known]) -> String {
    let control_planes = entries.iter().filter(|known| known.role() == Some(Role::ControlPlane));
    let with_endpoint =
        |known: &Known| format!("{} at {}", known.name(), known.endpoint().unwrap_or_default());
    let mut names: BTreeSet<String> = control_planes.map(with_endpoint).collect();
    if names.is_empty() {
        names = entries.iter().map(|known| cluster_name(known).to_owned()).collect();
    }
    List(&Vec::from_iter(names)).to_string()
}

/// Returns the name of a layer, or that of the layer to which a backup or a node pool belongs.
pub(in crate::commands) fn cluster_name(known: &Known) -> &str {
    known.cluster().unwrap_or(known.name())
}

/// Returns true if two resources have the same cluster name or share a machine. Private addresses repeat behind different bastions, so
/// only those with the same connection settings count.
fn are_related(one: &Known, other: &Known) -> bool {
    if cluster_name(one) == cluster_name(other) {
        return true;
    }
    if one.provider != other.provider {
        return false;
    }
    let machines: BTreeSet<_> = one.access.hosts.values().map(|it| machine(&it.host)).collect();
    other.access.hosts.values().any(|it| machines.contains(&machine(&it.host)))
}

/// Returns the attributes that identify a machine among the hosts of one provider block.
fn machine(host: &HostObject) -> impl Ord + '_ {
    (&host.address, host.port, &host.connection, &host.root)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn known(resource: &str, name: &str, cluster: Option<&str>, address: &str) -> Known {
        let access = json!({ "name": name, "cluster": cluster, "hosts": { "a": { "host": { "address": address } } } });
        let access = access.try_into().unwrap();
        Known { resource: resource.to_owned(), provider: json!({}), access, ..Known::default() }
    }

    fn names(all: &[Known], name: Option<&str>) -> Result<Vec<String>, String> {
        let entries = select(all.to_vec(), name).map_err(|error| error.to_string())?;
        refuse_duplicate_names(&entries).map_err(|error| error.to_string())?;
        Ok(entries.iter().map(|known| known.name().to_owned()).collect())
    }

    #[test]
    fn selects_everything_that_shares_name_or_machine() {
        let mut all = vec![
            known("ha_control_plane", "prod", None, "10.0.0.1"),
            known("ha_etcd_cluster", "store", None, "10.0.0.1"),
            known("ha_node_pool", "workers", Some("prod"), "10.0.0.9"),
        ];
        assert_eq!(names(&all, None).unwrap(), ["prod", "store", "workers"]);

        all.push(known("ha_control_plane", "test", None, "10.1.0.1"));
        all.push(known("ha_node_pool", "workers", Some("test"), "10.1.0.9"));
        assert!(names(&all, None).unwrap_err().contains("--cluster"));
        assert_eq!(names(&all, Some("test")).unwrap(), ["test", "workers"]);
        assert!(names(&all, Some("tset")).unwrap_err().contains("prod, store, test"));

        all.push(known("ha_control_plane", "test", None, "10.2.0.1"));
        assert!(
            names(&all, Some("test")).unwrap_err().contains("one on 10.1.0.1, and one on 10.2.0.1")
        );
    }
}
