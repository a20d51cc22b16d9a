//! Brings a command's knowledge of a cluster up to date (ADR 0037). The local inventory only says which hosts to ask, and the records on
//! those hosts say what the cluster consists of.
//!
//! `selection` chooses the entries of one cluster in the inventory. `discovery` starts from them, and repeats two steps: it asks the
//! hosts of each `candidate` resource for their records (`answers`), and adds the hosts and resources that those records mention.
//! `login` decides how to log in to such a host. At the end, `members` chooses the current hosts of each resource, and `entry` builds
//! its new entry.

mod answers;
mod candidate;
mod discovery;
mod entry;
mod login;
mod members;
pub(super) mod selection;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use planner::health::Unusable;
use serde_json::Value as Json;
use tfplugin::diagnostics::Diagnostics;

use self::discovery::Discovery;
use self::login::Login;
use crate::drivers::local_file::remove_file;
use crate::drivers::records::HostObject;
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

/// The result of a discovery.
pub(super) struct Discovered {
    pub(super) entries: Vec<Known>,
    /// The hosts that have not answered, by their names.
    pub(super) unreachable: BTreeMap<String, Unusable>,
}

impl Knowledge {
    pub(super) fn of_user() -> io::Result<Self> {
        Ok(Self { inventory: Inventory::of_user()?, clients: RefCell::default(), may_ask: true })
    }

    /// Disables questions about host keys, for a command whose output the user may not see.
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
        selection::refuse_duplicate_names(&entries)?;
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

    /// Asks the hosts of one cluster what it consists of now, and updates the inventory. A resource of which no record is found keeps
    /// its entry, unless it is seen to be gone.
    pub(super) async fn update(&self, saved: Vec<Known>) -> Vec<Known> {
        let current = Box::pin(Discovery::from_entries(self, &saved).run()).await.entries;
        for entry in &saved {
            let still_exists =
                current.iter().any(|it| it.resource == entry.resource && it.id == entry.id);
            if !still_exists {
                self.forget(entry);
            }
        }
        for entry in &current {
            if !saved.contains(entry) {
                // A failed write is harmless, because the next command asks the hosts again.
                let _ = self.inventory.save(entry);
            }
        }
        current
    }

    /// Finds the clusters that `hosts` belong to, and saves them in the inventory with the login settings in `provider`.
    pub(super) async fn connect(
        &self,
        provider: &Json,
        hosts: Vec<HostObject>,
    ) -> io::Result<Discovered> {
        let logins = hosts.into_iter().map(|host| Login::new(provider, host)).collect();
        let discovered = Box::pin(Discovery::from_command_line(self, logins).run()).await;
        for entry in &discovered.entries {
            self.inventory.save(entry)?;
        }
        Ok(discovered)
    }

    /// Removes an entry, with the certificate that is cached for it.
    pub(super) fn forget(&self, known: &Known) {
        self.inventory.forget(&known.resource, &known.id);
        // If the removal fails, the certificate expires within a day.
        let cache = self.inventory.credentials_path(known);
        let _ = remove_file(&cache.with_extension("lock"));
        let _ = remove_file(&cache);
    }
}
