//! What admission plugins are configured with: a file that names the files of their configurations, which lie next to it.

use std::collections::BTreeMap;

use super::desired::{Admission, Desired};
use super::flags::{EVENT_RATE_LIMIT, plugins};
use super::layout::Layout;
use super::secret_file::SecretFile;
use super::text::Word;
use crate::yaml::{Node, list, map, text};

/// The plugin that holds pods to the standards of Kubernetes.
pub const POD_SECURITY: &str = "PodSecurity";

/// The plugin that switches all others off.
pub const ALWAYS_ADMIT: &str = "AlwaysAdmit";

/// What namespaces without labels of their own ask of pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodSecurity {
    /// Level below which pods are refused.
    pub enforce: Option<String>,
    /// Level below which pods are noted in the audit log.
    pub audit: Option<String>,
    /// Level below which the client is warned.
    pub warn: Option<String>,
    /// Namespaces in which everything is allowed.
    pub namespaces: Vec<String>,
    /// Users who may do everything.
    pub usernames: Vec<String>,
    /// Runtime classes whose pods may do everything.
    pub runtime_classes: Vec<String>,
}

const HEAD: &str = "\
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
";

/// Events are the one thing that everybody may write without end. The limits are those of RKE, per server.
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
    /// Stands in a configuration for the path of the credentials on the node.
    pub const KUBECONFIG: &str = "{kubeconfig}";

    /// Plugins that a user has configured, by name.
    pub(super) fn configured(&self) -> impl Iterator<Item = &str> {
        let own = self.pod_security.iter().map(|_| POD_SECURITY);
        self.plugins.keys().map(Word::as_str).chain(own)
    }

    /// What the user has written for each plugin, by the name of the file that has it.
    pub(super) fn files(&self, at: &Layout) -> BTreeMap<String, String> {
        let credentials = at.config(&Self::kubeconfig_file());
        let written = self.plugins.iter().map(|(plugin, it)| {
            (file_of(plugin.as_str()), it.replace(Self::KUBECONFIG, &credentials))
        });
        let own = self.pod_security.iter().map(|it| (file_of(POD_SECURITY), it.print()));
        written.chain(own).collect()
    }

    /// The name of the file with the credentials for webhooks of plugins.
    pub(super) fn kubeconfig_file() -> String {
        SecretFile::name("admission")
    }
}

fn file_of(plugin: &str) -> String {
    format!("admission-{plugin}.yaml")
}

/// The file that names the others. None: no plugin that is on needs one.
pub(super) fn render(desired: &Desired) -> Option<String> {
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
        // From the directory of this file.
        file.extend(["- name: ", plugin, "\n  path: ", &file_of(plugin), "\n"]);
    }
    Some(file)
}

impl PodSecurity {
    fn print(&self) -> String {
        let level = |it: &Option<String>| it.as_deref().map(text);
        let names = |it: &[String]| list(it.iter().map(|it| text(it)));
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
