//! Schema of `ha_machines`, and the list of its machines.

use std::collections::{BTreeMap, BTreeSet};

use tfplugin::model;
use tfplugin::model::Timeouts;
use tfplugin::path::Path;
use tfplugin::value::{Datum, Value};

use crate::provider::host_model::HostModel;
use crate::resources::node_pool::DrainModel;

model! {
    /// Takes machines out of service before Terraform destroys them: it checks that the cluster can lose them now, drains their nodes,
    /// hands over the virtual IP, the leases and etcd's leadership, and stops their services. If that fails, the machines stay.
    ///
    /// Feed the resource only from the machines and from variables, and let the cluster's resources depend on it. It is replaced
    /// whenever a machine goes, which means that its `instance_id` changes or its entry is removed, and Terraform destroys it before
    /// that machine. Creating, updating or destroying the resource in any other way stops nothing. It is not asked if `-target` names
    /// only the machine.
    pub(crate) struct MachinesModel {
        /// ID of the resource, assigned at creation.
        id: Value<String> = computed(),
        /// The `host` object of each machine with etcd, an API server or a load balancer, by name.
        hosts: Value<BTreeMap<String, HostModel>> = required().check(not_empty()).changes("machines that go are taken out of service first"),
        /// The node pools of the cluster, by name.
        node_pools: Value<BTreeMap<String, MachinePoolModel>> = optional().changes("machines that go are drained first"),
        /// The `lost_hosts` of the cluster. Such a machine leaves at once if it does not answer. If no host answers, machines leave only if
        /// they and all `hosts` are named here.
        lost_hosts: Value<BTreeSet<String>> = optional().records_change(),
        /// The `restore.generation` of the `ha_etcd_cluster`. A plan that restores may destroy any machines.
        restore_generation: Value<i64> = optional().records_change(),
        /// The `recover_from` of the `ha_control_plane`. All its machines may go at once if the bundle opens and has their current keys.
        recover_from: Value<String> = optional().records_change(),
        /// With `true`, all machines of the control plane may go at once, without a check of the bundle. Prefer `recover_from`, with
        /// which this attribute is ignored.
        recovery: Value<bool> = optional().records_change(),
        /// Machines that an interrupted apply has taken out of service. The next apply puts them back, unless it destroys them.
        drift: Value<Vec<String>> = computed(),
        /// Steps that the apply of this plan performs, in order. Unlike the warning that lists them, they are part of a saved plan.
        planned_steps: Value<Vec<String>> = computed().lists_steps(),
        /// Timeouts of the operations. `delete` limits the time for taking machines out of service.
        timeouts: Value<Timeouts> = timeouts(1800, 1800, 30, 7200),
    }
}

model! {
    /// The machines of an `ha_node_pool`, and its settings for drains.
    pub(crate) struct MachinePoolModel {
        /// The `host` object of each node, by its name in Kubernetes.
        nodes: Value<BTreeMap<String, HostModel>> = required(),
        /// The `max_unavailable` of the pool. A plan that destroys more of its machines at once is refused.
        max_unavailable: Value<i64> = optional().default(1).records_change().check(between(1, 1000)),
        /// The `drain` settings of the pool.
        drain: Value<DrainModel> = optional().default(Datum::Map(BTreeMap::new())).records_change(),
    }
}

/// One machine. A host that is also a node under the same name is one machine.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) host: Value<HostModel>,
    /// True if it is in `hosts`.
    pub(super) is_cluster_host: bool,
    /// The pool in which it is a node.
    pub(super) pool: Option<String>,
}

impl MachinesModel {
    /// Lists the machines, those of `hosts` first.
    pub(super) fn machines(&self) -> Vec<Machine> {
        let hosts = self.hosts.or_default();
        let of_host = |(name, host): (&String, &HostModel)| Machine {
            name: name.clone(),
            host: Value::Known(host.clone()),
            is_cluster_host: true,
            pool: None,
        };
        let mut machines: Vec<Machine> = hosts.iter().map(of_host).collect();
        for (pool, entry) in self.node_pools.or_default() {
            for (name, host) in entry.nodes.or_default() {
                let is_same = |machine: &&mut Machine| {
                    machine.name == name && machine.host.or_default().machine() == host.machine()
                };
                match machines[..hosts.len()].iter_mut().find(is_same) {
                    Some(machine) => machine.pool = Some(pool.clone()),
                    None => machines.push(Machine {
                        name,
                        host: host.into(),
                        is_cluster_host: false,
                        pool: Some(pool.clone()),
                    }),
                }
            }
        }
        machines
    }

    pub(super) fn pool(&self, name: &str) -> Option<&MachinePoolModel> {
        self.node_pools.known()?.get(name)
    }
}

impl Machine {
    /// Returns the path of the machine's `host` object.
    pub(super) fn path(&self) -> Path {
        match &self.pool {
            Some(pool) if !self.is_cluster_host => {
                Path::root("node_pools").key(pool).attribute("nodes").key(&self.name)
            }
            _ => Path::root("hosts").key(&self.name),
        }
    }
}
