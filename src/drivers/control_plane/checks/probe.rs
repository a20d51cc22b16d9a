//! The API servers as an operation sees them, which knows only the name of the control plane and its hosts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clients::kubernetes::Api;
use host::messages::FactsRequest;
use host::{Host, HostError, Hosts, Target};
use planner::name::ClusterName;
use planner::undecryptable::UndecryptableSecret;
use tokio::time::timeout;

use crate::drivers::control_plane::access::api_server::credentials;
use crate::drivers::control_plane::layout::api_server_unit;
use crate::drivers::control_plane::observe::cluster::{holders, undecryptable_secret};
use crate::drivers::control_plane::observe::readiness::open_if_ready;
use crate::drivers::control_plane::{Access, KIND, Session, discover};
use crate::drivers::kubernetes_client::Server;
use crate::drivers::records::read_current;
use crate::drivers::seen;
use crate::engine::{Fleet, FleetKey};

/// The time limit for the questions to an API server.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// An API server that is ready.
#[derive(Clone, Debug)]
pub(crate) struct ReadyServer {
    pub(crate) address: SocketAddr,
    /// True if the controller managers and the schedulers each have a leader.
    pub(crate) has_leaders: bool,
    pub(crate) undecryptable: Option<UndecryptableSecret>,
}

/// Returns the units of a node in the order in which they are stopped. The renewal of certificates keeps running.
pub(crate) fn units(name: &ClusterName) -> Vec<String> {
    let [server, manager, scheduler, _, proxy] = super::health::units(name);
    vec![scheduler, manager, server, proxy]
}

/// Connects to the API server on a host. Returns its address and the connection, or `None` unless it is ready.
pub(crate) async fn open_ready_server(
    host: &Host,
    name: &ClusterName,
) -> Result<Option<(SocketAddr, Api)>, HostError> {
    let Some(server) = running_server(host, name).await? else { return Ok(None) };
    let credentials = credentials(host, name).await?;
    let api = Box::pin(timeout(ANSWER_LIMIT, open_if_ready(host, server, &credentials))).await;
    Ok(api.ok().flatten().map(|api| (server.at, api)))
}

/// Asks the API server on a host. Returns `None` unless it is ready.
pub(crate) async fn ready_server(
    host: &Host,
    name: &ClusterName,
) -> Result<Option<ReadyServer>, HostError> {
    let Some((address, api)) = open_ready_server(host, name).await? else { return Ok(None) };
    let (holders, undecryptable) =
        tokio::join!(timeout(ANSWER_LIMIT, holders(&api)), undecryptable_secret(&api));
    let has_leaders = holders.ok().flatten().is_some_and(|all| all.iter().all(Option::is_some));
    Ok(Some(ReadyServer { address, has_leaders, undecryptable }))
}

async fn running_server(host: &Host, name: &ClusterName) -> Result<Option<Server>, HostError> {
    let units = vec![api_server_unit(name.as_str())];
    let facts = host.facts(FactsRequest { units, ..FactsRequest::default() }).await?;
    Ok(facts.units.first().and_then(|unit| Server::started_with(&unit.arguments)))
}

/// Opens a session with those of `targets` whose API servers run now. Returns `None` if there is none.
pub(crate) async fn session(
    hosts: &Arc<Hosts>,
    mut targets: BTreeMap<FleetKey, Target>,
    name: &ClusterName,
) -> Option<Session> {
    let all = Fleet::new(Arc::clone(hosts), targets.clone(), "");
    let servers = seen(all.observe(async |_, host| running_server(&host, name).await).await);
    let nodes: BTreeMap<FleetKey, SocketAddr> =
        servers.into_iter().filter_map(|(key, server)| Some((key, server?.at))).collect();
    targets.retain(|key, _| nodes.contains_key(key));
    let fleet = Fleet::new(Arc::clone(hosts), targets, "");
    let id = read_current(&fleet, KIND, name.as_str()).await.ok()?.id;
    let found = discover(&fleet, name, &id).await.ok()?;
    let called = format!("kubernetes-{name}").parse().ok()?;
    let access = Access { name: name.clone(), ca: found.ca, nodes };
    Some(Session::new(called, access, fleet, found.endpoint))
}
