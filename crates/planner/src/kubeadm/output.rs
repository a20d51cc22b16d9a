//! The texts of `main.tf` and of the report.

use formats::recovery::Recipient;

use super::{Migration, Source};
use crate::hcl::{Hcl, arguments, indented};

/// The file with the sealed keys of the kubeadm cluster.
pub const BUNDLE: &str = "kubeadm.age";
/// The file with the last snapshot of the kubeadm cluster.
pub const SNAPSHOT: &str = "snapshot.db";
/// The file that lists the blockers and the omissions.
pub const REPORT: &str = "report.txt";

/// The parts of `main.tf` that come from the command line.
#[derive(Debug)]
pub struct Options<'a> {
    /// The `source` of the module.
    pub module: &'a str,
    pub recipient: &'a Recipient,
    /// The arguments of `ssh` in the provider block.
    pub ssh: Vec<(&'a str, Hcl)>,
}

impl Migration {
    /// Renders `main.tf`.
    pub fn configuration(&self, source: &Source, options: Options<'_>) -> String {
        let ssh = arguments((!options.ssh.is_empty()).then(|| ("ssh", Hcl::object(options.ssh))));
        let module = arguments([("source", Hcl::text(options.module))]);
        let settings = arguments(self.arguments.iter().cloned());
        let oidc = self.oidc.as_deref().map(indented).unwrap_or_default();
        let hosts = source
            .hosts
            .iter()
            .map(|(name, it)| (name, Hcl::object([("address", Hcl::text(&it.address))])));
        let old_hosts = arguments([("migrate_from", Hcl::object(hosts))]);
        let (recipient, is_encrypted) = (options.recipient, !self.encryption_keys.is_empty());
        format!(
            r#"# The control plane that takes over a kubeadm cluster. {REPORT} lists the settings that are not carried over.

terraform {{
  required_version = ">= 1.11"

  required_providers {{
    ha = {{ source = "terraform-ha/ha" }}
  }}
}}

provider "ha" {{
{ssh}}}

variable "hosts" {{
  description = "IP addresses of the new control plane hosts, by name."
  type        = map(string)
}}

variable "virtual_ip" {{
  description = "The virtual IP of the endpoint, if the new hosts take it over. Leave it unset if you keep your load balancer."
  type        = object({{ address = string, router_id = number }})
  default     = null
}}

module "control_plane" {{
{module}
  hosts               = {{ for name, address in var.hosts : name => {{ address = address }} }}
  load_balancer_nodes = var.virtual_ip == null ? [] : keys(var.hosts)
  virtual_ip          = var.virtual_ip
  recovery_recipients = ["{recipient}"]

  # The settings of the kubeadm cluster. Only --node-monitor-grace-period is new: it keeps nodes ready while the endpoint moves.
{settings}{oidc}
  # Remove these three arguments after the cutover.
  recover_from = file("${{path.module}}/{BUNDLE}")
  restore = !fileexists("${{path.module}}/{SNAPSHOT}") ? null : {{
    generation               = 1
    file                     = abspath("${{path.module}}/{SNAPSHOT}")
    discard_current_data     = true
    allow_unreadable_secrets = {is_encrypted}
  }}
{old_hosts}}}

output "api_servers" {{
  value = module.control_plane.api_servers
}}

output "recovery_bundle" {{
  value = module.control_plane.recovery_bundle
}}
"#
        )
    }

    /// Renders the report.
    pub fn report(&self, source: &Source) -> String {
        let hosts: Vec<_> =
            source.hosts.iter().map(|(name, it)| format!("{name} ({})", it.address)).collect();
        let hosts = if hosts.is_empty() { "unknown".to_owned() } else { hosts.join(", ") };
        let mut text = format!("Control plane hosts of the kubeadm cluster: {hosts}.\n");
        let sections = [
            ("These problems prevent the migration", &self.blockers),
            ("These settings are not carried over", &self.omissions),
        ];
        for (heading, lines) in sections.into_iter().filter(|it| !it.1.is_empty()) {
            text.extend(["\n", heading, ":\n\n"]);
            text.extend(lines.iter().flat_map(|it| ["- ", it, "\n"]));
        }
        if self.blockers.is_empty() && self.omissions.is_empty() {
            text.push_str("\nAll flags and mounts of the static pods, and all of kubeadm's configuration, are carried over.\n");
        }
        text
    }
}
