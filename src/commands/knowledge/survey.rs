//! Finds the resources of a cluster by reading the records on its hosts, and then on the further hosts that those records name.
//!
//! A record is trusted only if it comes from a host of the resource that it describes. The hosts of etcd and of the control plane hold
//! the cluster's keys, so they are also trusted about each other and about any other resource that they run. The same goes for a host
//! that the user has named on the command line.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use planner::health::Unusable;
use serde_json::Value as Json;

use super::answer::{Answer, Failure, ask, trusts};
use super::entry::{self, listed_hosts};
use super::places::{NamedPlace, Place};
use super::{Knowledge, Learned};
use crate::drivers::record_order::newest;
use crate::drivers::{control_plane, etcd, holders, node_pool};
use crate::engine::record::Record;
use crate::provider::inventory::{Known, plain_id};

/// How many hosts of a worker pool are asked. That is enough if one of them has a record that lists the whole pool.
const POOL_SAMPLE: usize = 5;

/// A search for the resources of one cluster: the resources found so far, and the answers of the hosts.
pub(super) struct Survey<'a> {
    pub(super) knowledge: &'a Knowledge,
    /// The hosts from the inventory or the command line. Their logins are reused for the hosts that records name.
    pub(super) given: Vec<Place>,
    /// The hosts that the user has named.
    named: Vec<Place>,
    leads: Vec<Lead>,
    /// The answer of each host that was asked, by [`Place::identity`].
    answers: BTreeMap<String, Result<Answer, Unusable>>,
}

/// A resource that the survey looks for, and the hosts that may have its records.
pub(super) struct Lead {
    /// The type of the resource as records spell it, such as `etcd_cluster`.
    pub(super) kind: String,
    pub(super) name: String,
    /// The last known ID of the resource, in the form of [`plain_id`].
    id: String,
    /// The resource's entry in the local inventory. `None` if the survey has learned of the resource from a host.
    pub(super) before: Option<Known>,
    /// The hosts whose records of this resource are trusted.
    pub(super) hosts: Vec<NamedPlace>,
}

/// A record, with the host that has it.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub(super) on: &'a NamedPlace,
    pub(super) record: &'a Record,
}

impl Lead {
    fn of_entry(known: &Known) -> Self {
        let hosts = known.access["hosts"].as_object().into_iter().flatten();
        let named = |(name, entry): (&String, &Json)| NamedPlace {
            name: name.clone(),
            place: Place::new(&known.provider, entry["host"].clone()),
        };
        Self {
            kind: known.resource.trim_start_matches("ha_").to_owned(),
            name: known.name().replace('/', "_"),
            id: known.id.clone(),
            before: Some(known.clone()),
            hosts: hosts.map(named).collect(),
        }
    }

    fn new(kind: &str, name: &str, id: &str, hosts: Vec<NamedPlace>) -> Self {
        Self { kind: kind.to_owned(), name: name.to_owned(), id: plain_id(id), before: None, hosts }
    }

    fn holds_keys(&self) -> bool {
        [etcd::KIND, control_plane::KIND].contains(&self.kind.as_str())
    }

    fn has(&self, place: &Place) -> bool {
        let identity = place.identity();
        self.hosts.iter().any(|it| it.place.identity() == identity)
    }

    /// Returns true if a record has this resource's name or ID. The ID changes when a resource is created anew, and the name when a
    /// pool is renamed.
    fn matches(&self, record: &Record) -> bool {
        record.kind == self.kind && (record.name == self.name || plain_id(&record.id) == self.id)
    }
}

impl<'a> Survey<'a> {
    /// Starts a survey from the entries that the inventory has for one cluster.
    pub(super) fn of_entries(knowledge: &'a Knowledge, entries: &[Known]) -> Self {
        let leads: Vec<Lead> = entries.iter().map(Lead::of_entry).collect();
        let given = leads.iter().flat_map(|lead| &lead.hosts).map(|it| it.place.clone()).collect();
        Self { knowledge, given, named: Vec::new(), leads, answers: BTreeMap::new() }
    }

    /// Starts a survey from hosts that the user has named, without any entry of the inventory.
    pub(super) fn of_hosts(knowledge: &'a Knowledge, named: Vec<Place>) -> Self {
        Self { knowledge, given: named.clone(), named, leads: Vec::new(), answers: BTreeMap::new() }
    }

    /// Asks hosts until their records name no further one, and returns the entries of the resources.
    pub(super) async fn finish(mut self) -> Learned {
        loop {
            let unasked = self.unasked();
            let has_asked = !unasked.is_empty();
            self.ask_all(unasked).await;
            if !self.follow_records() && !has_asked {
                break;
            }
        }
        let mut entries: Vec<Known> = Vec::new();
        let mut unconfirmed = Vec::new();
        for lead in &self.leads {
            match entry::current(&self, lead).await {
                Some(new) if entries.iter().any(|it| it.id == new.id) => {}
                Some(new) => entries.push(new),
                None => unconfirmed.push(lead),
            }
        }
        unconfirmed.retain(|lead| !self.is_gone(lead, &entries));
        entries.extend(unconfirmed.into_iter().filter_map(|lead| lead.before.clone()));
        let failure = |it: NamedPlace| {
            Some((it.name, self.answers.get(&it.place.identity())?.as_ref().err()?.clone()))
        };
        let hosts = self.leads.iter().flat_map(|lead| lead.hosts.clone());
        let silent = hosts.chain(self.named_hosts()).filter_map(failure).collect();
        Learned { entries, silent }
    }

    pub(super) fn answer(&self, place: &Place) -> Option<&Answer> {
        self.answers.get(&place.identity())?.as_ref().ok()
    }

    /// Returns the records that the hosts of a resource have of it. If it was created anew, some may still have the former ID.
    pub(super) fn records<'s>(&'s self, lead: &'s Lead) -> Vec<Found<'s>> {
        let of_host = |on: &'s NamedPlace| {
            let records = &self.answer(&on.place)?.records;
            Some(Found { on, record: records.iter().find(|record| lead.matches(record))? })
        };
        let mut found: Vec<Found<'s>> = lead.hosts.iter().filter_map(of_host).collect();
        let complete = || found.iter().map(|it| it.record).filter(|record| record.complete);
        let rank = |one: &&Record| {
            (complete().filter(|other| other.id == one.id).count(), plain_id(&one.id) == lead.id)
        };
        let id = complete().max_by_key(rank).map(|record| record.id.clone());
        found.retain(|it| Some(&it.record.id) == id.as_ref());
        found
    }

    /// Returns true if a resource without records was destroyed. Hosts that have lost all their records prove nothing.
    fn is_gone(&self, lead: &Lead, confirmed: &[Known]) -> bool {
        let own = format!("{}-{}", lead.kind, lead.name);
        let has_only_others = |it: &NamedPlace| {
            self.answer(&it.place)
                .is_some_and(|it| !it.records.is_empty() && !it.names.contains(&own))
        };
        let is_successor = |new: &Known| {
            let is_namesake =
                |old: &Known| (&old.resource, old.name()) == (&new.resource, new.name());
            // An address alone proves nothing, because private addresses repeat behind different bastions.
            let shares_host = Lead::of_entry(new).hosts.iter().any(|it| lead.has(&it.place));
            let is_cleaned = || lead.hosts.iter().all(|it| self.answer(&it.place).is_some());
            lead.before.as_ref().is_some_and(is_namesake) && (shares_host || is_cleaned())
        };
        lead.hosts.iter().all(has_only_others) || confirmed.iter().any(is_successor)
    }

    fn named_hosts(&self) -> impl Iterator<Item = NamedPlace> {
        self.named.iter().map(|place| {
            let name = place.host["root"].as_str().unwrap_or(place.address()).to_owned();
            NamedPlace { name, place: place.clone() }
        })
    }

    /// Lists the hosts to ask next.
    fn unasked(&self) -> Vec<NamedPlace> {
        let is_asked = |it: &NamedPlace| self.answers.contains_key(&it.place.identity());
        let mut wanted: Vec<NamedPlace> = self.named_hosts().collect();
        for lead in &self.leads {
            let has_list =
                || self.records(lead).iter().any(|it| holders(&it.record.applied).is_none());
            let lacks_list = || lead.hosts.iter().take(POOL_SAMPLE).all(is_asked) && !has_list();
            let count =
                if lead.kind != node_pool::KIND || lacks_list() { usize::MAX } else { POOL_SAMPLE };
            wanted.extend(lead.hosts.iter().take(count).cloned());
        }
        // The first name of a machine is kept.
        let unasked = wanted.into_iter().rev().filter(|it| !is_asked(it));
        let unique: BTreeMap<_, _> = unasked.map(|it| (it.place.identity(), it)).collect();
        unique.into_values().collect()
    }

    async fn ask_all(&mut self, hosts: Vec<NamedPlace>) {
        let answers = join_all(hosts.iter().map(|it| ask(self.knowledge, it, None))).await;
        for (host, mut answer) in hosts.iter().zip(answers) {
            if let Err(Failure { unknown_key: Some(key), .. }) = &answer
                && self.knowledge.may_ask
                && trusts(host, key).await
            {
                answer = ask(self.knowledge, host, Some(&key.text)).await;
            }
            if answer.is_err() {
                answer = self.ask_with_other_key(host).await.map_or(answer, Ok);
            }
            // The records name this host again, and its key need not be confirmed twice.
            if let Some(key) = answer.as_ref().ok().and_then(|it| it.host.key())
                && host.place.host["host_key"].is_null()
            {
                let mut pinned = host.place.clone();
                pinned.host["host_key"] = key.into();
                self.given.push(pinned);
            }
            self.answers.insert(host.place.identity(), answer.map_err(|failure| failure.reason));
        }
    }

    /// Tries another key that the inventory has for a host, as it does after a plan of a cluster that was created anew. Only the key
    /// that works is kept.
    async fn ask_with_other_key(&mut self, host: &NamedPlace) -> Option<Answer> {
        let identity = host.place.identity();
        let differs = |it: &Place, from: &Place| {
            it.identity() == identity && it.host["host_key"] != from.host["host_key"]
        };
        let is_other_key =
            |it: &&Place| differs(it, &host.place) && it.host["host_key"].is_string();
        let place = self.given.iter().rfind(is_other_key)?.clone();
        let other = NamedPlace { name: host.name.clone(), place };
        let answer = ask(self.knowledge, &other, None).await.ok()?;
        self.given.retain(|it| !differs(it, &other.place));
        Some(answer)
    }

    /// Adds the resources and hosts that the records name. Returns true if there were any.
    fn follow_records(&mut self) -> bool {
        let mut hints: Vec<Lead> =
            self.named_hosts().flat_map(|it| self.resources_on(&it)).collect();
        let mut further_hosts = Vec::new();
        for lead in &self.leads {
            let found = self.records(lead);
            let listed = |it: &Found<'_>| self.follow(it.on, listed_hosts(it.record));
            further_hosts.push(found.iter().flat_map(listed).collect::<Vec<_>>());
            let newest = newest(&found.iter().map(|it| it.record).collect::<Vec<_>>());
            if let Some(newest) = found.iter().find(|it| Some(it.record) == newest) {
                let mut linked = self.links(*newest);
                let is_new = |link: &Lead| self.leads.iter().all(|it| it.kind != link.kind);
                linked.retain(|link| lead.holds_keys() || is_new(link));
                hints.extend(linked);
            }
            if lead.holds_keys() {
                hints.extend(found.iter().flat_map(|it| self.resources_on(it.on)));
            }
        }
        let mut has_news = false;
        for (lead, hosts) in self.leads.iter_mut().zip(further_hosts) {
            has_news |= add_hosts(lead, hosts);
        }
        for hint in hints {
            let is_same = |lead: &&mut Lead| lead.kind == hint.kind && lead.id == hint.id;
            if let Some(lead) = self.leads.iter_mut().find(is_same) {
                has_news |= add_hosts(lead, hint.hosts);
            } else {
                self.leads.push(hint);
                has_news = true;
            }
        }
        has_news
    }

    fn resources_on(&self, host: &NamedPlace) -> Vec<Lead> {
        let records = self.answer(&host.place).into_iter().flat_map(|answer| &answer.records);
        records.map(|it| Lead::new(&it.kind, &it.name, &it.id, vec![host.clone()])).collect()
    }

    /// Returns the resources that a record's resource uses, and the control planes that use an etcd cluster.
    fn links(&self, Found { on, record }: Found<'_>) -> Vec<Lead> {
        let mut links = Vec::new();
        for (attribute, kind) in [("etcd", etcd::KIND), ("control_plane", control_plane::KIND)] {
            let Some(access) = record.applied.get(attribute) else { continue };
            let hosts = access["hosts"].as_object().into_iter().flatten();
            if let (Some(name), Some(id)) = (access["name"].as_str(), access["id"].as_str()) {
                links.push(Lead::new(kind, name, id, self.follow(on, hosts)));
            }
        }
        let consumers = self.answer(&on.place).and_then(|it| it.consumers.get(&record.name));
        for (id, consumer) in
            consumers.filter(|_| record.kind == etcd::KIND).iter().flat_map(|it| &it.0)
        {
            let named = |(name, host): (&String, &Json)| {
                Some(NamedPlace { name: name.clone(), place: on.place.follow(host, &self.given)? })
            };
            let hosts = consumer.hosts.iter().filter_map(named).collect();
            links.push(Lead::new(control_plane::KIND, &consumer.name, id, hosts));
        }
        links
    }

    /// Returns how to reach the hosts that a record lists in `entries`. `on` is the host that has the record.
    pub(super) fn follow<'j>(
        &self,
        on: &NamedPlace,
        entries: impl Iterator<Item = (&'j String, &'j Json)>,
    ) -> Vec<NamedPlace> {
        let named = |(name, entry): (&String, &Json)| {
            Some(NamedPlace {
                name: name.clone(),
                place: on.place.follow(&entry["host"], &self.given)?,
            })
        };
        entries.filter_map(named).collect()
    }
}

/// Adds the hosts that `lead` does not have yet. Returns true if there were any.
fn add_hosts(lead: &mut Lead, hosts: Vec<NamedPlace>) -> bool {
    let count = lead.hosts.len();
    for host in hosts {
        if !lead.has(&host.place) {
            lead.hosts.push(host);
        }
    }
    count < lead.hosts.len()
}
