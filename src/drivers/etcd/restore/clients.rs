//! Stopping and starting of the API servers that use the cluster, during a restore.

use std::collections::BTreeSet;

use host::messages::FactsRequest;
use host::messages::service_request::Action;
use host::{HostError, Target};
use planner::etcd::restore::Clients;

use super::Restore;
use crate::drivers::control_plane::{
    api_server_unit, follow_older_data, is_at_rest, start_after_restore,
};
use crate::drivers::etcd::observe::consumers::{Consumer, Consumers, Recorded};
use crate::drivers::marks;
use crate::engine::{Fleet, FleetKey, chain, most_severe};

/// A function that returns the hosts of a recorded control plane, or `None` if the record does not allow connecting to them.
pub type ConnectFn<'a> = &'a (dyn Fn(&Consumer) -> Option<Fleet> + Send + Sync);

/// A control plane whose hosts are known.
#[derive(Debug)]
pub(super) struct Client {
    fleet: Fleet,
    /// The unit of its API servers.
    unit: String,
    /// The name of the control plane.
    name: String,
}

/// The change that a restore makes to the API servers.
#[derive(Clone, Copy)]
enum Change {
    Stop(Action),
    Start { generation: u64 },
}

impl Restore<'_, '_> {
    /// Finds the control planes that use the cluster, and checks whether their API servers run.
    pub(super) async fn observe_clients(&mut self) -> Clients {
        let Recorded { ids, details: Consumers(known) } =
            Recorded::on(self.cluster.observations.values());
        let lost = &self.cluster.run_config.lost_control_planes;
        let names: BTreeSet<String> = known.values().map(|it| it.name.clone()).collect();
        let mut found = Clients { all: &names - lost, ..Clients::default() };
        for id in ids {
            if !self.clients.contains_key(&id)
                && let Some(consumer) = known.get(&id)
                && let Some(fleet) = (self.reach)(consumer)
            {
                let (name, unit) = (consumer.name.clone(), api_server_unit(&consumer.name));
                self.clients.insert(id.clone(), Client { fleet, unit, name });
            }
            let Some(client) = self.clients.get(&id) else {
                found.unknown.insert(id);
                continue;
            };
            let (is_up, is_down, is_unobserved) = client.observe(&self.requested.destroyed).await;
            let name = client.name.clone();
            if is_up {
                found.up.insert(name.clone());
            }
            if is_down && !self.are_started {
                found.stopped.insert(name.clone());
            }
            if is_unobserved {
                found.unknown.insert(name);
            }
        }
        found.unknown.retain(|name| !lost.contains(name));
        found
    }

    /// Returns the control planes that are recorded on the cluster's hosts.
    pub(super) fn known_clients(&self) -> Consumers {
        Recorded::on(self.cluster.observations.values()).details
    }

    /// Stops the API servers. Without a quorum, it does not wait for a graceful shutdown: an API server could finish no request, and
    /// would wait for etcd until systemd kills it after 105 s.
    pub(super) async fn stop_clients(&mut self) -> Result<(), HostError> {
        let has_quorum = self.cluster.round.cluster().is_some();
        self.act_on_clients(Change::Stop(if has_quorum { Action::Stop } else { Action::End })).await
    }

    /// Starts the API servers, and records on their nodes that they need no restart for the restored generation. Those that are
    /// newer than the snapshot from before an upgrade are left to their control plane.
    pub(super) async fn start_clients(&mut self) -> Result<(), HostError> {
        // The configured generation may have been raised since this restore began.
        let begun = self.cluster.observations.values().filter_map(|it| it.progress().begun);
        let generation =
            begun.map(|it| it.generation).fold(self.requested.wanted.generation, u64::min);
        self.act_on_clients(Change::Start { generation }).await?;
        // The control plane resource checks whether the API servers become ready.
        self.are_started = true;
        Ok(())
    }

    /// Applies `change` to all API servers. Unreachable hosts are skipped, because the observation has already reported them.
    async fn act_on_clients(&mut self, change: Change) -> Result<(), HostError> {
        let upgrade = self.undone_upgrade(None);
        for client in self.clients.values_mut() {
            let minor = upgrade
                .as_ref()
                .filter(|it| it.control_plane == client.name)
                .map(|it| it.from_minor);
            let all: BTreeSet<FleetKey> = client.fleet.keys().cloned().collect();
            let (unit, name) = (client.unit.clone(), client.name.clone());
            let mut done = client
                .fleet
                .some(&all, async |_, host| match change {
                    Change::Start { generation } => {
                        if marks::read(&host).await?.own.is_some() {
                            return Ok(());
                        }
                        if let Some(minor) = minor
                            && !follow_older_data(&host, &name, minor).await?
                        {
                            return Ok(());
                        }
                        start_after_restore(&host, &name, generation).await
                    }
                    Change::Stop(action) => {
                        let seen = host.service(Action::Observe, &unit).await?;
                        if seen.is_some_and(|it| it.load == "loaded") {
                            // A reboot must not start an API server that is newer than the restored data.
                            if minor.is_some() {
                                host.service(Action::Disable, &unit).await?;
                            }
                            host.service(action, &unit).await?;
                        }
                        Ok(())
                    }
                })
                .await;
            // Release the locks: the control plane resource needs these hosts later in the same apply.
            client.fleet.release().await;
            done.retain(|key, it| match it {
                Err(error @ HostError::Unreachable { .. }) => {
                    tracing::warn!(host = %key, error = %chain(error), "skipping the API server on an unreachable host");
                    false
                }
                _ => true,
            });
            most_severe(done)?;
        }
        // A fleet cannot lock a host again after another run has, and two records may name the same hosts.
        self.clients.clear();
        Ok(())
    }
}

impl Client {
    /// Returns three flags: at least one API server is running, at least one is stopped, and at least one host is unreachable that
    /// is not among the `destroyed` machines.
    async fn observe(&self, destroyed: &[Target]) -> (bool, bool, bool) {
        let request = || FactsRequest { units: vec![self.unit.clone()], ..FactsRequest::default() };
        let answers = self.fleet.observe(async |_, host| host.facts(request()).await).await;
        let (mut is_up, mut is_down, mut is_unobserved) = (false, false, false);
        for (answer, target) in answers.into_values().zip(self.fleet.targets()) {
            match answer {
                Ok(facts) => {
                    let unit = facts.units.first();
                    let is_loaded = unit.is_some_and(|it| it.load == "loaded");
                    let is_at_rest = unit.is_none_or(is_at_rest);
                    is_up |= !is_at_rest;
                    is_down |= is_loaded && is_at_rest;
                }
                Err(_) => is_unobserved |= !destroyed.iter().any(|it| it.is_same_location(&target)),
            }
        }
        (is_up, is_down, is_unobserved)
    }
}
