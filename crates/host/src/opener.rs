//! A single attempt to connect to a host, by any transport.
#![expect(clippy::disallowed_methods, reason = "measures how long an attempt takes")]

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use tokio::time::Instant;
use tracing::debug;

use crate::connect::{ConnectError, Connector, Stream};
use crate::retry_delay::Patience;
use crate::{Binaries, Host, Target, Transport, WaitPolicy, local, ssh};

/// The settings that all connections of a pool share. Clones share the agent binaries and the sessions with bastions.
#[derive(Clone, Debug)]
pub(crate) struct Opener {
    pub(crate) caller: String,
    /// The connectors that replace the transport, by the address of an SSH host or the root of a local host.
    pub(crate) connectors: HashMap<String, Arc<dyn Connector>>,
    directory: Option<PathBuf>,
    agents: Arc<OnceLock<Result<Binaries, String>>>,
    bastions: Arc<ssh::Bastions>,
}

impl Opener {
    pub(crate) fn new(caller: String, directory: Option<PathBuf>) -> Self {
        Self {
            caller,
            connectors: HashMap::new(),
            directory,
            agents: Arc::default(),
            bastions: Arc::default(),
        }
    }

    /// Returns the agent binaries. They are loaded once, on first use.
    pub(crate) fn agents(&self) -> Result<&Binaries, ConnectError> {
        let found = self.agents.get_or_init(|| {
            let found = match &self.directory {
                Some(directory) => Binaries::in_directory(directory),
                None => Binaries::find(),
            };
            found.map_err(|it| it.to_string())
        });
        found.as_ref().map_err(|it| ConnectError::Refused(it.clone().into()))
    }

    /// Returns true if `target` would accept the host key of `host`, an open connection to the same address with the same login.
    pub(crate) fn trusts(&self, target: &Target, host: &Host) -> bool {
        let Transport::Ssh(target) = &target.transport else { return false };
        if self.connectors.contains_key(&target.address) {
            return accepts_pinned(target, host.key());
        }
        host.key().is_some_and(|key| ssh::trusts(target, key))
    }

    async fn open_local(
        &self,
        root: &Path,
        wait_policy: WaitPolicy,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let machine = std::env::consts::ARCH;
        let Some(agent) = self.agents()?.of(machine) else {
            let text = format!("the provider includes no agent for the architecture {machine}");
            return Err(ConnectError::Refused(text.into()));
        };
        let may_make = matches!(wait_policy, WaitPolicy::Boot(_));
        Ok(Box::new(local::open(&agent.path, root, may_make).await?))
    }

    pub(crate) async fn open(
        &self,
        target: &Target,
        wait_policy: WaitPolicy,
        patience: Patience,
    ) -> Result<Host, ConnectError> {
        let began = Instant::now();
        let (stream, key): (Box<dyn Stream>, _) = match &target.transport {
            Transport::Local { root } => {
                match self.connectors.get(root.to_str().unwrap_or_default()) {
                    Some(it) => (it.connect()?, None),
                    None => (self.open_local(root, wait_policy).await?, None),
                }
            }
            Transport::Ssh(target) => {
                if let Some(connector) = self.connectors.get(&target.address) {
                    let (stream, key) = (connector.connect()?, connector.host_key());
                    if !accepts_pinned(target, key.as_deref()) {
                        return Err(ConnectError::Refused(
                            "its host key does not match the pinned key".into(),
                        ));
                    }
                    (stream, key)
                } else {
                    let limit = patience.dial_limit(target.connection.connect_timeout);
                    let opened =
                        ssh::open_within(target, self.agents()?, &self.bastions, limit).await?;
                    (opened.stream, Some(opened.host_key))
                }
            }
            Transport::Custom(connector) => (connector.connect()?, None),
        };
        let host = Host::open(target.name.clone(), stream, &self.caller, key).await?;
        debug!(host = %target.name, took = ?began.elapsed(), "connected");
        Ok(host)
    }
}

/// Checks the host key that a connector reports. There is no known hosts file, so a target without a pin accepts any key.
fn accepts_pinned(target: &ssh::Target, key: Option<&str>) -> bool {
    let is_previous = key.is_some() && target.previous_host_key.as_deref() == key;
    target.host_key.is_none() || target.host_key.as_deref() == key || is_previous
}
