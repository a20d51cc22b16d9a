//! The API server of one node as the etcd resource sees it, which knows only the name of the control plane.

use std::net::SocketAddr;
use std::time::Duration;

use clients::kubernetes::{Api, Credentials};
use formats::service::{self, Definition};
use futures_util::future::join_all;
use host::messages::service_request::Action;
use host::messages::{FactsRequest, Unit};
use host::{Host, HostError, Locked};
use planner::control_plane::{
    CaKind, Component, EtcdEndpoint, Refusal, Route, StartSettings, etcd_servers,
};
use planner::name::ClusterName;
use planner::trial::Outcome;

use super::PROVIDER;
use crate::drivers::batch::all_ok;
use crate::drivers::ca_rotation::read_text;
use crate::drivers::control_plane::KIND;
use crate::drivers::control_plane::journal::HostState;
use crate::drivers::control_plane::layout::{api_server_unit, ca, dir};
use crate::drivers::control_plane::observe::cluster::undecryptable_secret;
use crate::drivers::control_plane::observe::readiness::{becomes_ready, is_ready, open_if_ready};
use crate::drivers::control_plane::observe::running::minor_in_unit;
use crate::drivers::control_plane::perform::etcd_proxy;
use crate::drivers::control_plane::perform::handover::move_leaders;
use crate::drivers::control_plane::perform::restart::MARGIN;
use crate::drivers::journal::Journal as _;
use crate::drivers::kubernetes_client::Server;
use crate::drivers::records::{ControlPlaneRecord, RecordType as _, read_record};
use crate::drivers::services::UNITS;
use crate::drivers::signing::ClientKey;
use crate::drivers::trial::ask_api;
use crate::drivers::{launches, record_name};
use crate::engine::record::{Claim, Record};

/// The lifetime of the client certificate for the probes. Longer than a restart takes.
const LIFETIME: Duration = Duration::from_hours(1);

/// The observed state of a node's API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiServer {
    /// True if the API server is ready.
    pub(crate) serves: bool,
    /// True if an apply has completed with this node, so that the load balancers know it.
    pub(crate) is_known: bool,
    /// The etcd members that the process was started with. `None` if it uses the proxy or does not run.
    pub(crate) running: Option<Vec<SocketAddr>>,
    /// The etcd members that a restart would use: those in the unit, or those that pass the checks of the proxy in the unit.
    pub(crate) in_unit: Vec<SocketAddr>,
    /// The members that pass the checks of the proxy. `None` if the proxy does not answer, or if neither process nor unit uses it.
    pub(crate) proxy: Option<Vec<SocketAddr>>,
}

/// Observes the API server of the control plane `name`. Returns `None` if the host has none that uses the etcd cluster with the id
/// `cluster`.
pub(crate) async fn observe_api_server(
    host: &Host,
    name: &str,
    cluster: &str,
) -> Result<Option<ApiServer>, HostError> {
    let Some((record, found)) = Deployed::of_cluster(host, name, cluster).await? else {
        return Ok(None);
    };
    let serves = match Server::started_with(found.running()) {
        Some(server) => is_ready(host, server, &credentials(host, &found.name).await?).await,
        None => false,
    };
    let is_proxied = [found.running(), found.in_unit()].map(Route::of).contains(&Route::Proxy);
    let proxy = if is_proxied { etcd_proxy::status(host, &found.name).await? } else { None };
    let proxy = proxy.map(|it| it.passing());
    let in_unit = members(found.in_unit()).or_else(|| proxy.clone()).unwrap_or_default();
    let running = members(found.running());
    Ok(Some(ApiServer { serves, is_known: record.complete, running, in_unit, proxy }))
}

/// Has the API server of the control plane `name` make a write that needs etcd. Returns `None` if the host runs no API server that uses
/// the etcd cluster with the id `cluster`.
pub(crate) async fn try_api_server(
    host: &Host,
    name: &str,
    cluster: &str,
) -> Result<Option<Outcome>, HostError> {
    let Some((_, found)) = Deployed::of_cluster(host, name, cluster).await? else {
        return Ok(None);
    };
    let Some(server) = Server::started_with(found.running()) else { return Ok(None) };
    let credentials = credentials(host, &found.name).await?;
    let write = |stream| async {
        let api = Api::open(stream, server.identity, &credentials).await?;
        match api.try_write().await {
            // A throttled request has not reached etcd.
            Err(error) if error.status() != Some(429) => Err(error),
            _ => Ok(Outcome::Passed),
        }
    };
    // An API server needs some time to reconnect after a restart of its member.
    Ok(Some(match ask_api(host, server.at, write).await {
        Outcome::Error(cause) => Outcome::Slow(cause),
        outcome => outcome,
    }))
}

/// Restarts the API server of the control plane `name` gracefully with the unit on disk, and waits until it is ready.
pub(crate) async fn restart_api_server(host: &Locked, name: &str) -> Result<(), HostError> {
    let unit = api_server_unit(name);
    let failed = |reason: &str| HostError::Failed {
        host: host.name().clone(),
        call: format!("restart {unit}"),
        reason: format!("{reason}. Apply the control plane first, with `-target`"),
    };
    let found = Deployed::read(host, name).await?;
    let Some((found, server)) = found.and_then(|it| {
        let server = Server::started_with(it.in_unit())?;
        Some((it, server))
    }) else {
        return Err(failed("the unit is missing or was edited"));
    };
    let credentials = credentials(host, &found.name).await?;
    if let Some(api) = open_if_ready(host, server, &credentials).await
        && let Some(secret) = undecryptable_secret(&api).await
    {
        let reason = Refusal::Undecryptable(secret).to_string();
        return Err(HostError::Failed {
            host: host.name().clone(),
            call: format!("restart {unit}"),
            reason,
        });
    }
    if found.unit.stale {
        host.service(Action::ReadUnits, "").await?;
    }
    move_leaders(host, &found.name).await?;
    let stop = found.definition.as_ref().map_or(0, |it| it.stop_timeout.as_secs());
    let limit = (stop + MARGIN).try_into().unwrap_or(u32::MAX);
    host.service_within(Action::Restart, &unit, limit).await?;
    if becomes_ready(host, server, &credentials).await {
        return Ok(());
    }
    Err(failed("the API server has not become ready"))
}

/// Starts a node of the control plane `name` once etcd serves the restored data of `generation`.
///
/// If the API server is stopped, the other two components are restarted too, and their records say that no process has a cache of
/// the previous data. Otherwise the records are left as they are, so that the control plane's next apply restarts all three.
pub(crate) async fn start_after_restore(
    host: &Locked,
    name: &str,
    generation: u64,
) -> Result<(), HostError> {
    let units = Component::ALL.iter().map(|it| format!("{}-{name}.service", it.program()));
    let request = FactsRequest { units: units.collect(), ..FactsRequest::default() };
    let units = host.facts(request).await?.units.clone();
    let mut loaded: Vec<_> = Component::ALL.iter().copied().zip(units).collect();
    loaded.retain(|it| it.1.load == "loaded");
    let Some(((Component::ApiServer, server), controllers)) = loaded.split_first() else {
        return Ok(());
    };
    if is_at_rest(server) {
        // Without an API server, a graceful stop could not release a lease either.
        let ended = join_all(controllers.iter().map(|it| host.service(Action::End, &it.1.name)));
        all_ok(ended.await)?;
        for (_, unit) in &loaded {
            let follow = |settings: &mut StartSettings| settings.etcd_generation = generation;
            launches::amend(host, &unit.name, follow).await?;
        }
        for (_, unit) in controllers {
            host.service(Action::Start, &unit.name).await?;
        }
    }
    // The API server comes last, so that an interrupted call is repeated.
    host.service(Action::Start, &server.name).await.map(drop)
}

/// Records on a node of the control plane `name` that a restore has brought back the data of Kubernetes 1.`minor`. Returns true if its
/// API server may start with that data. Otherwise stops all components, so that not even a reboot starts them.
pub(crate) async fn follow_older_data(
    host: &Locked,
    name: &str,
    minor: u16,
) -> Result<bool, HostError> {
    let Some(found) = Deployed::read(host, name).await? else { return Ok(true) };
    let may_start = found.definition.as_ref().and_then(minor_in_unit).is_some_and(|it| it <= minor);
    if may_start {
        host.service(Action::Enable, &found.unit.name).await?;
    } else {
        for component in Component::ALL {
            let unit = format!("{}-{name}.service", component.program());
            host.service(Action::Disable, &unit).await?;
            host.service(Action::End, &unit).await?;
        }
    }
    // The files for a rollback may be too new as well.
    edit_journal(host, name, |it| (it.minor, it.previous) = (Some(minor), None)).await?;
    Ok(may_start)
}

/// Returns true if a unit has no process, and will not start one by itself.
pub(crate) fn is_at_rest(unit: &Unit) -> bool {
    matches!(unit.active.as_str(), "inactive" | "failed")
}

/// The service of an API server.
struct Deployed {
    name: ClusterName,
    unit: Unit,
    /// The content of the unit file, or `None` if it was edited.
    definition: Option<Definition>,
}

impl Deployed {
    /// Reads the service and the record of its control plane, if that uses the etcd cluster with the id `cluster`.
    async fn of_cluster(
        host: &Host,
        name: &str,
        cluster: &str,
    ) -> Result<Option<(Record, Self)>, HostError> {
        let record_name = record_name(&claim(name));
        let (record, found) =
            tokio::try_join!(read_record(host, &record_name), Self::read(host, name))?;
        let uses_cluster = |record: &Record| {
            ControlPlaneRecord::of(record).is_some_and(|it| it.etcd.has_id(cluster))
        };
        Ok(record.filter(uses_cluster).zip(found))
    }

    async fn read(host: &Host, name: &str) -> Result<Option<Self>, HostError> {
        let Ok(parsed) = name.parse() else { return Ok(None) };
        let unit = api_server_unit(name);
        let request = FactsRequest { units: vec![unit.clone()], ..FactsRequest::default() };
        let (facts, text) = tokio::try_join!(host.facts(request), read_text(host, UNITS, &unit))?;
        let definition = service::parse(unit.trim_end_matches(".service"), &text, "").ok();
        let unit = facts.units.first().filter(|it| it.load == "loaded").cloned();
        Ok(unit.map(|unit| Self { name: parsed, unit, definition }))
    }

    fn in_unit(&self) -> &[String] {
        self.definition.as_ref().map(|it| it.arguments.as_slice()).unwrap_or_default()
    }

    fn running(&self) -> &[String] {
        &self.unit.arguments
    }
}

fn members(arguments: &[String]) -> Option<Vec<SocketAddr>> {
    Some(etcd_servers(arguments)?.iter().filter_map(EtcdEndpoint::socket).collect())
}

fn claim(name: &str) -> Claim {
    Claim { kind: KIND.to_owned(), name: name.to_owned(), id: None, given: None }
}

/// Reads the journal of a node of the control plane `name`. Returns `None` if it is unreadable.
pub(in crate::drivers::control_plane) async fn read_journal(
    host: &Host,
    name: &str,
) -> Result<Option<HostState>, HostError> {
    let claim = claim(name);
    Ok(HostState::of(&host.records(&[&HostState::name(&claim)]).await?, &claim))
}

/// Applies `edit` to the node's journal. An unreadable journal is left for the control plane to report.
async fn edit_journal(
    host: &Locked,
    name: &str,
    edit: impl FnOnce(&mut HostState),
) -> Result<(), HostError> {
    let Some(before) = read_journal(host, name).await? else { return Ok(()) };
    let mut journal = before.clone();
    edit(&mut journal);
    if journal == before { Ok(()) } else { journal.put(host, &claim(name)).await }
}

/// Issues client credentials with the node's own copy of the CA.
pub(crate) async fn credentials(host: &Host, name: &ClusterName) -> Result<Credentials, HostError> {
    let failed = |reason: String| HostError::Failed {
        host: host.name().clone(),
        call: "issue a client certificate for the provider".to_owned(),
        reason,
    };
    let own = ClientKey::new().map_err(failed)?;
    let request = own.request(&ca(name, CaKind::Cluster), PROVIDER, LIFETIME);
    let pki = format!("{}/pki", dir(name));
    let (certificate, trusted) =
        tokio::try_join!(host.sign_for_client(request), read_text(host, &pki, "ca.crt"))?;
    Credentials::new(&trusted, &certificate, &own.key()).map_err(|it| failed(it.to_string()))
}
