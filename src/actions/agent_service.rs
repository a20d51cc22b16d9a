//! Services that run the agent between applies, with their settings as one JSON argument in the unit.

use std::time::Duration;

use formats::service::{Definition, Hardening, Service, render_inline};
use host::messages::FactsRequest;
use host::messages::service_request::Action;
use host::{File, Host, HostError, Hosts, Locked};
use serde::Serialize;
use sha256::Sha256;

use super::{Act, Running, remove_service, run_service, stamp, stamp_path};

/// The desired state of such a service on one host.
pub(super) struct AgentService<'a, S> {
    /// The name of the unit, without its suffix.
    pub(super) name: String,
    pub(super) description: String,
    /// The path of the service's copy of the agent.
    pub(super) program: String,
    pub(super) subcommand: &'static str,
    /// The prefix of every path on a local host. Empty for other hosts.
    pub(super) root: &'a str,
    /// The settings of the service, or `None` if the service should not exist.
    pub(super) settings: Option<S>,
}

/// The change that brings a service to its desired state.
#[derive(Clone, Debug)]
pub(super) enum Change {
    None,
    Install { unit: String, file: File, program: String, stamp: [u8; 32], is_outdated: bool },
    Remove { unit: String },
}

impl<S: Serialize> AgentService<'_, S> {
    fn render(&self, settings: &S) -> Result<String, String> {
        let program = format!("{}{}", self.root, self.program);
        let mut it = Service::new(&self.name, &self.description, &program);
        let settings = serde_json::to_string(settings).map_err(|it| it.to_string())?;
        it.arguments = vec![self.subcommand.to_owned(), settings];
        it.stop_timeout = Duration::from_secs(5);
        if self.root.is_empty() {
            it.after = vec!["time-sync.target".to_owned()];
            it.hardening = [Hardening::Privileges, Hardening::Home, Hardening::Memory].into();
            // Needed to read the private key with which the service connects to etcd.
            it.capabilities = Some(vec!["CAP_DAC_READ_SEARCH".to_owned()]);
        } else {
            it.arguments.push(self.root.to_owned());
        }
        Definition::new(it).map(|it| render_inline(&it)).map_err(|it| it.to_string())
    }

    /// Returns the change that the host needs. The service is up to date if it runs with these settings and with this provider's agent.
    pub(super) async fn observe(&self, host: &Host, hosts: &Hosts) -> Result<Change, HostError> {
        let unit = format!("{}.service", self.name);
        let path = format!("/etc/systemd/system/{unit}");
        let files = vec![path.clone().into(), stamp_path(&unit).into()];
        let request = FactsRequest { units: vec![unit.clone()], files, ..FactsRequest::default() };
        let facts = host.facts(request).await?;
        let Some(settings) = &self.settings else {
            let is_gone = facts.files.iter().all(|it| it.digest.is_empty());
            return Ok(if is_gone { Change::None } else { Change::Remove { unit } });
        };
        let failed = |reason| HostError::Failed {
            host: host.name().clone(),
            call: format!("write {unit}"),
            reason,
        };
        let content = self.render(settings).map_err(failed)?.into_bytes();
        let is_written =
            facts.files.first().is_some_and(|it| *it.digest == Sha256::digest(&content));
        let file = File { path, content, mode: 0o644, ..File::default() };
        let agent = hosts.agent_digest(&facts.architecture).map_err(failed)?;
        let stamp = stamp(&[file.clone(), File { content: agent.to_vec(), ..File::default() }]);
        let running = Running::of(&facts, &unit, &stamp);
        let is_outdated = !is_written || !running.is_current;
        if running.runs && !is_outdated {
            return Ok(Change::None);
        }
        Ok(Change::Install { unit, file, program: self.program.clone(), stamp, is_outdated })
    }
}

impl Change {
    /// Returns true if the service is not in its desired state.
    pub(super) fn is_needed(&self) -> bool {
        !matches!(self, Self::None)
    }

    /// Describes the change as a line of `drift`, without the host name.
    pub(super) fn drift(&self) -> Option<String> {
        match self {
            // The health check reports a service that only needs a start.
            Self::None | Self::Install { is_outdated: false, .. } => None,
            Self::Install { unit, .. } => Some(format!("{unit} is missing or outdated")),
            Self::Remove { unit } => Some(format!("{unit} is installed but no longer needed")),
        }
    }

    pub(super) async fn perform(&self, host: &Locked) -> Result<(), HostError> {
        match self {
            Self::None => Ok(()),
            Self::Remove { unit } => remove_service(host, unit).await,
            Self::Install { unit, file, program, stamp, .. } => {
                let (agent, units) = tokio::join!(
                    host.install_agent(program),
                    host.make_directory("/etc/systemd/system", 0o755, ("", ""), true)
                );
                agent.and(units)?;
                host.put(file.clone()).await?;
                host.service(Action::ReadUnits, "").await?;
                host.service(Action::Enable, unit).await?;
                run_service(host, unit, Act::Restart, stamp).await
            }
        }
    }
}
