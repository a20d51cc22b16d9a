//! Services of the agent that have their settings as one JSON argument in the unit, and no step of their own in a plan.

use formats::service::{AgentService, Service};
use host::messages::FactsRequest;
use host::{Host, HostError, Hosts, Locked};
use serde::Serialize;

use super::{Installation, drift, remove_program};
use crate::drivers::services::unit_path;
use crate::drivers::{remove_service, stamp_path};

/// The desired state of such a service on one host.
pub(crate) struct InlineService<'a, S> {
    pub(in crate::drivers) kind: &'static AgentService,
    /// The name of the unit, without its suffix.
    pub(in crate::drivers) name: String,
    pub(in crate::drivers) description: String,
    /// The name of the resource that the service belongs to.
    pub(in crate::drivers) owner: String,
    /// The directory in which the host keeps binaries.
    pub(in crate::drivers) binaries: &'a str,
    /// The prefix of every path on a local host. Empty for other hosts.
    pub(in crate::drivers) root: &'a str,
    /// The settings of the service, or `None` if the service should not exist.
    pub(in crate::drivers) settings: Option<S>,
    /// Adds the privileges that depend on the settings.
    pub(in crate::drivers) permit: fn(&S, &mut Service),
}

/// The change that brings a service to its desired state.
#[derive(Clone, Debug)]
pub(in crate::drivers) enum Change {
    None,
    Install { installation: Box<Installation>, is_outdated: bool },
    Remove { unit: String, program: String },
}

impl<S: Serialize> InlineService<'_, S> {
    fn program(&self) -> String {
        self.kind.program(self.binaries, Some(&self.owner))
    }

    fn installation(&self, settings: &S, agent: [u8; 32]) -> Result<Installation, String> {
        let is_local = !self.root.is_empty();
        let program = self.program();
        let path = format!("{}{program}", self.root);
        let mut service = self.kind.service(&self.name, &self.description, &path, is_local);
        service.arguments.push(serde_json::to_string(settings).map_err(|it| it.to_string())?);
        if is_local {
            service.arguments.push(self.root.to_owned());
        } else {
            service.after = vec!["time-sync.target".to_owned()];
            (self.permit)(settings, &mut service);
        }
        Ok(Installation::new(self.kind, service, program)?.with_agent(agent))
    }

    /// Returns the change that the host needs. The service is up to date if it runs with these settings and with this provider's agent.
    pub(in crate::drivers) async fn observe(
        &self,
        host: &Host,
        hosts: &Hosts,
    ) -> Result<Change, HostError> {
        let unit = format!("{}.service", self.name);
        let files = vec![unit_path(&unit).into(), stamp_path(&unit).into()];
        let request = FactsRequest { units: vec![unit.clone()], files, ..FactsRequest::default() };
        let facts = host.facts(request).await?;
        let Some(settings) = &self.settings else {
            let is_gone = facts.files.iter().all(|it| it.digest.is_empty());
            return Ok(if is_gone {
                Change::None
            } else {
                Change::Remove { unit, program: self.program() }
            });
        };
        let failed = |reason| HostError::Failed {
            host: host.name().clone(),
            call: format!("write {unit}"),
            reason,
        };
        let agent = hosts.agent_digest(&facts.architecture).map_err(failed)?;
        let installation = self.installation(settings, agent).map_err(failed)?;
        let state = installation.check(&facts);
        let is_outdated = !state.is_written || state.needs_restart;
        if state.runs && !is_outdated {
            return Ok(Change::None);
        }
        Ok(Change::Install { installation: Box::new(installation), is_outdated })
    }
}

impl Change {
    /// Returns true if the service is not in its desired state.
    pub(in crate::drivers) fn is_needed(&self) -> bool {
        !matches!(self, Self::None)
    }

    /// Describes the change as a line of `drift`, without the host name.
    pub(in crate::drivers) fn drift(&self) -> Option<String> {
        match self {
            // The health check reports a service that only needs a start.
            Self::None | Self::Install { is_outdated: false, .. } => None,
            Self::Install { installation, .. } => Some(drift(&installation.unit, true)),
            Self::Remove { unit, .. } => Some(drift(unit, false)),
        }
    }

    pub(in crate::drivers) async fn perform(&self, host: &Locked) -> Result<(), HostError> {
        match self {
            Self::None => Ok(()),
            Self::Remove { unit, program } => {
                remove_service(host, unit).await?;
                remove_program(host, program).await
            }
            Self::Install { installation, .. } => installation.install(host, false).await,
        }
    }
}
