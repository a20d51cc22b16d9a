//! The configuration that the careless operator edits, and the machines in the Terraform state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Map, Value as Json, json};
use testkit::sequences::{Machine, Resource};

use crate::tests::fake_engine::sequences::address;
use crate::tests::fake_engine::sequences::workspace::{
    Configuration, ETCD_VERSIONS, KUBERNETES_VERSIONS, Workspace,
};

/// The machines of the control plane. They are never replaced.
pub(super) const NODES: [Machine; 2] = [Machine(11), Machine(12)];
/// The directory of snapshots on the hosts.
pub(super) const SNAPSHOTS: &str = "/srv/etcd";

/// An entry of `members`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) machine: Machine,
    /// The number that tells this machine from others at the same address.
    pub(super) id: usize,
    pub(super) has_instance_id: bool,
    /// True if the address is known before the machine exists.
    pub(super) has_static_address: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) members: BTreeMap<char, Member>,
    pub(super) lost_hosts: BTreeSet<char>,
    pub(super) etcd_version: &'static str,
    pub(super) kubernetes_version: &'static str,
    /// The attribute `restore`, or null.
    pub(super) restore: Json,
    /// The highest generation that was ever configured.
    pub(super) generation: u64,
    /// The ID of each machine of a member that exists.
    pub(super) existing: BTreeMap<Machine, usize>,
    /// The highest ID of any machine.
    pub(super) last_id: usize,
}

impl Config {
    pub(super) fn new() -> Self {
        let member = |number: u8| Member {
            machine: Machine(number),
            id: number.into(),
            has_instance_id: true,
            has_static_address: false,
        };
        let mut config = Self {
            members: ['a', 'b', 'c'].into_iter().zip((1..).map(member)).collect(),
            lost_hosts: BTreeSet::new(),
            etcd_version: ETCD_VERSIONS[0],
            kubernetes_version: KUBERNETES_VERSIONS[0],
            restore: Json::Null,
            generation: 0,
            existing: BTreeMap::new(),
            last_id: 3,
        };
        config.existing = config.wanted_machines();
        config
    }

    pub(super) fn wanted_machines(&self) -> BTreeMap<Machine, usize> {
        self.members.values().map(|member| (member.machine, member.id)).collect()
    }

    /// Returns the arguments of `ha_machines`.
    pub(super) fn guard_arguments(&self) -> Json {
        let members = self.members.iter().map(|(key, member)| (key.to_string(), self.host(member)));
        let nodes = ["x", "y"].into_iter().zip(NODES);
        let nodes =
            nodes.map(|(key, machine)| (key.to_owned(), json!({"address": address(machine)})));
        let hosts: Map<_, _> = members.chain(nodes).collect();
        json!({"hosts": hosts, "lost_hosts": self.lost_hosts, "restore_generation": self.restore["generation"]})
    }

    fn host(&self, member: &Member) -> Json {
        let exists = self.existing.get(&member.machine) == Some(&member.id);
        let is_address_known = exists || member.has_static_address;
        let id = if exists { format!("i-{}", member.id) } else { "?".to_owned() };
        json!({
            "address": if is_address_known { address(member.machine) } else { "?".to_owned() },
            "instance_id": member.has_instance_id.then_some(id),
        })
    }
}

impl Configuration for Config {
    fn arguments(&self, resource: Resource, _: &Workspace) -> Json {
        match resource {
            Resource::Etcd => {
                let entry =
                    |(key, it): (&char, &Member)| (key.to_string(), json!({"host": self.host(it)}));
                let members: Map<_, _> = self.members.iter().map(entry).collect();
                json!({
                    "name": "prod", "version": self.etcd_version, "members": members,
                    "lost_hosts": self.lost_hosts, "restore": self.restore,
                })
            }
            Resource::Backup => json!({
                "name": "nightly", "schedule": "0 0 1 1 *", "directory": SNAPSHOTS, "retention": {"last": 9},
            }),
            Resource::ControlPlane => {
                let [x, y] = NODES.map(|machine| json!({"host": {"address": address(machine)}}));
                json!({
                    "name": "prod", "version": self.kubernetes_version, "endpoint": "api.example.test:6443",
                    "shutdown_delay": "0s", "nodes": {"x": x, "y": y}, "recovery_recipients": [],
                })
            }
        }
    }
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (key, member) in &self.members {
            write!(f, "{key} = {}, ", self.host(member))?;
        }
        write!(f, "etcd {}, Kubernetes {}", self.etcd_version, self.kubernetes_version)?;
        write!(f, ", lost_hosts {:?}, restore {}", self.lost_hosts, self.restore)
    }
}
