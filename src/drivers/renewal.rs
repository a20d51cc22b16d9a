//! The service that renews the certificates of a resource on one host between applies.

use std::collections::BTreeSet;

use formats::renewal::Settings;
use formats::service::{AgentService, Service};
use host::{Host, HostError, Hosts};
use planner::host::Certificates;

pub(super) use super::agent_service::Change;
use super::agent_service::InlineService;

/// The desired state of the renewal service on one host.
pub(super) struct Renewal<'a> {
    /// The resource whose certificates are renewed, such as `etcd-prod`.
    pub(super) of: String,
    /// The prefix of every path on a local host. Empty for other hosts.
    pub(super) root: &'a str,
    /// The directory in which the host keeps binaries.
    pub(super) binaries: &'a str,
    /// The settings of the service, or `None` if the service should not exist.
    pub(super) settings: Option<Settings>,
}

/// Returns the unit that renews the certificates of a resource such as `etcd-prod`.
pub(super) fn unit(of: &str) -> String {
    format!("{}.service", name(of))
}

fn name(of: &str) -> String {
    format!("renew-certificates-{of}")
}

/// Lets the service write its certificates, and start the process that answers on the API server's port.
fn permit(settings: &Settings, service: &mut Service) {
    let paths = settings.certificates.iter().map(|(certificate, _)| certificate);
    let directories = paths.filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned()));
    service.writable.extend(directories.collect::<BTreeSet<_>>());
    let Some(approver) = &settings.approver else { return };
    let capabilities = service.capabilities.get_or_insert_default();
    capabilities.extend(["CAP_SETUID", "CAP_SETGID"].map(str::to_owned));
    if approver.server.port() < 1024 {
        capabilities.push("CAP_NET_BIND_SERVICE".to_owned());
    }
}

impl Renewal<'_> {
    pub(super) fn unit(&self) -> String {
        unit(&self.of)
    }

    pub(super) fn program(&self) -> String {
        AgentService::RENEWAL.program(self.binaries, Some(&self.of))
    }

    /// Returns the change that the host needs.
    pub(super) async fn observe(&self, host: &Host, hosts: &Hosts) -> Result<Change, HostError> {
        let service = InlineService {
            kind: &AgentService::RENEWAL,
            name: name(&self.of),
            description: format!("Renewal of the certificates of {}", self.of),
            owner: self.of.clone(),
            binaries: self.binaries,
            root: self.root,
            settings: self.settings.clone(),
            permit,
        };
        service.observe(host, hosts).await
    }
}

impl Change {
    /// Returns `outdated` for valid certificates if the service needs a change, because the step that issues certificates also sets up
    /// the service.
    pub(super) fn judge(&self, certificates: Certificates, outdated: Certificates) -> Certificates {
        match certificates {
            Certificates::Good | Certificates::Due if self.is_needed() => outdated,
            _ => certificates,
        }
    }
}
