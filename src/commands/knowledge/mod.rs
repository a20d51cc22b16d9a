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
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use host::Target;
use planner::health::Unusable;
use serde_json::Value as Json;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;

use self::candidate::hosts_of;
use self::discovery::Discovery;
use self::login::Login;
use crate::drivers::local_file::remove_file;
use crate::drivers::records::HostObject;
use crate::provider::host_model::{HostModel, target};
use crate::provider::inventory::{Inventory, Known};
use crate::provider::{Client, from_saved_settings};

/// The inventory of the user, and the connections that one command has opened.
pub(super) struct Knowledge {
    pub(super) inventory: Inventory,
    /// One client for each set of login settings, so that a dead host is waited for only once.
    clients: RefCell<BTreeMap<String, Arc<Client>>>,
    /// The entries that this command has built, including those of neighbouring clusters.
    discovered: RefCell<Vec<Known>>,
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
        Ok(Self::new(Inventory::of_user()?))
    }

    fn new(inventory: Inventory) -> Self {
        Self {
            inventory,
            clients: RefCell::default(),
            discovered: RefCell::default(),
            may_ask: true,
        }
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
        selection::select(&self.clusters(name).await?, name)
    }

    /// Returns the current entries of the clusters with this name, or of all clusters.
    pub(super) async fn clusters(&self, name: Option<&str>) -> io::Result<Vec<Known>> {
        Ok(self.update_all(selection::named(&self.known()?, name)?).await)
    }

    /// Calls [`Self::update`] for several clusters concurrently.
    pub(super) async fn update_all(&self, clusters: Vec<Vec<Known>>) -> Vec<Known> {
        // Clusters of one name are updated together, because one of them may have replaced the other.
        let mut by_name = BTreeMap::<String, Vec<Vec<Known>>>::new();
        for cluster in clusters {
            by_name.entry(selection::name(&cluster).to_owned()).or_default().push(cluster);
        }
        let updates = by_name.values().map(|clusters| self.update(selection::union(clusters)));
        selection::union(&futures_util::future::join_all(updates).await)
    }

    /// Asks the hosts of one cluster what it consists of now, and updates the inventory. A resource of which no record is found keeps
    /// its entry, unless it is seen to be gone. Other clusters on the same hosts are not added.
    async fn update(&self, saved: Vec<Known>) -> Vec<Known> {
        let found = Box::pin(Discovery::from_entries(self, &saved).run()).await.entries;
        for entry in saved.iter().filter(|entry| !found.iter().any(|it| it.is(entry))) {
            self.forget(entry);
        }
        let current = selection::without_neighbours(&found, &saved);
        for entry in &current {
            if !saved.contains(entry) {
                // A failed write is harmless, because the next command asks the hosts again.
                let _ = self.inventory.save(entry);
            }
        }
        self.discovered.borrow_mut().extend(found);
        current
    }

    /// Lists the logins for the hosts of all clusters, with their pinned keys.
    fn logins(&self) -> Vec<Login> {
        let saved = self.inventory.all().unwrap_or_default();
        let discovered = self.discovered.borrow();
        discovered.iter().chain(&saved).flat_map(hosts_of).map(|host| host.login).collect()
    }

    /// Returns the target for a host of another cluster, which a record on a host of `cluster` lists.
    pub(super) fn neighbour(
        &self,
        cluster: &[Known],
        name: &str,
        recorded: &HostObject,
    ) -> Option<Target> {
        let source = cluster.iter().flat_map(hosts_of).next()?.login;
        let login = source.derive(recorded, &self.logins())?;
        let client = self.client(&login.provider).ok()?;
        let model = HostModel::from_stored(&login.host).ok()?;
        target(&model, name, &Path::root("host"), &client, None).ok()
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
