//! The control planes that use a cluster, as recorded on its hosts, and the check that they have switched to a new CA.

use std::collections::BTreeMap;
use std::fmt;

pub use formats::consumers::Consumer;
pub(in crate::actions) use formats::consumers::Consumers;
use futures_util::future::BoxFuture;
use planner::pki::Certificate;
use planner::pki::rotation::RotationError;

use super::{ConnectFn, HostObservation, RunConfig};
use crate::actions::ca_rotation::Clients;
use crate::actions::control_plane::depends_on_other_ca;

/// A function that connects to the nodes of a control plane. The wrapper implements `Debug`.
#[derive(Clone, Copy)]
pub(super) struct Connector<'a>(pub(super) ConnectFn<'a>);

impl fmt::Debug for Connector<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

/// The control planes that the hosts of a cluster have recorded.
pub(super) struct RecordedClients<'a> {
    pub(super) observations: &'a BTreeMap<String, HostObservation>,
    pub(super) run_config: &'a RunConfig,
    pub(super) connector: Connector<'a>,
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
        let ours = || self.observations.values().filter(|it| it.is_ours());
        let known: BTreeMap<_, _> = ours().flat_map(|it| &it.known.0).collect();
        // Keyed by name, because a control plane that was recovered without its state is recorded under two IDs.
        let unknown = ours().flat_map(|it| &it.consumers).filter(|it| !known.contains_key(it));
        let mut has_answered: BTreeMap<&String, bool> = unknown.map(|it| (it, false)).collect();
        for consumer in known.into_values() {
            let (name, cluster) = (&consumer.name, &self.run_config.own.id);
            let has_answered = has_answered.entry(name).or_default();
            let Some(fleet) = (self.connector.0)(consumer) else { continue };
            let answers =
                fleet.observe(async |_, host| depends_on_other_ca(&host, name, cluster, ca).await);
            for (node, answer) in answers.await {
                match answer {
                    Ok(true) => {
                        return Err(RotationError::ClientBehind { name: name.clone(), node });
                    }
                    Ok(false) => *has_answered = true,
                    Err(error) => {
                        tracing::warn!(host = node, %error, "cannot check which etcd CA the node uses");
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
