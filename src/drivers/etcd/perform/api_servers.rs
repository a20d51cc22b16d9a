//! Observation, trial and restart of the API servers that use the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host::HostError;
use planner::Next;
use planner::etcd::{ApiServer, ControlPlane, Observed, Refusal, needs_api_servers};
use planner::trial::{Check, Outcomes};
use tokio::time::sleep;

use crate::drivers::control_plane::{observe_api_server, restart_api_server, try_api_server};
use crate::drivers::etcd::{Consumer, EtcdCluster};
use crate::engine::{Failures, FleetKey, World as _, chain};

/// The number of further observations before a removal is refused. After a change of etcd, an API server may be unready for a moment,
/// and a proxy needs a few seconds to check a new member.
const RETRIES: usize = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl EtcdCluster<'_> {
    /// Adds the API servers to `observed` if the next step takes down a serving member. Contacts no host otherwise.
    pub(crate) async fn observe_api_servers(&mut self, observed: &mut Observed) {
        if !matches!(self.next(observed), Next::Act(step) if needs_api_servers(observed, &step)) {
            return;
        }
        observed.control_planes = self.control_planes().await;
        for _ in 0..RETRIES {
            if !matches!(
                self.next(observed),
                Next::Refuse(Refusal::StrandsApiServer { .. } | Refusal::StrandsProxy { .. })
            ) {
                break;
            }
            sleep(RETRY_DELAY).await;
            observed.control_planes = self.control_planes().await;
        }
    }

    /// Has each running API server that uses the cluster make a write. One whose host does not answer is left out, because no change of
    /// etcd causes that.
    pub(crate) async fn try_api_servers(&self) -> Outcomes {
        let mut outcomes = Outcomes::new();
        for (id, consumer) in self.recorded_consumers() {
            let Some(fleet) = (self.connector.0)(&consumer) else { continue };
            // No change is due on these hosts, so the apply does not warn of a silent one.
            let fleet = fleet.reporting_to(Failures::default());
            let unreachable = self.unreachable_nodes.get(&id);
            let nodes =
                consumer.hosts.keys().filter(|it| unreachable.is_none_or(|all| !all.contains(*it)));
            let nodes: BTreeSet<FleetKey> = nodes.map(FleetKey::from).collect();
            let (name, cluster) = (&consumer.name, &self.run_config.own.id);
            let answers = fleet.observe_some(&nodes, async |_, host| {
                Box::pin(try_api_server(&host, name, cluster)).await
            });
            for (node, answer) in answers.await {
                let check =
                    Check::ClientWrite { control_plane: name.clone(), node: node.to_string() };
                outcomes.extend(answer.ok().flatten().map(|outcome| (check, outcome)));
            }
        }
        outcomes
    }

    /// Restarts one API server gracefully, and waits until it serves.
    pub(crate) async fn restart_consumer(&mut self, id: &str, node: &str) -> Result<(), HostError> {
        let Some(consumer) = self.recorded_consumers().remove(id) else { return Ok(()) };
        let Some(mut fleet) = (self.connector.0)(&consumer) else { return Ok(()) };
        let name = &consumer.name;
        let done = fleet.one(node, async |_, host| Box::pin(restart_api_server(&host, name)).await);
        let done = done.await;
        // The control plane resource needs this lock later in the same apply.
        fleet.release().await;
        done.map(drop)
    }

    /// Returns the control planes that are recorded on the cluster's hosts, by resource ID.
    fn recorded_consumers(&self) -> BTreeMap<String, Consumer> {
        let ours = self.observations.values().filter(|it| it.is_ours());
        ours.flat_map(|it| it.known.0.clone()).collect()
    }

    async fn control_planes(&mut self) -> Vec<ControlPlane> {
        let mut found = Vec::new();
        for (id, consumer) in self.recorded_consumers() {
            found.push(self.control_plane(id, &consumer).await);
        }
        found
    }

    /// Observes the API servers and proxies of a control plane. An unreachable node is tried only once in a run.
    async fn control_plane(&mut self, id: String, consumer: &Consumer) -> ControlPlane {
        let mut found = ControlPlane {
            id,
            name: consumer.name.clone(),
            nodes: consumer.hosts.len(),
            api_servers: BTreeMap::new(),
            known_with_proxy: 0,
            proxies: BTreeMap::new(),
        };
        let Some(fleet) = (self.connector.0)(consumer) else { return found };
        let unreachable = self.unreachable_nodes.entry(found.id.clone()).or_default();
        let nodes: BTreeSet<FleetKey> = consumer
            .hosts
            .keys()
            .filter(|it| !unreachable.contains(*it))
            .map(FleetKey::from)
            .collect();
        let (name, cluster) = (&consumer.name, &self.run_config.own.id);
        let answers = fleet.observe_some(&nodes, async |_, host| {
            Box::pin(observe_api_server(&host, name, cluster)).await
        });
        for (node, answer) in answers.await {
            match answer {
                Ok(Some(it)) => {
                    found.proxies.extend(it.proxy.map(|passing| (node.to_string(), passing)));
                    let (is_known, in_unit) = (it.is_known, it.in_unit);
                    match it.running {
                        _ if !it.serves => {}
                        Some(running) => drop(
                            found
                                .api_servers
                                .insert(node.to_string(), ApiServer { is_known, running, in_unit }),
                        ),
                        None => found.known_with_proxy += usize::from(is_known),
                    }
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(host = %node, error = %chain(&error), "cannot check which etcd members the API server uses");
                    if matches!(error, HostError::Unreachable { .. }) {
                        unreachable.insert(node.to_string());
                    }
                }
            }
        }
        found
    }
}
