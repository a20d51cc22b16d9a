//! The control planes that use a cluster, as recorded on its hosts, and the check that they have switched to a new CA.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use formats::consumers::Consumer;
pub(crate) use formats::consumers::Consumers;
use futures_util::future::BoxFuture;
use host::Target;
use planner::pki::rotation::{MAIN, RotationError};
use planner::pki::{Certificate, chain};

use crate::drivers::ca_rotation::{Clients, Rotation};
use crate::drivers::control_plane::depends_on_other_ca;
use crate::drivers::etcd::{ConnectFn, HostObservation, RunConfig};
use crate::engine::FleetKey;

/// A function that connects to the nodes of a control plane. The wrapper implements `Debug`.
#[derive(Clone, Copy)]
pub(crate) struct Connector<'a>(pub(crate) ConnectFn<'a>);

impl fmt::Debug for Connector<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

/// The control planes that any host of a cluster has recorded.
pub(crate) struct Recorded {
    pub(crate) ids: BTreeSet<String>,
    /// The names and nodes of those control planes. An interrupted registration leaves an ID without them.
    pub(crate) details: Consumers,
}

impl Recorded {
    pub(crate) fn on<'a>(hosts: impl Iterator<Item = &'a HostObservation>) -> Self {
        let mut recorded = Self { ids: BTreeSet::new(), details: Consumers::default() };
        for host in hosts.filter(|it| it.is_ours()) {
            recorded.ids.extend(host.consumers.iter().cloned());
            recorded.details.0.extend(host.known.0.clone());
        }
        recorded
    }

    /// Returns the name of a control plane, or its ID if no host knows the name.
    pub(crate) fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.details.0.get(id).map_or(id, |consumer| &consumer.name)
    }
}

/// Lists the names of the control planes that the hosts have recorded.
pub fn control_planes(observations: &BTreeMap<FleetKey, HostObservation>) -> BTreeSet<String> {
    let consumers = Recorded::on(observations.values()).details.0;
    consumers.into_values().map(|consumer| consumer.name).collect()
}

/// The recorded control planes, for the check that precedes the end of a CA rotation.
pub(crate) struct RecordedClients<'a> {
    pub(crate) observations: &'a BTreeMap<FleetKey, HostObservation>,
    pub(crate) run_config: &'a RunConfig,
    pub(crate) connector: Connector<'a>,
}

impl Clients for RecordedClients<'_> {
    fn check<'a>(&'a self, ca: &'a Certificate) -> BoxFuture<'a, Result<(), RotationError>> {
        Box::pin(self.ask_nodes(ca))
    }
}

impl RecordedClients<'_> {
    /// Checks on the nodes of each control plane that it needs no other CA than `ca`.
    ///
    /// One node that answers is enough: an apply of the control plane repairs a node that returns later.
    ///
    /// # Errors
    /// A node depends on the previous CA, or no node of a control plane answers.
    async fn ask_nodes(&self, ca: &Certificate) -> Result<(), RotationError> {
        let Recorded { ids, details: Consumers(known) } = Recorded::on(self.observations.values());
        // Keyed by name, because a control plane that was recovered without its state is recorded under two IDs.
        let unknown = ids.iter().filter(|it| !known.contains_key(*it));
        let mut has_answered: BTreeMap<&String, bool> = unknown.map(|it| (it, false)).collect();
        for consumer in known.values() {
            let (name, cluster) = (&consumer.name, &self.run_config.own.id);
            let has_answered = has_answered.entry(name).or_default();
            let Some(fleet) = (self.connector.0)(consumer) else { continue };
            let answers =
                fleet.observe(async |_, host| depends_on_other_ca(&host, name, cluster, ca).await);
            for (node, answer) in answers.await {
                match answer {
                    Ok(true) => {
                        return Err(RotationError::ClientBehind {
                            name: name.clone(),
                            node: node.to_string(),
                        });
                    }
                    Ok(false) => *has_answered = true,
                    Err(error) => {
                        tracing::warn!(host = %node, %error, "cannot check which etcd CA the node uses");
                    }
                }
            }
        }
        match has_answered.into_iter().find(|it| !it.1) {
            Some((name, _)) if !self.run_config.clients_trust_new_ca => {
                Err(RotationError::ClientUnreachable(name.clone()))
            }
            _ => Ok(()),
        }
    }
}

/// Makes the check that precedes the end of a CA rotation, for a plan.
///
/// # Errors
/// A node depends on the previous CA, or no node of a control plane answers.
pub async fn check_clients(
    observations: &BTreeMap<FleetKey, HostObservation>,
    run_config: &RunConfig,
    connect: ConnectFn<'_>,
) -> Result<(), RotationError> {
    let ring = Rotation::latest(observations.values().map(|it| &it.ca_rotation)).ring;
    let newest = ring.cas.get(MAIN).and_then(|it| chain::path(&it.newest).into_iter().next());
    let Some(newest) = newest else { return Ok(()) };
    RecordedClients { observations, run_config, connector: Connector(connect) }
        .ask_nodes(&newest)
        .await
}

/// Lists the control planes whose API servers a restore could not stop, for a plan. Those on `lost` machines need no stopping.
pub async fn unreachable_clients(
    observations: &BTreeMap<FleetKey, HostObservation>,
    connect: ConnectFn<'_>,
    lost: &[Target],
) -> Vec<String> {
    let Recorded { ids, details: Consumers(known) } = Recorded::on(observations.values());
    let mut found = BTreeSet::new();
    for id in &ids {
        let Some((consumer, fleet)) = known.get(id).and_then(|it| Some((it, connect(it)?))) else {
            found.insert(id.clone());
            continue;
        };
        let answers = fleet.observe(async |_, _| Ok(())).await.into_values();
        let is_lost = |host: &Target| lost.iter().any(|it| it.is_same_location(host));
        if answers.zip(fleet.targets()).any(|(answer, host)| answer.is_err() && !is_lost(&host)) {
            found.insert(consumer.name.clone());
        }
    }
    found.into_iter().collect()
}
