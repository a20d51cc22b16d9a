//! The layers of a cluster of which only the machines are known. The records on the hosts say what runs where, even if the last apply
//! has failed halfway.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use planner::name::ClusterName;
use planner::operation::Role;

use super::cluster::{Cluster, Part};
use crate::drivers::records::{AnyRecord, read_all, role_of};
use crate::engine::{FleetKey, by_spelling};

/// The facts from the records that are not part of a [`Cluster`].
#[derive(Debug, Default)]
pub struct Discovered {
    /// The generation of the last restore of etcd, 0 if there was none. `None` if no host with etcd has answered.
    pub restore_generation: Option<i64>,
    /// The addresses at which each machine serves, by its key.
    pub servers: BTreeMap<String, Vec<SocketAddr>>,
}

/// Adds the layers that the machines in `addresses` have recorded. The map has the configured SSH address of each machine, by its key.
///
/// A machine that answers belongs to the layers of which it has a record. An unreachable machine belongs to each layer in which any
/// record lists it. The current record alone would not do, because it lacks the hosts that a failed apply has added.
pub async fn discover(cluster: &mut Cluster, addresses: &BTreeMap<String, String>) -> Discovered {
    let keys = addresses.keys().map(FleetKey::from).collect();
    let records = by_spelling(read_all(&cluster.readers, &keys).await);
    let mut unreachable = addresses.clone();
    unreachable.retain(|key, _| !records.contains_key(key));

    let mut found = Discovered::default();
    let mut layers: BTreeMap<(Role, ClusterName), BTreeSet<String>> = BTreeMap::new();
    for (key, stored) in &records {
        for record in stored {
            let (Some(role), Ok(name)) = (role_of(&record.kind), record.name.parse()) else {
                continue;
            };
            let hosts = layers.entry((role, name)).or_default();
            hosts.insert(key.clone());
            let Some(applied) = AnyRecord::of(record) else { continue };
            if let AnyRecord::Etcd(etcd) = &applied {
                let generation = Some(etcd.restore_generation());
                found.restore_generation = found.restore_generation.max(generation);
            }
            for (machine, server) in listed_machines(&applied, &unreachable) {
                hosts.insert(machine.clone());
                let servers = found.servers.entry(machine).or_default();
                if let Some(server) = server
                    && !servers.contains(&server)
                {
                    servers.push(server);
                }
            }
        }
    }
    cluster.parts.extend(layers.into_iter().map(|((role, name), hosts)| Part {
        role,
        name,
        hosts,
        is_found: true,
    }));
    found
}

/// Returns the keys of the machines in `addresses` that a record lists, each with the address at which the machine serves.
fn listed_machines(
    record: &AnyRecord,
    addresses: &BTreeMap<String, String>,
) -> Vec<(String, Option<SocketAddr>)> {
    let mut listed = Vec::new();
    for (key, address) in addresses {
        for entry in record.hosts().values() {
            if entry.host.address.as_ref() == Some(address) {
                let server = entry.serving_ip().zip(record.client_port());
                listed.push((key.clone(), server.map(SocketAddr::from)));
            }
        }
    }
    listed
}
