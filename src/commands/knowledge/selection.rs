//! The choice of the inventory entries that make up one cluster. References between the resources decide, and shared hosts do not.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use planner::name::List;
use planner::operation::Role;

use crate::provider::inventory::Known;

/// The entries of one cluster. The first one gives the cluster its name.
pub(in crate::commands) type Entries = Vec<Known>;

/// Groups the entries by cluster: a control plane with its etcd cluster, backups, load balancers and node pools. An etcd cluster that
/// two control planes use is in both groups. Any resource that belongs to no control plane begins a group of its own.
pub(in crate::commands) fn clusters(all: &[Known]) -> Vec<Entries> {
    let mut clusters: Vec<Entries> = Vec::new();
    let mut by_rank = Vec::from_iter(all);
    by_rank.sort_by_key(|known| (!is_control_plane(known), known.role().is_none(), known.role()));
    for known in by_rank {
        if clusters.iter().flatten().any(|other| other.is(known)) {
            continue;
        }
        // The backends of a load balancer may be other addresses of the API servers.
        if known.role() == Some(Role::LoadBalancer)
            && let Some(cluster) = clusters.iter_mut().find(|it| name(it) == known.name())
        {
            cluster.push(known.clone());
            continue;
        }
        clusters.push(cluster_of(known, all));
    }
    clusters
}

fn cluster_of(first: &Known, all: &[Known]) -> Entries {
    let mut cluster = vec![first.clone()];
    if is_control_plane(first) {
        cluster.extend(all.iter().filter(|it| first.uses(it)).cloned());
    }
    let is_dependent =
        |it: &&Known| !is_control_plane(it) && cluster.iter().any(|used| belongs_to(it, used, all));
    let dependents: Entries = all.iter().filter(is_dependent).cloned().collect();
    cluster.extend(dependents);
    cluster
}

/// Returns true if `known` uses `used`. Private addresses repeat behind different bastions, so a load balancer whose backends fit several
/// control planes belongs to the one of its name.
fn belongs_to(known: &Known, used: &Known, all: &[Known]) -> bool {
    let is_namesake = |other: &Known| other.name() == known.name() && known.uses(other);
    known.uses(used) && (is_namesake(used) || !all.iter().any(is_namesake))
}

fn is_control_plane(known: &Known) -> bool {
    known.role() == Some(Role::ControlPlane)
}

/// Returns the name of a cluster, for `--cluster`.
pub(in crate::commands) fn name(cluster: &[Known]) -> &str {
    cluster.first().map(Known::cluster_name).unwrap_or_default()
}

/// Returns the clusters of this name, or else those with a layer of this name. Returns all clusters if there is no name.
pub(in crate::commands) fn named(all: &[Known], wanted: Option<&str>) -> io::Result<Vec<Entries>> {
    let mut clusters = clusters(all);
    let Some(wanted) = wanted else { return Ok(clusters) };
    let known = names(&clusters);
    if clusters.iter().any(|cluster| name(cluster) == wanted) {
        clusters.retain(|cluster| name(cluster) == wanted);
    } else {
        clusters.retain(|cluster| cluster.iter().any(|it| it.name() == wanted));
    }
    if clusters.is_empty() {
        return Err(io::Error::other(format!(
            "This machine knows no such cluster. Known clusters: {known}. `terraform-provider-ha connect HOST` adds one."
        )));
    }
    Ok(clusters)
}

fn names(clusters: &[Entries]) -> String {
    let names: BTreeSet<&str> = clusters.iter().map(|cluster| name(cluster)).collect();
    List(&Vec::from_iter(names)).to_string()
}

/// Returns the cluster of this name, or the only cluster. The name of a shared layer selects what its clusters have in common.
pub(super) fn select(all: &[Known], wanted: Option<&str>) -> io::Result<Entries> {
    let mut clusters = named(all, wanted)?;
    let has_layer = |cluster: &Entries| cluster.iter().any(|known| known.role().is_some());
    // A backup or a node pool whose cluster is unknown does not make the choice ambiguous.
    if clusters.iter().any(has_layer) {
        clusters.retain(has_layer);
    }
    let entries = union(&clusters);
    if clusters.len() <= 1 {
        return Ok(entries);
    }
    if wanted.is_some() || clusters.iter().all(|it| name(it) == name(&clusters[0])) {
        refuse_duplicate_names(&entries)?;
    }
    let mut shared = entries;
    shared.retain(|known| clusters.iter().all(|it| it.iter().any(|other| other.is(known))));
    if wanted.is_some() && !shared.is_empty() {
        return Ok(shared);
    }
    Err(io::Error::other(format!(
        "This machine knows several clusters: {}. Name one with --cluster.",
        names(&clusters)
    )))
}

/// Lists the entries of several clusters, each once.
pub(in crate::commands) fn union(clusters: &[Entries]) -> Entries {
    let mut entries = Entries::new();
    for known in clusters.iter().flatten() {
        if !entries.iter().any(|other| other.is(known)) {
            entries.push(known.clone());
        }
    }
    entries
}

/// Returns those of the `found` entries that belong to the clusters of the `saved` ones. The others describe their neighbours.
pub(super) fn without_neighbours(found: &[Known], saved: &[Known]) -> Entries {
    // A resource that was created again has another ID.
    let was_saved = |known: &Known| {
        let is_it = |it: &Known| {
            it.resource == known.resource
                && it.name() == known.name()
                && it.cluster() == known.cluster()
        };
        saved.iter().any(|it| it.is(known) || is_it(it))
    };
    let has_control_plane = saved.iter().any(is_control_plane);
    let mut clusters = clusters(found);
    clusters.retain(|cluster| {
        // A shared etcd cluster does not make another control plane ours.
        let is_shared =
            |it: &Known| it.role() == Some(Role::Etcd) || it.resource == "ha_etcd_backup";
        let ignores_shared = has_control_plane && is_control_plane(&cluster[0]);
        cluster.iter().any(|it| was_saved(it) && !(ignores_shared && is_shared(it)))
    });
    union(&clusters)
}

/// Fails if two layers of one kind have the same name, so that a command cannot tell which is meant.
fn refuse_duplicate_names(entries: &[Known]) -> io::Result<()> {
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

/// Names a cluster, with the endpoint of its control plane.
pub(in crate::commands) fn title(cluster: &[Known]) -> String {
    match cluster.iter().find_map(Known::endpoint) {
        Some(endpoint) => format!("{} at {endpoint}", name(cluster)),
        None => name(cluster).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns an entry on the host 10.0.0.`host`, whose ID is its name followed by that number. `uses` is an ID or a backend.
    fn known(kind: &str, name: &str, host: u8, uses: &str) -> Known {
        let hosts = json!({"cp1": {"host": {"address": format!("10.0.0.{host}")}}});
        let references = match uses {
            "" => json!({}),
            backend if backend.contains(':') => json!({"backends": [backend]}),
            id => json!({"id": id}),
        };
        let entry = json!({
            "resource": format!("ha_{kind}"), "provider": {}, "references": references,
            "access": {"name": name, "port": 6443, "hosts": hosts},
        });
        Known { id: format!("{name}{host}"), ..serde_json::from_value(entry).unwrap() }
    }

    /// Returns two clusters that share an etcd cluster, and the host of their load balancers.
    fn neighbours() -> Vec<Known> {
        vec![
            known("control_plane", "prod", 1, "store9"),
            known("control_plane", "staging", 2, "store9"),
            known("etcd_backup", "backup", 9, "store9"),
            known("etcd_cluster", "store", 9, ""),
            known("load_balancer", "edge", 9, "10.0.0.1:6443"),
            known("load_balancer", "staging", 9, "10.0.0.2:6443"),
            known("node_pool", "workers", 3, "prod1"),
            known("node_pool", "workers", 4, "staging2"),
        ]
    }

    fn ids(entries: &[Known]) -> String {
        entries.iter().map(|it| it.id.as_str()).collect::<Vec<_>>().join(" ")
    }

    fn selected(all: &[Known], name: Option<&str>) -> String {
        select(all, name).map_or_else(|error| error.to_string(), |entries| ids(&entries))
    }

    #[test]
    fn selects_by_references_and_not_by_hosts() {
        let all = neighbours();
        assert_eq!(selected(&all, Some("prod")), "prod1 store9 backup9 edge9 workers3");
        assert_eq!(selected(&all, Some("edge")), selected(&all, Some("prod")));
        assert_eq!(selected(&all, Some("staging")), "staging2 store9 backup9 staging9 workers4");
        assert_eq!(selected(&all, Some("store")), "store9 backup9");
        assert!(selected(&all, None).contains("several clusters: prod, staging. Name one"));
        assert!(selected(&all, Some("prdo")).contains("Known clusters: prod, staging."));
    }

    #[test]
    fn refuses_two_clusters_of_one_name() {
        let mut all = neighbours();
        all.push(known("control_plane", "prod", 7, "store9"));
        assert!(selected(&all, Some("prod")).contains("one on 10.0.0.1, and one on 10.0.0.7"));
    }

    #[test]
    fn groups_entries_without_references_by_name() {
        let kinds = ["control_plane", "etcd_cluster", "load_balancer"];
        let all = kinds.map(|kind| known(kind, "prod", 1, ""));
        assert_eq!(select(&all, None).unwrap(), all);
    }

    #[test]
    fn leaves_out_neighbours_of_saved_cluster() {
        let found = neighbours();
        let saved = [known("control_plane", "staging", 5, ""), found[3].clone()];
        let own = without_neighbours(&found, &saved);
        assert_eq!(ids(&own), "staging2 store9 backup9 staging9 workers4");
    }
}
