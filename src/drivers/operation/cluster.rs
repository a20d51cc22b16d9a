//! The layers and machines of the cluster that an operation works on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use formats::recovery::Bundle;
use host::{HostError, Hosts, Target};
use planner::name::ClusterName;
use planner::operation::{LayerName, Role};

use crate::drivers::control_plane::{self, Session};
use crate::drivers::{etcd, load_balancer};
use crate::engine::{Fleet, FleetKey};

/// A cluster. Each machine has one key: its name in the first resource that lists it.
#[derive(Debug)]
pub struct Cluster {
    pub(super) hosts: Arc<Hosts>,
    pub(super) parts: Vec<Part>,
    pub(super) machines: BTreeMap<FleetKey, Target>,
    /// All machines, for questions. This fleet never takes a lock.
    pub(super) readers: Fleet,
    /// The keys of the cluster's own machines, in the order in which they were added.
    order: Vec<String>,
    /// The names that later resources have for a machine, with its key.
    aliases: BTreeMap<String, String>,
    /// The machines that were asked for the layers of other clusters, and have not answered.
    pub(super) unsurveyed: BTreeSet<String>,
}

/// One layer.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) role: Role,
    pub(super) name: ClusterName,
    /// The keys of its machines.
    pub(super) hosts: BTreeSet<String>,
    /// True if the layer was found on a host. It may belong to another cluster, so an operation protects it, but is never about it.
    pub(super) is_found: bool,
}

impl Cluster {
    /// Creates a cluster without layers and machines.
    pub fn new(hosts: Arc<Hosts>) -> Self {
        Self {
            readers: Fleet::new(Arc::clone(&hosts), BTreeMap::new(), ""),
            hosts,
            parts: Vec::new(),
            machines: BTreeMap::new(),
            order: Vec::new(),
            aliases: BTreeMap::new(),
            unsurveyed: BTreeSet::new(),
        }
    }

    /// Adds a layer on the hosts of `fleet`.
    pub fn add_layer(&mut self, role: Role, name: ClusterName, fleet: &Fleet) {
        let hosts = self.add_machines(fleet);
        self.parts.push(Part { role, name, hosts, is_found: false });
    }

    /// Adds the hosts of `fleet` that the cluster does not have yet, and returns the keys of all its hosts.
    pub fn add_machines(&mut self, fleet: &Fleet) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        for (name, target) in fleet.keys().map(FleetKey::as_str).zip(fleet.targets()) {
            let key = match self.key_of(&target) {
                Some(key) => key.to_owned(),
                None => self.insert(name, target),
            };
            self.aliases.entry(name.to_owned()).or_insert_with(|| key.clone());
            keys.insert(key);
        }
        self.readers = Fleet::new(Arc::clone(&self.hosts), self.machines.clone(), "");
        keys
    }

    fn insert(&mut self, name: &str, target: Target) -> String {
        let mut key = name.to_owned();
        while self.machines.contains_key(&key) {
            key.push('_');
        }
        self.order.push(key.clone());
        self.machines.insert(FleetKey::from(&key), target);
        key
    }

    /// Returns the keys of the cluster's own machines, in the order in which they were added.
    pub fn keys(&self) -> &[String] {
        &self.order
    }

    /// Returns the key of the machine that has this name in any resource.
    pub fn key<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        if self.order.iter().any(|key| key == name) {
            return Some(name);
        }
        self.aliases.get(name).map(String::as_str)
    }

    /// Returns the key of the machine at the location of `target`.
    pub fn key_of(&self, target: &Target) -> Option<&str> {
        let found = self.machines.iter().find(|(_, known)| known.is_same_location(target));
        found.map(|(key, _)| key.as_str())
    }

    /// Returns the address and port, or the directory, of the machine with this key.
    pub fn location(&self, key: &str) -> Option<String> {
        self.machines.get(key).map(Target::location)
    }

    /// Returns true if the machine is a directory of this machine.
    pub fn is_local(&self, key: &str) -> bool {
        self.readers.is_local(&key.into())
    }

    /// Lists the layers that an operation on `role` works on, each with its hosts.
    pub fn layers(&self, role: Role) -> BTreeMap<LayerName, BTreeSet<String>> {
        self.subjects(Some(role))
            .into_iter()
            .map(|part| (part.title(), part.hosts.clone()))
            .collect()
    }

    pub(super) fn subjects(&self, role: Option<Role>) -> Vec<&Part> {
        self.parts.iter().filter(|part| Some(part.role) == role && !part.is_found).collect()
    }

    /// Returns the keys of the machines that run etcd, an API server or a load balancer.
    pub(super) fn layer_hosts(&self) -> BTreeSet<String> {
        self.parts.iter().flat_map(|part| &part.hosts).cloned().collect()
    }

    pub(super) fn targets(&self, keys: &BTreeSet<String>) -> BTreeMap<FleetKey, Target> {
        let target = |key: &String| Some((key.into(), self.machines.get(key)?.clone()));
        keys.iter().filter_map(target).collect()
    }

    /// Lists the layers that have a service on this machine, those that clients use directly first.
    pub(super) fn parts_on(&self, key: &str) -> Vec<&Part> {
        let mut parts: Vec<&Part> =
            self.parts.iter().filter(|part| part.hosts.contains(key)).collect();
        parts.sort_by_key(|part| std::cmp::Reverse(part.role));
        parts
    }

    /// Returns true if the bundle has all keys of each control plane host that answers.
    pub async fn is_covered_by(&self, bundle: &Bundle) -> bool {
        for part in self.parts.iter().filter(|part| part.role == Role::ControlPlane) {
            let keys = part.hosts.iter().map(FleetKey::from).collect();
            let compare =
                async |_, host| control_plane::has_all_keys(bundle, &host, &part.name).await;
            let answers = self.readers.observe_some(&keys, compare).await;
            if !answers
                .values()
                .all(|it| matches!(it, Ok(true) | Err(HostError::Unreachable { .. })))
            {
                return false;
            }
        }
        true
    }

    /// Opens a session with each control plane that has a running API server.
    pub(super) async fn sessions(&self) -> Vec<Session> {
        let mut sessions = Vec::new();
        for part in self.parts.iter().filter(|part| part.role == Role::ControlPlane) {
            let targets = self.targets(&part.hosts);
            sessions.extend(
                Box::pin(control_plane::probe::session(&self.hosts, targets, &part.name)).await,
            );
        }
        sessions
    }
}

impl Part {
    pub(super) fn title(&self) -> LayerName {
        LayerName { role: self.role, name: self.name.to_string() }
    }

    /// Lists the units that a host of the layer may have, in the order in which they are stopped.
    pub(super) fn units(&self) -> Vec<String> {
        match self.role {
            Role::Etcd => etcd::probe::units(&self.name),
            Role::ControlPlane => control_plane::probe::units(&self.name),
            Role::LoadBalancer => load_balancer::probe::units(&self.name),
        }
    }
}
