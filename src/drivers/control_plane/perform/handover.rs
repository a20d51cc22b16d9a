//! The handover of the leader leases before planned work stops a controller, or the API server that it uses.
//!
//! A controller manager keeps its lease when it exits, so no standby would take over for 15 s. The functions need only the name of the
//! control plane. If they cannot identify a leader or free its lease, the lease expires as usual.

use std::time::Duration;

use clients::kubernetes::{Api, Credentials, controller_address, holder_host};
use host::messages::service_request::Action;
use host::messages::{FactsRequest, Unit};
use host::{Host, HostError, Locked};
use planner::control_plane::Component;
use planner::name::ClusterName;
use tokio::time::timeout;

use crate::drivers::control_plane::ControlPlane;
use crate::drivers::control_plane::access::api_server::{credentials, is_at_rest};
use crate::drivers::kubernetes_client::Server;
use crate::engine::{FleetKey, poll_until};

/// The two components that elect a leader.
pub(crate) const CONTROLLERS: [Component; 2] = [Component::ControllerManager, Component::Scheduler];

/// The time limit for finding the leaders on a host.
const LOOKUP_LIMIT: Duration = Duration::from_secs(10);

/// The maximum wait for a standby to take over. It tries every 2 to 4.4 s.
const TAKEOVER_LIMIT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of attempts to free a lease. A last renewal may still be under way, and the API server closes some connections.
const ATTEMPTS: usize = 3;

/// The leaders on one host, and the access to the API server there.
struct Leaders {
    server: Server,
    credentials: Credentials,
    /// Each leading component with its unit, and its identity in the lease.
    found: Vec<(Component, String, String)>,
}

/// Stops those of `components` that lead on this host, and frees their leases. The caller starts them again, or removes them.
pub(crate) async fn stop_leaders(
    host: &Locked,
    name: &ClusterName,
    components: &[Component],
) -> Result<(), HostError> {
    match Leaders::find(host, name, components).await {
        Some(leaders) => leaders.stop(host).await,
        None => Ok(()),
    }
}

/// Makes the leaders on this host standbys, so that its API server can be stopped.
pub(crate) async fn move_leaders(host: &Locked, name: &ClusterName) -> Result<(), HostError> {
    let Some(leaders) = Leaders::find(host, name, &CONTROLLERS).await else { return Ok(()) };
    leaders.stop(host).await?;
    if timeout(TAKEOVER_LIMIT, leaders.await_successors(host)).await.is_err() {
        tracing::warn!(host = %host.name(), "no other node has taken over the leader leases");
    }
    for (_, unit, _) in &leaders.found {
        host.service(Action::Start, unit).await?;
    }
    Ok(())
}

impl ControlPlane<'_> {
    /// Frees the expired leases of those `components` that run on no node, such as the leases in the snapshot of a migration.
    pub(crate) async fn free_abandoned_leases(&self, components: &[Component]) {
        let is_down = |key: &FleetKey, it: Component| {
            self.observations.get(key).is_some_and(|seen| seen.facts.part(it).unit.is_down())
        };
        let mut abandoned = CONTROLLERS.to_vec();
        abandoned.retain(|it| {
            components.contains(it) && self.layouts.keys().all(|key| is_down(key, *it))
        });
        if abandoned.is_empty() {
            return;
        }
        let free = async {
            let Some(api) = self.ask_any_server(|api| async { Some(api) }).await else { return };
            for component in abandoned {
                if let Err(error) = api.release_expired_lease(component.program()).await {
                    tracing::warn!(%component, %error, "cannot free the leader lease; waiting for it to expire");
                }
            }
        };
        let _ = timeout(LOOKUP_LIMIT, Box::pin(free)).await;
    }
}

impl Leaders {
    /// Returns `None` if none of the components leads on this host, or if the API server there does not answer.
    async fn find(host: &Host, name: &ClusterName, components: &[Component]) -> Option<Self> {
        let find = async {
            let all = [Component::ApiServer].iter().chain(components);
            let units = all.map(|it| format!("{}-{name}.service", it.program())).collect();
            let facts = host.facts(FactsRequest { units, ..FactsRequest::default() }).await.ok()?;
            let (server, controllers) = facts.units.split_first()?;
            let server = Server::started_with(&server.arguments)?;
            let mut leaders = Self {
                server,
                credentials: credentials(host, name).await.ok()?,
                found: Vec::new(),
            };
            for (component, unit) in components.iter().zip(controllers) {
                // Hosts may share a name, so only the process knows for sure. It is asked second: if it has taken the lease in
                // between, the identity is that of a former leader, whose lease is never freed.
                if let Some(holder) = leaders.holder(host, *component).await
                    && holder_host(&holder) == facts.hostname
                    && leaders.leads(host, *component, unit).await == Some(true)
                {
                    leaders.found.push((*component, unit.name.clone(), holder));
                }
            }
            Some(leaders).filter(|it| !it.found.is_empty())
        };
        timeout(LOOKUP_LIMIT, Box::pin(find)).await.ok().flatten()
    }

    async fn open(&self, host: &Host) -> Option<Api> {
        self.server.open(host, &self.credentials).await?.ok()
    }

    async fn holder(&self, host: &Host, component: Component) -> Option<String> {
        Some(self.open(host).await?.lease(component.program()).await.ok()??.holder)
    }

    async fn leads(&self, host: &Host, component: Component, unit: &Unit) -> Option<bool> {
        let at = controller_address(component.program(), &unit.arguments)?;
        let stream = host.forward(&at.to_string()).await.ok()?;
        let api = Api::open(stream, at.ip(), &self.credentials.for_any_server()).await.ok()?;
        api.is_leader(component.program()).await.ok()
    }

    async fn stop(&self, host: &Locked) -> Result<(), HostError> {
        for (component, unit, holder) in &self.found {
            tracing::info!(host = %host.name(), %component, "handing over the leader lease");
            let has_exited =
                host.service(Action::Stop, unit).await?.is_some_and(|it| is_at_rest(&it));
            if !has_exited || !self.release(host, *component, holder).await {
                tracing::warn!(host = %host.name(), %component, "cannot free the leader lease; waiting for it to expire");
            }
        }
        Ok(())
    }

    /// Frees a lease, unless its holder has done so. Returns false if every attempt has failed.
    async fn release(&self, host: &Host, component: Component, holder: &str) -> bool {
        for _ in 0..ATTEMPTS {
            if let Some(api) = self.open(host).await
                && api.release_lease(component.program(), holder).await.is_ok()
            {
                return true;
            }
        }
        false
    }

    async fn await_successors(&self, host: &Host) {
        for (component, _, previous) in &self.found {
            let has_successor =
                async || self.holder(host, *component).await.is_some_and(|it| it != *previous);
            poll_until(POLL_INTERVAL, has_successor).await;
        }
    }
}
