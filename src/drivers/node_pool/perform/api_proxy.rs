//! The proxy for the API on a node: its observation, setup and removal (ADR 0031).
//!
//! A running proxy rereads its settings, and keeps its binary until the kubelet restarts. No update cuts a connection.

use std::time::Duration;

use clients::kubernetes::{Api, Credentials};
use formats::service::AgentService;
use host::messages::FactsReply;
use host::{Host, HostError, Locked};
use planner::node_pool::api_proxy::{UNIT, address, program, service, settings};
use planner::node_pool::{ClusterSettings, Files, HostSettings, paths};

use crate::drivers::agent_service::{self, Installation, State};
use crate::drivers::node_pool::RunConfig;
use crate::drivers::node_pool::observe::{exists, is_written};
use crate::engine::{chain, poll};

const UNIT_PATH: &str = "/etc/systemd/system/kube-api-proxy.service";

/// The paths of the proxy's unit and settings.
pub(crate) const PATHS: [&str; 2] = [UNIT_PATH, paths::API_PROXY];

/// The time in which a proxy that has just started must reach an API server, and the pause between two attempts.
const START_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// The observed and the desired state of a node's proxy.
#[derive(Clone, Debug)]
pub(crate) struct ApiProxy {
    /// `None` if the node should have no proxy.
    wanted: Option<Wanted>,
    is_installed: bool,
}

#[derive(Clone, Debug)]
struct Wanted {
    port: u16,
    installation: Installation,
    state: State,
    /// True if the unit on the host is the desired one.
    has_unit: bool,
    /// The cluster's CA bundle.
    ca: String,
}

impl ApiProxy {
    /// Derives the state from facts that include [`UNIT`] and [`PATHS`].
    pub(crate) fn of(
        host: &Host,
        reply: &FactsReply,
        config: &RunConfig,
        cluster: Option<&ClusterSettings>,
        layout: &HostSettings,
    ) -> Result<Self, HostError> {
        let wanted = config.settings.api_proxy.zip(cluster).map(|(port, cluster)| {
            let settings = settings(cluster, layout, config.session.access.nodes.values().copied());
            let settings = serde_json::to_vec_pretty(&settings).map_err(|it| it.to_string())?;
            let kind = &AgentService::API_PROXY;
            let installation = Installation::new(kind, service(layout, port), program(layout))?
                .with_settings(paths::API_PROXY.to_owned(), settings, 0o600);
            Ok::<_, String>(Wanted {
                port,
                state: installation.check(reply),
                has_unit: is_written(reply, &installation.unit_file),
                installation,
                ca: cluster.ca.clone(),
            })
        });
        let wanted = wanted.transpose().map_err(|reason| HostError::Failed {
            host: host.name().clone(),
            call: format!("write {UNIT}"),
            reason,
        })?;
        Ok(Self { wanted, is_installed: exists(reply, UNIT_PATH) })
    }

    /// Returns true if the proxy needs a change that must not wait for a restart of the kubelet. A node that awaits a restart keeps the
    /// proxy that its kubelet uses. If it has none, it gets one before its drain, which shows that the proxy works.
    pub(crate) fn is_due(&self, files: Files) -> bool {
        match (&self.wanted, files) {
            (_, Files::Absent) | (None, Files::Outdated) => false,
            (None, Files::Current) => self.is_installed,
            (Some(wanted), Files::Current) => !wanted.state.runs || !wanted.state.is_written,
            (Some(_), Files::Outdated) => !self.is_installed,
        }
    }

    /// Sets up, updates or removes the proxy. `restarts` is true if it may restart although it runs.
    pub(crate) async fn apply(&self, host: &Locked, restarts: bool) -> Result<(), HostError> {
        let Some(wanted) = &self.wanted else {
            return if self.is_installed { remove(host).await } else { Ok(()) };
        };
        // A proxy that was started with an edited unit may listen on another port.
        let works = wanted.state.runs
            && !restarts
            && (wanted.has_unit || try_handshake(host, wanted).await.is_ok());
        agent_service::needrestart::exempt(host, UNIT).await?;
        wanted.installation.install(host, works).await?;
        if works {
            return Ok(());
        }
        let Err(error) = try_handshake(host, wanted).await else { return Ok(()) };
        let log = host.logs(UNIT, 3).await?;
        if !self.is_installed {
            // Otherwise the next apply would drain the node.
            remove(host).await?;
        }
        let reason = format!(
            "{error}. The port must be free on the node, and `certificates.extra_sans` of the control plane must have \"127.0.0.1\". The last lines of the proxy's log are:\n{}",
            log.trim_end()
        );
        Err(HostError::Failed {
            host: host.name().clone(),
            call: format!("reach the API through the proxy at {}", address(wanted.port)),
            reason,
        })
    }
}

/// Waits until a TLS handshake through the proxy succeeds, as that of the kubelet must.
async fn try_handshake(host: &Host, wanted: &Wanted) -> Result<(), String> {
    let at = address(wanted.port);
    let attempt = async || {
        let credentials = Credentials::trusting(&wanted.ca).map_err(|it| chain(&it))?;
        let stream = host.forward(&at.to_string()).await.map_err(|it| chain(&it))?;
        Api::open(stream, at.ip(), &credentials).await.map(drop).map_err(|it| chain(&it))
    };
    poll(START_LIMIT, PAUSE, attempt, Result::is_ok).await
}

pub(crate) async fn remove(host: &Locked) -> Result<(), HostError> {
    agent_service::remove(host, UNIT, None, paths::API_PROXY).await
}
