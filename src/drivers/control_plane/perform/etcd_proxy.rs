//! The etcd proxy of a node: its observation, and the step that sets it up (ADR 0028).
//!
//! A running proxy rereads its settings, and keeps its binary until its API server restarts. No update cuts a connection.

use std::collections::BTreeSet;
use std::time::Duration;

use formats::etcd_proxy::{STATUS_SOCKET, Settings, Status};
use formats::service::AgentService;
use host::{Host, HostError, Locked};
use planner::control_plane::{Layout, ProxyState, Route, proxy_service};
use planner::name::ClusterName;
use planner::unit_name::Program;
use sha256::hex;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::drivers::agent_service::{self, Installation};
use crate::drivers::control_plane::layout::ETCD_CREDENTIALS;
use crate::drivers::control_plane::observe::host_facts::HostReply;
use crate::drivers::control_plane::{ControlPlane, HostLayout};
use crate::drivers::services::unit_path;
use crate::engine::{FleetKey, most_severe, poll};

/// The time after which a proxy counts as hung. It is long, because the repair cuts the API server's connections.
const STATUS_LIMIT: Duration = Duration::from_secs(8);

/// The maximum size of a status, in bytes.
const MAX_STATUS_BYTES: u64 = 1 << 20;

/// The maximum wait for a proxy to try every member. A connection to a dead host fails after 2 s.
const VERDICT_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The observed state of a node's proxy.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Proxy {
    pub(crate) state: ProxyState,
    /// The route that the API server's unit should have.
    pub(crate) route: Route,
    /// True if the running API server uses the proxy.
    pub(crate) is_in_use: bool,
    /// True if the API server's unit is still to be pointed at the proxy.
    pub(crate) is_unit_due: bool,
    /// True if the process is from an earlier provider version.
    pub(crate) runs_other_agent: bool,
    /// True if the files on the host are the desired ones.
    is_written: bool,
    answers: bool,
    /// `None` if the node should have no proxy.
    wanted: Option<Wanted>,
}

#[derive(Clone, Debug)]
struct Wanted {
    settings: Settings,
    installation: Installation,
}

/// Returns the unit of a control plane's proxies, such as `kube-etcd-proxy-prod.service`.
pub(crate) fn proxy_unit(name: &ClusterName) -> String {
    Program::EtcdProxy.of(name).to_string()
}

/// Asks the proxy of the control plane `name` for its status. Returns `None` if it does not answer.
///
/// # Errors
/// The connection to the host is lost.
pub(crate) async fn status(host: &Host, name: &ClusterName) -> Result<Option<Status>, HostError> {
    let Ok(layout) = Layout::new(name, "") else { return Ok(None) };
    let stream =
        match host.forward_socket(&format!("{}/{STATUS_SOCKET}", layout.proxy_sockets())).await {
            Ok(stream) => stream,
            Err(HostError::Failed { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
    let (mut stream, mut text) = (stream.take(MAX_STATUS_BYTES), Vec::new());
    // An answer that is late or cut off cannot be parsed.
    let _ = timeout(STATUS_LIMIT, stream.read_to_end(&mut text)).await;
    Ok(serde_json::from_slice(&text).ok())
}

impl HostLayout {
    pub(crate) fn proxy_unit(&self) -> String {
        format!("{}.service", self.own().proxy())
    }

    /// Returns the paths of the proxy's settings file and unit.
    pub(crate) fn proxy_files(&self) -> [String; 2] {
        [self.own().proxy_settings(), unit_path(&self.proxy_unit())]
    }
}

impl HostReply<'_> {
    /// Derives the state of the proxy, and the route of the API server.
    pub(crate) fn proxy(&self, status: Option<&Status>) -> Result<Proxy, HostError> {
        let is_allowed = self.run_config.desired.route == Route::Proxy;
        let is_in_use = Route::of(self.server_arguments()) == Route::Proxy;
        let is_in_unit = self.route_in_unit() == Route::Proxy;
        // A member that fails later must not take the proxy away again.
        let uses_proxy =
            is_allowed && (is_in_use || is_in_unit || status.is_some_and(Status::is_proven));
        let is_installed = self.layout.proxy_files().iter().any(|it| self.digest(it).is_some());
        let may_roll_back = is_installed && self.host_state.previous.is_some();
        let is_needed = is_allowed || is_in_use || is_in_unit || may_roll_back;
        let wanted = is_needed.then(|| self.wanted_proxy()).transpose()?;
        let is_written = wanted
            .as_ref()
            .map_or(!is_installed, |it| it.installation.check(self.facts).is_written);
        let state = match (&wanted, status) {
            (None, _) if is_written => ProxyState::Absent,
            (Some(_), Some(_)) if is_written => ProxyState::Current,
            _ => ProxyState::Outdated,
        };
        Ok(Proxy {
            state,
            route: if uses_proxy { Route::Proxy } else { Route::Direct },
            is_in_use,
            is_unit_due: uses_proxy && !is_in_unit,
            runs_other_agent: wanted
                .as_ref()
                .zip(status)
                .is_some_and(|it| it.0.settings.agent != it.1.agent),
            is_written,
            answers: status.is_some(),
            wanted,
        })
    }

    fn wanted_proxy(&self) -> Result<Wanted, HostError> {
        let (layout, desired) = (self.layout, &self.run_config.desired);
        let failed = |reason: String| HostError::Failed {
            host: layout.host.clone(),
            call: format!("write {}", layout.proxy_unit()),
            reason,
        };
        let agent = self.run_config.hosts.agent_digest(&self.facts.architecture).map_err(failed)?;
        let settings = Settings {
            members: desired.preferred_members(layout.placement),
            credentials: ETCD_CREDENTIALS.map(|it| layout.reported().pki(it)),
            agent: hex(&agent),
        };
        let text = serde_json::to_string_pretty(&settings).map_err(|it| failed(it.to_string()))?;
        let service = proxy_service(desired, layout.placement, layout.reported());
        let program = layout.own().proxy_program();
        let installation = Installation::new(&AgentService::ETCD_PROXY, service, program)
            .map_err(failed)?
            .with_settings(layout.own().proxy_settings(), (text + "\n").into(), 0o644);
        Ok(Wanted { settings, installation })
    }
}

impl Proxy {
    /// Describes a difference in the proxy's files. The health check reports a proxy that only needs a start.
    pub(crate) fn drift(&self, layout: &HostLayout) -> Option<String> {
        (!self.is_written)
            .then(|| agent_service::drift(&layout.proxy_unit(), self.wanted.is_some()))
    }
}

impl ControlPlane<'_> {
    pub(crate) async fn update_proxies(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let (layouts, observations, name) =
            (&self.layouts, &self.observations, &self.run_config.desired.name);
        let done = self.fleet.some(keys, async |key, host| {
            let (layout, proxy) = (&layouts[&key], &observations[&key].proxy);
            let Some(wanted) = &proxy.wanted else { return remove(&host, layout).await };
            agent_service::needrestart::exempt(&host, &layout.proxy_unit()).await?;
            wanted.installation.install(&host, proxy.answers).await?;
            await_verdict(&host, name, &wanted.settings).await
        });
        most_severe(done.await).map(drop)
    }
}

/// Waits until the proxy has tried the members in its settings, so that the next observation can choose the API server's route.
async fn await_verdict(
    host: &Host,
    name: &ClusterName,
    settings: &Settings,
) -> Result<(), HostError> {
    let is_done = |it: Status| it.configured == settings.members && it.has_verdict();
    let ask = async || Ok(status(host, name).await?.is_some_and(is_done));
    let wait = poll(Duration::MAX, POLL_INTERVAL, ask, |it| !matches!(it, Ok(false)));
    timeout(VERDICT_LIMIT, wait).await.unwrap_or(Ok(false)).map(drop)
}

/// Removes the proxy, its settings last.
pub(super) async fn remove(host: &Locked, layout: &HostLayout) -> Result<(), HostError> {
    let (state, settings) = (layout.own().proxy_state(), layout.own().proxy_settings());
    agent_service::remove(host, &layout.proxy_unit(), Some(&state), &settings).await?;
    agent_service::remove_program(host, &layout.own().proxy_program()).await
}
