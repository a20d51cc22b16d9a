//! The proxy for the API on a node: its observation, setup and removal (ADR 0031).
//!
//! A running proxy rereads its settings, and keeps its binary until the kubelet restarts. No update cuts a connection.

use std::time::Duration;

use clients::kubernetes::{Api, Credentials};
use formats::service::{Definition, render_inline};
use host::messages::FactsReply;
use host::messages::service_request::Action;
use host::{File, Host, HostError, Locked};
use planner::node_pool::api_proxy::{UNIT, address, program, service, settings};
use planner::node_pool::{ClusterSettings, Files, HostSettings, paths};

use super::RunConfig;
use super::observation::{exists, is_written};
use crate::actions::{Running, remove_service};
use crate::engine::{chain, poll};

const UNIT_PATH: &str = "/etc/systemd/system/kube-api-proxy.service";

/// The paths of the proxy's unit and settings.
pub(super) const PATHS: [&str; 2] = [UNIT_PATH, paths::API_PROXY];

/// The time in which a proxy that has just started must reach an API server, and the pause between two attempts.
const START_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// The observed and the desired state of a node's proxy.
#[derive(Clone, Debug)]
pub(super) struct ApiProxy {
    /// `None` if the node should have no proxy.
    wanted: Option<Wanted>,
    is_installed: bool,
    /// True if the proxy runs, and its unit is the desired one.
    runs: bool,
    has_settings: bool,
}

#[derive(Clone, Debug)]
struct Wanted {
    port: u16,
    program: String,
    unit: File,
    settings: File,
    /// The cluster's CA bundle.
    ca: String,
}

impl ApiProxy {
    /// Derives the state from facts that include [`UNIT`] and [`PATHS`].
    pub(super) fn of(
        host: &Host,
        reply: &FactsReply,
        config: &RunConfig,
        cluster: Option<&ClusterSettings>,
        layout: &HostSettings,
    ) -> Result<Self, HostError> {
        let file = |path: &str, content| File {
            path: path.to_owned(),
            content,
            mode: 0o600,
            ..File::default()
        };
        let wanted = config.settings.api_proxy.zip(cluster).map(|(port, cluster)| {
            let unit = Definition::new(service(layout, port)).map_err(|it| it.to_string())?;
            let settings = settings(cluster, layout, config.session.access.nodes.values().copied());
            Ok::<_, String>(Wanted {
                port,
                program: program(layout),
                unit: file(UNIT_PATH, render_inline(&unit).into()),
                settings: file(
                    paths::API_PROXY,
                    serde_json::to_vec_pretty(&settings).map_err(|it| it.to_string())?,
                ),
                ca: cluster.ca.clone(),
            })
        });
        let wanted = wanted.transpose().map_err(|reason| HostError::Failed {
            host: host.name().clone(),
            call: format!("write {UNIT}"),
            reason,
        })?;
        Ok(Self {
            is_installed: exists(reply, UNIT_PATH),
            runs: Running::of(reply, UNIT, &[0; 32]).runs
                && wanted.as_ref().is_some_and(|it| is_written(reply, &it.unit)),
            has_settings: wanted.as_ref().is_some_and(|it| is_written(reply, &it.settings)),
            wanted,
        })
    }

    /// Returns true if the proxy needs a change that must not wait for a restart of the kubelet. A node that awaits a restart keeps the
    /// proxy that its kubelet uses. If it has none, it gets one before its drain, which shows that the proxy works.
    pub(super) fn is_due(&self, files: Files) -> bool {
        match (&self.wanted, files) {
            (_, Files::Absent) | (None, Files::Outdated) => false,
            (None, Files::Current) => self.is_installed,
            (Some(_), Files::Current) => !self.runs || !self.has_settings,
            (Some(_), Files::Outdated) => !self.is_installed,
        }
    }

    /// Sets up, updates or removes the proxy. `restarts` is true if it may restart although it runs.
    pub(super) async fn apply(&self, host: &Locked, restarts: bool) -> Result<(), HostError> {
        let Some(wanted) = &self.wanted else {
            return if self.is_installed { remove(host).await } else { Ok(()) };
        };
        if self.runs && !restarts {
            return host.put(wanted.settings.clone()).await.map(drop);
        }
        host.install_agent(&wanted.program).await?;
        host.put(wanted.settings.clone()).await?;
        host.put(wanted.unit.clone()).await?;
        host.service(Action::ReadUnits, "").await?;
        host.service(Action::Enable, UNIT).await?;
        host.service(Action::Restart, UNIT).await?;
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

pub(super) async fn remove(host: &Locked) -> Result<(), HostError> {
    remove_service(host, UNIT).await?;
    host.remove(paths::API_PROXY, false).await.map(drop)
}
