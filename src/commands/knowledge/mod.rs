//! Brings a command's knowledge of a cluster up to date (ADR 0037). The local inventory only says which hosts to ask, and the records on
//! those hosts say what the cluster consists of.
//!
//! `selection` chooses among the clusters of the inventory. `survey` asks their hosts, and follows the records to further hosts. `places`
//! makes the hosts in a record reachable with the local logins, and `entry` turns the records of a resource into its new entry.
//! `answer` reads the records of a single host.

mod answer;
mod entry;
mod places;
pub(super) mod selection;
mod survey;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use planner::health::Unusable;
use serde_json::Value as Json;
use tfplugin::diagnostics::Diagnostics;

use self::places::Place;
use self::survey::Survey;
use crate::drivers::local_file::remove_file;
use crate::provider::inventory::{Inventory, Known};
use crate::provider::{Client, from_saved_settings};

/// The inventory of the user, and the connections that one command has opened.
pub(super) struct Knowledge {
    pub(super) inventory: Inventory,
    /// One client for each set of login settings, so that a dead host is waited for only once.
    clients: RefCell<BTreeMap<String, Arc<Client>>>,
    /// True if the user may be asked about an unknown host key. Otherwise such a host counts as unreachable.
    may_ask: bool,
}

/// The result of `connect`.
pub(super) struct Learned {
    pub(super) entries: Vec<Known>,
    /// The hosts that have not answered, by their names.
    pub(super) silent: BTreeMap<String, Unusable>,
}

impl Knowledge {
    pub(super) fn of_user() -> io::Result<Self> {
        Ok(Self { inventory: Inventory::of_user()?, clients: RefCell::default(), may_ask: true })
    }

    /// Rules out questions, for a command whose output the user may not see.
    pub(super) fn without_questions(self) -> Self {
        Self { may_ask: false, ..self }
    }

    /// Returns the client for the login settings of an entry.
    pub(super) fn client(&self, provider: &Json) -> Result<Arc<Client>, Diagnostics> {
        let key = provider.to_string();
        if let Some(client) = self.clients.borrow().get(&key) {
            return Ok(Arc::clone(client));
        }
        let client = Arc::new(from_saved_settings(provider)?);
        self.clients.borrow_mut().insert(key, Arc::clone(&client));
        Ok(client)
    }

    /// Reads the inventory, which must not be empty.
    pub(super) fn known(&self) -> io::Result<Vec<Known>> {
        let known = self.inventory.all()?;
        let text = "No cluster is known for this user on this machine. Run `terraform-provider-ha connect HOST` or `terraform plan` first.";
        if known.is_empty() { Err(io::Error::other(text)) } else { Ok(known) }
    }

    /// Returns the current entries of the cluster with this name, or of the only one.
    pub(super) async fn cluster(&self, name: Option<&str>) -> io::Result<Vec<Known>> {
        let entries = self.update(selection::select(self.known()?, name)?).await;
        selection::refuse_namesakes(&entries)?;
        Ok(entries)
    }

    /// Like [`Self::cluster`], but without a name it returns the entries of all clusters.
    pub(super) async fn clusters(&self, name: Option<&str>) -> io::Result<Vec<Known>> {
        let clusters = match name {
            Some(_) => vec![selection::select(self.known()?, name)?],
            None => selection::clusters(self.known()?),
        };
        Ok(self.update_all(clusters).await)
    }

    /// Calls [`Self::update`] for several clusters concurrently.
    pub(super) async fn update_all(&self, clusters: Vec<Vec<Known>>) -> Vec<Known> {
        let updates = clusters.into_iter().map(|entries| self.update(entries));
        let mut entries = futures_util::future::join_all(updates).await.concat();
        // An external etcd with a name of its own looks like a second cluster, until the records of both lead to each other.
        let mut seen = BTreeSet::new();
        entries.retain(|it| seen.insert((it.resource.clone(), it.id.clone())));
        entries
    }

    /// Asks the hosts of one cluster what it consists of now, and saves the answer. A resource of which no host has a record stays as
    /// it was known.
    pub(super) async fn update(&self, before: Vec<Known>) -> Vec<Known> {
        let entries = Box::pin(Survey::of_entries(self, &before).finish()).await.entries;
        for old in &before {
            if entries.iter().all(|new| (&new.resource, &new.id) != (&old.resource, &old.id)) {
                self.forget(old);
            }
        }
        for new in entries.iter().filter(|new| !before.contains(new)) {
            // The next command asks the hosts again anyway.
            let _ = self.inventory.save(new);
        }
        entries
    }

    /// Finds the clusters that `hosts` belong to, and saves them in the inventory with the login settings in `provider`.
    pub(super) async fn connect(&self, provider: &Json, hosts: &[Json]) -> io::Result<Learned> {
        let places = hosts.iter().map(|host| Place::new(provider, host.clone())).collect();
        let learned = Box::pin(Survey::of_hosts(self, places).finish()).await;
        for entry in &learned.entries {
            self.inventory.save(entry)?;
        }
        Ok(learned)
    }

    /// Removes an entry, with the certificate that is cached for it.
    pub(super) fn forget(&self, known: &Known) {
        self.inventory.forget(&known.resource, &known.id);
        // A certificate that stays expires within a day.
        let cache = self.inventory.credentials_path(known);
        let _ = remove_file(&cache.with_extension("lock"));
        let _ = remove_file(&cache);
    }
}
