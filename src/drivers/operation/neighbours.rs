//! The layers of other clusters on the hosts that an operation takes out of service. They get the same checks and the same orderly stop
//! as the cluster's own layers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use host::Target;
use planner::name::ClusterName;
use planner::operation::{LayerName, Role};

use super::Operation;
use super::cluster::{Cluster, Part};
use crate::drivers::control_plane;
use crate::drivers::records::{
    AnyRecord, HostEntries, HostObject, read_all, read_current, role_of,
};
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey};

/// A layer, as one record describes it.
struct Mentioned {
    role: Role,
    kind: String,
    name: ClusterName,
    hosts: HostEntries,
}

impl Mentioned {
    /// Returns the layer of a record. For a node pool that is its control plane, through which the node is drained.
    fn in_record(record: &Record) -> Option<Self> {
        let (kind, name, hosts) = match AnyRecord::of(record)? {
            AnyRecord::NodePool(pool) => {
                (control_plane::KIND, pool.control_plane.name?, pool.control_plane.hosts)
            }
            other => (record.kind.as_str(), record.name.clone(), other.hosts().clone()),
        };
        Some(Self { role: role_of(kind)?, kind: kind.to_owned(), name: name.parse().ok()?, hosts })
    }
}

impl Cluster {
    /// Adds the layers that are recorded on the hosts which `operation` takes out of service or puts back. `connect` returns the target
    /// of a recorded host.
    pub async fn add_neighbours(
        &mut self,
        operation: &Operation,
        connect: impl Fn(&str, &HostObject) -> Option<Target>,
    ) {
        if operation.role().is_some() {
            return;
        }
        self.unsurveyed = operation.named_hosts();
        let keys = self.unsurveyed.iter().map(FleetKey::from).collect();
        for (key, records) in read_all(&self.readers, &keys).await {
            self.unsurveyed.remove(key.as_str());
            // No other machine's record may make the provider work in a directory of this machine.
            let is_local = self.is_local(key.as_str());
            let connect = |name: &str, host: &HostObject| {
                if host.is_local() && !is_local { None } else { connect(name, host) }
            };
            for layer in records.iter().filter_map(Mentioned::in_record) {
                self.add_mentioned(key.as_str(), layer, &connect).await;
            }
        }
        self.readers = Fleet::new(Arc::clone(&self.hosts), self.machines.clone(), "");
    }

    /// Adds a layer that a record on the machine `source` mentions, with the hosts of its current record.
    async fn add_mentioned(
        &mut self,
        source: &str,
        layer: Mentioned,
        connect: &impl Fn(&str, &HostObject) -> Option<Target>,
    ) {
        let Mentioned { role, kind, name, hosts } = layer;
        let targets = |hosts: &HostEntries| -> BTreeMap<FleetKey, Target> {
            let hosts = hosts.iter();
            hosts.filter_map(|(key, it)| Some((key.into(), connect(key, &it.host)?))).collect()
        };
        let mut listed = targets(&hosts);
        let mut machines: BTreeSet<&str> =
            listed.values().filter_map(|it| self.key_of(it)).collect();
        machines.insert(source);
        let position = self.parts.iter().position(|part| {
            let shares_machine = part.hosts.iter().any(|key| machines.contains(key.as_str()));
            part.role == role && part.name == name && shares_machine
        });
        if position.is_some_and(|at| !self.parts[at].is_found) {
            return;
        }
        // The cluster's own target of a machine has the login that is known to work.
        for target in listed.values_mut() {
            if let Some(key) = self.key_of(target) {
                target.clone_from(&self.machines[key]);
            }
        }
        let fleet = Fleet::new(Arc::clone(&self.hosts), listed, "");
        // Without a complete record, the layer was never finished and has no clients.
        let Ok(current) = read_current(&fleet, &kind, name.as_str()).await else { return };
        let Some(current) = AnyRecord::of(&current) else { return };
        let mut keys = BTreeSet::new();
        for (key, target) in targets(current.hosts()) {
            keys.insert(self.add_foreign_machine(&key, &name, target));
        }
        match position {
            Some(at) => self.parts[at].hosts.extend(keys),
            None => self.parts.push(Part { role, name, hosts: keys, is_found: true }),
        }
    }

    /// Returns the key of a neighbour's machine, and adds the machine unless the cluster has it. The user cannot name it.
    fn add_foreign_machine(&mut self, name: &FleetKey, of: &ClusterName, target: Target) -> String {
        if let Some(key) = self.key_of(&target) {
            return key.to_owned();
        }
        let mut key = format!("{name} of {of}");
        while self.machines.contains_key(&key) {
            key.push('_');
        }
        self.machines.insert(FleetKey::from(&key), target);
        key
    }

    /// Lists the layers that [`Self::add_neighbours`] has added.
    pub fn neighbours(&self) -> Vec<LayerName> {
        self.parts.iter().filter(|part| part.is_found).map(Part::title).collect()
    }
}
