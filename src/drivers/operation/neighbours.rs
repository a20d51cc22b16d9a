//! The layers of other clusters on the hosts that an operation takes out of service. They get the same checks and the same orderly stop
//! as the cluster's own layers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use host::{Host, Target, messages};
use planner::name::ClusterName;
use planner::operation::{LayerName, Role};

use super::Operation;
use super::cluster::{Cluster, Part};
use crate::drivers::records::{AnyRecord, HostEntries, HostObject, read_current, role_of};
use crate::drivers::{Unrecorded, control_plane, recorded, seen};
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
    /// Returns the layer of a record. For a node pool that is its control plane, through which the node is drained. A record that cannot
    /// be read has a layer without hosts.
    fn in_record(stored: &messages::Record) -> Option<Self> {
        // The names of journals have a dot.
        let (kind, name) = stored.name.split_once('-').filter(|(_, name)| !name.contains('.'))?;
        let record = Record::parse(stored.format, &stored.content).ok();
        let (kind, name, hosts) = match record.as_ref().and_then(AnyRecord::of) {
            Some(AnyRecord::NodePool(pool)) => {
                (control_plane::KIND, pool.control_plane.name?, pool.control_plane.hosts)
            }
            Some(other) => (kind, name.to_owned(), other.hosts().clone()),
            None => (kind, name.to_owned(), HostEntries::new()),
        };
        Some(Self { role: role_of(kind)?, kind: kind.to_owned(), name: name.parse().ok()?, hosts })
    }
}

/// Returns true if all hosts answer that they have no complete record of a layer. It was destroyed or never finished, and has no clients.
async fn is_absent(fleet: &Fleet, kind: &str, name: &ClusterName) -> bool {
    let lacks_record = async |_, host: Host| {
        let found = recorded(&host, kind, name.as_str()).await;
        Ok(matches!(found, Err(Unrecorded::Absent(_) | Unrecorded::Unfinished(_))))
    };
    let answers = fleet.observe(lacks_record).await;
    fleet.keys().all(|key| matches!(answers.get(key), Some(Ok(true))))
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
        let read = async |_, host: Host| host.records(&[]).await;
        for (key, records) in seen(self.readers.observe_some(&keys, read).await) {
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

    /// Adds a layer that a record on the machine `source` mentions, with the hosts of its current record. If that cannot be read, the
    /// layer gets the hosts that are known. The checks then fail unless those hosts suffice.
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
        if listed.is_empty() {
            listed.insert(source.into(), self.machines[source].clone());
        }
        let fleet = Fleet::new(Arc::clone(&self.hosts), listed.clone(), "");
        let current = read_current(&fleet, &kind, name.as_str()).await.ok();
        match current.as_ref().and_then(AnyRecord::of) {
            Some(current) => listed = targets(current.hosts()),
            None if is_absent(&fleet, &kind, &name).await => return,
            None => {}
        }
        let mut keys = BTreeSet::new();
        for (key, target) in listed {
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

#[cfg(test)]
mod tests {
    use host::{Hosts, Transport};
    use serde_json::json;
    use testkit::hosts::FakeHost;

    use super::*;
    use crate::drivers::records::testing::record;
    use crate::engine::record::FORMAT;

    /// Returns the machines of the layers that are found on `a`, which has this record. `prepare` sets up the host `b`.
    async fn found(record: &Record, format: u32, prepare: fn(&FakeHost)) -> Vec<String> {
        let target = |name: &str, host: FakeHost| Target {
            name: name.parse().unwrap(),
            transport: Transport::Custom(Arc::new(host)),
        };
        let (a, b) = (FakeHost::new("a"), FakeHost::new("b"));
        a.remember(&format!("{}-prod", record.kind), format, &record.print().unwrap());
        prepare(&b);
        let targets = BTreeMap::from([("a", target("a", a)), ("b", target("b", b))]);
        let hosts = Arc::new(Hosts::new("anna".to_owned(), None));
        let mut cluster = Cluster::new(Arc::clone(&hosts));
        let own = BTreeMap::from([("a".into(), targets["a"].clone())]);
        cluster.add_machines(&Fleet::new(hosts, own, ""));
        let operation = Operation::Resume("a".to_owned());
        cluster.add_neighbours(&operation, |name, _| targets.get(name).cloned()).await;
        cluster.layer_hosts().into_iter().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn protects_layer_whose_record_cannot_be_read() {
        let etcd = record("etcd_cluster", 1, &json!({"members": {"a": {}, "b": {}}}));
        assert_eq!(found(&etcd, FORMAT, |_| {}).await, ["a", "b of prod"]);
        assert_eq!(found(&etcd, FORMAT + 1, |_| {}).await, ["a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn skips_layer_only_if_all_its_hosts_lack_it() {
        let etcd = record("etcd_cluster", 1, &json!({"members": {"a": {}, "b": {}}}));
        let unfinished = Record { complete: false, ..etcd };
        let pool = json!({"control_plane": {"name": "prod", "hosts": {"b": {}}}});
        let pool = record("node_pool", 1, &pool);
        let silence = |host: &FakeHost| host.set_unreachable(true);
        assert_eq!(found(&unfinished, FORMAT, |_| {}).await, [""; 0]);
        assert_eq!(found(&unfinished, FORMAT, silence).await, ["a", "b of prod"]);
        assert_eq!(found(&pool, FORMAT, |_| {}).await, [""; 0]);
        assert_eq!(found(&pool, FORMAT, silence).await, ["b of prod"]);
    }
}
