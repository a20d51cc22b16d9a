//! The search for the resources of a cluster. It reads the records on the known hosts, and then on the further hosts that those records
//! list.
//!
//! A record is trusted only if it comes from a host of the resource that it describes. The hosts of etcd and of the control plane store
//! the cluster's keys, so they are also trusted about each other and about any other resource that they run. The same goes for a host
//! that the user has named on the command line.

use std::collections::BTreeMap;

use planner::health::Unusable;

use super::answers::Answers;
use super::candidate::Candidate;
use super::entry::current_entry;
use super::login::{Login, NamedHost};
use super::{Discovered, Knowledge};
use crate::drivers::records::{AccessObject, AnyRecord, HostObject, HostRecord, newest};
use crate::drivers::{control_plane, etcd};
use crate::engine::record::Record;
use crate::provider::inventory::Known;

/// The state of a search: the resources found so far, and the answers of their hosts.
pub(super) struct Discovery<'a> {
    command_line_hosts: Vec<NamedHost>,
    candidates: Vec<Candidate>,
    answers: Answers<'a>,
}

impl<'a> Discovery<'a> {
    /// Starts from the entries that the inventory has for one cluster.
    pub(super) fn from_entries(knowledge: &'a Knowledge, entries: &[Known]) -> Self {
        let candidates: Vec<Candidate> = entries.iter().map(Candidate::from_entry).collect();
        let hosts = candidates.iter().flat_map(|candidate| &candidate.hosts);
        let logins = hosts.map(|host| host.login.clone()).chain(knowledge.logins()).collect();
        Self {
            command_line_hosts: Vec::new(),
            candidates,
            answers: Answers::new(knowledge, logins),
        }
    }

    /// Starts from hosts that the user has named, without any entry of the inventory.
    pub(super) fn from_command_line(knowledge: &'a Knowledge, logins: Vec<Login>) -> Self {
        let mut command_line_hosts = Vec::new();
        for login in &logins {
            let name = login.host.root.as_deref().unwrap_or(login.address()).to_owned();
            command_line_hosts.push(NamedHost { name, login: login.clone() });
        }
        Self {
            command_line_hosts,
            candidates: Vec::new(),
            answers: Answers::new(knowledge, logins),
        }
    }

    /// Asks hosts until their records mention no further host or resource.
    pub(super) async fn run(mut self) -> Discovered {
        loop {
            let hosts = self.hosts_to_ask();
            self.answers.ask(&hosts).await;
            let has_found_more = self.follow_records();
            if hosts.is_empty() && !has_found_more {
                break;
            }
        }
        Discovered { entries: self.entries().await, unreachable: self.unreachable_hosts() }
    }

    /// Lists the hosts whose answers are needed and that were not asked yet. A machine with several names is listed under the first.
    fn hosts_to_ask(&self) -> Vec<NamedHost> {
        let of_candidates = self.candidates.iter().flat_map(|it| it.hosts_to_ask(&self.answers));
        let mut by_destination = BTreeMap::new();
        for host in self.command_line_hosts.iter().chain(of_candidates) {
            if !self.answers.was_asked(host) {
                by_destination.entry(host.destination()).or_insert_with(|| host.clone());
            }
        }
        by_destination.into_values().collect()
    }

    /// Adds the hosts and resources that the trusted records mention. Returns true if any of them is new.
    fn follow_records(&mut self) -> bool {
        let mut mentioned = Vec::new();
        for host in &self.command_line_hosts {
            mentioned.extend(self.resources_on(host));
        }
        let mut listed_hosts = Vec::new();
        for candidate in &self.candidates {
            let records = candidate.records(&self.answers);
            listed_hosts.push(self.hosts_listed_in(records.all()));
            mentioned.extend(self.related_resources(candidate, records.all()));
        }

        let mut has_found_more = false;
        for (candidate, hosts) in self.candidates.iter_mut().zip(listed_hosts) {
            has_found_more |= candidate.add_hosts(hosts);
        }
        for resource in mentioned {
            has_found_more |= self.add_candidate(resource);
        }
        has_found_more
    }

    /// Adds a resource, or only its hosts if it is a candidate already. Returns true if anything is new.
    fn add_candidate(&mut self, resource: Candidate) -> bool {
        if let Some(candidate) =
            self.candidates.iter_mut().find(|it| it.is_same_resource(&resource))
        {
            return candidate.add_hosts(resource.hosts);
        }
        self.candidates.push(resource);
        true
    }

    fn hosts_listed_in(&self, records: &[HostRecord<'_, &NamedHost>]) -> Vec<NamedHost> {
        let mut hosts = Vec::new();
        for HostRecord { host, record } in records {
            if let Some(applied) = AnyRecord::of(record) {
                hosts.extend(self.answers.derive_logins(host, applied.hosts()));
            }
        }
        hosts
    }

    /// Returns the other resources about which the hosts of a candidate are trusted. `records` has their records of the candidate.
    fn related_resources(
        &self,
        candidate: &Candidate,
        records: &[HostRecord<'_, &NamedHost>],
    ) -> Vec<Candidate> {
        let all: Vec<&Record> = records.iter().map(|it| it.record).collect();
        let newest_record = newest(&all);
        let Some(source) = records.iter().find(|it| Some(it.record) == newest_record) else {
            return Vec::new();
        };
        let mut related = self.linked_resources(source.host, source.record);
        if candidate.has_cluster_keys() {
            related.extend(records.iter().flat_map(|it| self.resources_on(it.host)));
        } else {
            // A worker may lead to a control plane while none is known. It cannot add a host to a known one, or a second one.
            related.retain(|resource| self.candidates.iter().all(|it| it.kind != resource.kind));
        }
        related
    }

    /// Returns a candidate for each record on a host.
    fn resources_on(&self, host: &NamedHost) -> Vec<Candidate> {
        let Some(answer) = self.answers.get(host) else { return Vec::new() };
        let records = answer.records.iter();
        records.map(|it| Candidate::new(&it.kind, &it.name, &it.id, vec![host.clone()])).collect()
    }

    /// Returns the control plane of a node pool, the etcd cluster of a control plane, or the control planes of an etcd cluster.
    /// `source` is the host that has the record.
    fn linked_resources(&self, source: &NamedHost, record: &Record) -> Vec<Candidate> {
        match AnyRecord::of(record) {
            Some(AnyRecord::NodePool(pool)) => {
                Vec::from_iter(self.dependency(source, control_plane::KIND, &pool.control_plane))
            }
            Some(AnyRecord::ControlPlane(control_plane)) => {
                Vec::from_iter(self.dependency(source, etcd::KIND, &control_plane.etcd))
            }
            Some(AnyRecord::Etcd(_)) => self.consumers(source, &record.name),
            Some(AnyRecord::LoadBalancer(_) | AnyRecord::Backup(_)) | None => Vec::new(),
        }
    }

    /// Returns the resource whose `access` object a record on the host `source` contains.
    fn dependency(
        &self,
        source: &NamedHost,
        kind: &str,
        access: &AccessObject,
    ) -> Option<Candidate> {
        let hosts = self.answers.derive_logins(source, &access.hosts);
        Some(Candidate::new(kind, access.name.as_ref()?, access.id.as_ref()?, hosts))
    }

    /// Returns the control planes that use the etcd cluster `cluster`, according to its host `source`.
    fn consumers(&self, source: &NamedHost, cluster: &str) -> Vec<Candidate> {
        let Some(answer) = self.answers.get(source) else { return Vec::new() };
        let Some(consumers) = answer.consumers.get(cluster) else { return Vec::new() };
        let mut control_planes = Vec::new();
        for (id, consumer) in &consumers.0 {
            let mut hosts = Vec::new();
            for (name, recorded) in &consumer.hosts {
                let Some(recorded) = HostObject::of(recorded) else { continue };
                hosts.extend(self.answers.derive_login(source, name, &recorded));
            }
            control_planes.push(Candidate::new(control_plane::KIND, &consumer.name, id, hosts));
        }
        control_planes
    }

    /// Builds the entries of the resources. A resource of which no record was found keeps its saved entry, unless it is seen to be gone.
    async fn entries(&self) -> Vec<Known> {
        let mut entries: Vec<Known> = Vec::new();
        let mut without_record = Vec::new();
        for candidate in &self.candidates {
            let Some(entry) = current_entry(candidate, &self.answers).await else {
                without_record.push(candidate);
                continue;
            };
            // A resource that was created again is a candidate under both of its IDs.
            if entries.iter().all(|other| other.id != entry.id) {
                entries.push(entry);
            }
        }
        let mut kept_entries = Vec::new();
        for candidate in without_record {
            let was_replaced =
                entries.iter().any(|it| candidate.was_replaced_by(it, &self.answers));
            if !was_replaced && !candidate.was_destroyed(&self.answers) {
                kept_entries.extend(candidate.saved_entry.clone());
            }
        }
        entries.extend(kept_entries);
        entries
    }

    fn unreachable_hosts(&self) -> BTreeMap<String, Unusable> {
        let of_candidates = self.candidates.iter().flat_map(|candidate| &candidate.hosts);
        let mut unreachable = BTreeMap::new();
        for host in of_candidates.chain(&self.command_line_hosts) {
            if let Some(reason) = self.answers.failure(host) {
                unreachable.insert(host.name.clone(), reason.clone());
            }
        }
        unreachable
    }
}
