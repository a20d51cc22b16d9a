//! A resource that may belong to the cluster, because the inventory or a record mentions it.

use super::answers::Answers;
use super::login::{Login, NamedHost};
use crate::drivers::records::ResourceRecords;
use crate::drivers::{control_plane, etcd, node_pool};
use crate::engine::record::Record;
use crate::provider::inventory::{Known, plain_id};

/// The number of hosts of a node pool that are asked first. They suffice if one of them has a record that lists the whole pool.
const POOL_SAMPLE: usize = 5;

/// A resource whose records the discovery looks for.
pub(super) struct Candidate {
    /// The type of the resource as records spell it, such as `etcd_cluster`.
    pub(super) kind: String,
    /// The name of the resource as records spell it.
    name: String,
    /// The last known ID of the resource, in the form of [`plain_id`].
    id: String,
    /// The resource's entry in the local inventory. `None` if only a record mentions the resource.
    pub(super) saved_entry: Option<Known>,
    /// The hosts whose records of this resource are trusted.
    pub(super) hosts: Vec<NamedHost>,
}

impl Candidate {
    pub(super) fn new(kind: &str, name: &str, id: &str, hosts: Vec<NamedHost>) -> Self {
        let (kind, name) = (kind.to_owned(), name.to_owned());
        Self { kind, name, id: plain_id(id), saved_entry: None, hosts }
    }

    pub(super) fn from_entry(entry: &Known) -> Self {
        Self {
            kind: entry.resource.trim_start_matches("ha_").to_owned(),
            name: entry.name().replace('/', "_"),
            id: entry.id.clone(),
            saved_entry: Some(entry.clone()),
            hosts: hosts_of(entry),
        }
    }

    pub(super) fn is_same_resource(&self, other: &Self) -> bool {
        self.kind == other.kind && self.id == other.id
    }

    /// Returns true for etcd and the control plane, whose hosts store the private keys of the cluster.
    pub(super) fn has_cluster_keys(&self) -> bool {
        self.kind == etcd::KIND || self.kind == control_plane::KIND
    }

    /// Adds the hosts that the resource does not have yet. Returns true if there were any.
    pub(super) fn add_hosts(&mut self, hosts: Vec<NamedHost>) -> bool {
        let count_before = self.hosts.len();
        for host in hosts {
            if !self.has_host(&host) {
                self.hosts.push(host);
            }
        }
        count_before < self.hosts.len()
    }

    fn has_host(&self, host: &NamedHost) -> bool {
        let destination = host.destination();
        self.hosts.iter().any(|own| own.destination() == destination)
    }

    /// Returns the hosts whose answers are needed. Of a node pool that is a sample, unless the sample does not list the whole pool.
    pub(super) fn hosts_to_ask(&self, answers: &Answers<'_>) -> &[NamedHost] {
        if self.kind != node_pool::KIND || self.hosts.len() <= POOL_SAMPLE {
            return &self.hosts;
        }
        let sample = &self.hosts[..POOL_SAMPLE];
        if !sample.iter().all(|host| answers.was_asked(host)) {
            return sample;
        }
        let has_list_of_nodes = self.records(answers).full().next().is_some();
        if has_list_of_nodes { sample } else { &self.hosts }
    }

    /// Returns the records of this resource on its own hosts.
    pub(super) fn records<'a>(
        &'a self,
        answers: &'a Answers<'_>,
    ) -> ResourceRecords<'a, &'a NamedHost> {
        let mut found = Vec::new();
        for host in &self.hosts {
            let Some(answer) = answers.get(host) else { continue };
            if let Some(record) = answer.records.iter().find(|record| self.matches(record)) {
                found.push((host, record));
            }
        }
        ResourceRecords::preferring_id(found, |id| plain_id(id) == self.id)
    }

    /// Returns true if a record has this resource's name or ID. The ID changes when a resource is created again, and the name when a
    /// pool is renamed.
    fn matches(&self, record: &Record) -> bool {
        if record.kind != self.kind {
            return false;
        }
        record.name == self.name || plain_id(&record.id) == self.id
    }

    /// Returns true if every host has answered with records, but none with a record of this resource. A host without any record proves
    /// nothing, because it may have lost its disk.
    pub(super) fn was_destroyed(&self, answers: &Answers<'_>) -> bool {
        let record_name = format!("{}-{}", self.kind, self.name);
        self.hosts.iter().all(|host| match answers.get(host) {
            Some(answer) => {
                !answer.records.is_empty() && !answer.record_names.contains(&record_name)
            }
            None => false,
        })
    }

    /// Returns true if `entry` describes a resource that was created in place of this one, of which no host has a record.
    pub(super) fn was_replaced_by(&self, entry: &Known, answers: &Answers<'_>) -> bool {
        let Some(saved) = &self.saved_entry else { return false };
        if saved.resource != entry.resource || saved.name() != entry.name() {
            return false;
        }
        let shares_host = hosts_of(entry).iter().any(|host| self.has_host(host));
        let all_hosts_answered = self.hosts.iter().all(|host| answers.get(host).is_some());
        shares_host || all_hosts_answered
    }
}

pub(super) fn hosts_of(entry: &Known) -> Vec<NamedHost> {
    let mut hosts = Vec::new();
    for (name, listed) in &entry.access.hosts {
        let login = Login::new(&entry.provider, listed.host.clone());
        hosts.push(NamedHost { name: name.clone(), login });
    }
    hosts
}
