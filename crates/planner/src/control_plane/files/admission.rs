//! The API server's admission configuration: an index file, and one file next to it for each configured plugin.

use std::collections::BTreeMap;

use super::command_lines::{EVENT_RATE_LIMIT, plugins};
use super::layout::Layout;
use super::secret_file::SecretFile;
use crate::control_plane::desired::value_types::Word;
use crate::control_plane::desired::{Admission, Desired};
use crate::yaml::{Node, list, map, text};

/// The plugin that enforces the Pod Security Standards.
pub const POD_SECURITY: &str = "PodSecurity";

/// The plugin that admits every request.
pub const ALWAYS_ADMIT: &str = "AlwaysAdmit";

/// The Pod Security defaults for namespaces without their own labels. Hosts store this type with the settings of an API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct PodSecurity {
    /// Level below which pods are refused.
    pub enforce: Option<String>,
    /// Level below which pods are noted in the audit log.
    pub audit: Option<String>,
    /// Level below which the client is warned.
    pub warn: Option<String>,
    /// Exempt namespaces.
    pub namespaces: Vec<String>,
    /// Exempt users.
    pub usernames: Vec<String>,
    /// Exempt runtime classes.
    pub runtime_classes: Vec<String>,
}

const HEAD: &str = "\
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
";

/// The default rate limit for Events, which any client could otherwise write without limit. The values are those of RKE, per server.
const RATE_LIMIT: &str = "\
- name: EventRateLimit
  configuration:
    apiVersion: eventratelimit.admission.k8s.io/v1alpha1
    kind: Configuration
    limits:
    - type: Server
      qps: 5000
      burst: 20000
";

impl Admission {
    /// The placeholder in a plugin's configuration for the path of the credentials on the node.
    pub const KUBECONFIG: &str = "{kubeconfig}";

    /// Returns the names of the plugins that the user has configured.
    pub(crate) fn configured(&self) -> impl Iterator<Item = &str> {
        let own = self.pod_security.iter().map(|_| POD_SECURITY);
        self.plugins.keys().map(Word::as_str).chain(own)
    }

    /// Returns the configuration of each plugin, by file name.
    pub(crate) fn files(&self, at: &Layout) -> BTreeMap<String, String> {
        let credentials = at.config(&Self::kubeconfig_file());
        let written = self.plugins.iter().map(|(plugin, it)| {
            (file_of(plugin.as_str()), it.replace(Self::KUBECONFIG, &credentials))
        });
        let own = self.pod_security.iter().map(|it| (file_of(POD_SECURITY), it.print()));
        written.chain(own).collect()
    }

    /// Returns the name of the file with the credentials for the plugins' webhooks.
    pub(crate) fn kubeconfig_file() -> String {
        SecretFile::name("admission")
    }
}

fn file_of(plugin: &str) -> String {
    format!("admission-{plugin}.yaml")
}

/// Renders the index file. Returns `None` if no enabled plugin needs a configuration.
pub(crate) fn render(desired: &Desired) -> Option<String> {
    let is_limited = plugins(desired).contains(&EVENT_RATE_LIMIT);
    let mut configured = desired.admission.configured().peekable();
    if !is_limited && configured.peek().is_none() {
        return None;
    }
    let mut file = HEAD.to_owned();
    if is_limited && desired.admission.configured().all(|it| it != EVENT_RATE_LIMIT) {
        file.push_str(RATE_LIMIT);
    }
    for plugin in configured {
        // The path is relative to the directory of the index file.
        file.extend(["- name: ", plugin, "\n  path: ", &file_of(plugin), "\n"]);
    }
    Some(file)
}

impl PodSecurity {
    fn print(&self) -> String {
        let level = |it: &Option<String>| it.as_deref().map(text);
        let names = |names: &[String]| list(names.iter().map(|it| text(it)));
        let defaults = map([
            ("enforce", level(&self.enforce)),
            ("audit", level(&self.audit)),
            ("warn", level(&self.warn)),
        ]);
        let exemptions = map([
            ("usernames", names(&self.usernames)),
            ("runtimeClasses", names(&self.runtime_classes)),
            ("namespaces", names(&self.namespaces)),
        ]);
        let is_set = |it: &Node| *it != Node::Map(Vec::new());
        let file = map([
            ("apiVersion", Some(text("pod-security.admission.config.k8s.io/v1"))),
            ("kind", Some(text("PodSecurityConfiguration"))),
            ("defaults", Some(defaults).filter(is_set)),
            ("exemptions", Some(exemptions).filter(is_set)),
        ]);
        file.print()
    }
}
