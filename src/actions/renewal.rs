//! The service that renews the certificates of a resource on one host between applies.

use formats::renewal::Settings;
use host::{Host, HostError, Hosts};
use planner::host::Certificates;

use super::agent_service::AgentService;
pub(super) use super::agent_service::Change;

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

impl Renewal<'_> {
    pub(super) fn unit(&self) -> String {
        unit(&self.of)
    }

    /// Returns the change that the host needs.
    pub(super) async fn observe(&self, host: &Host, hosts: &Hosts) -> Result<Change, HostError> {
        let service = AgentService {
            name: name(&self.of),
            description: format!("Renewal of the certificates of {}", self.of),
            program: format!("{}/renewal/ha-agent", self.binaries),
            subcommand: "renew-certificates",
            root: self.root,
            settings: self.settings.clone(),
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
