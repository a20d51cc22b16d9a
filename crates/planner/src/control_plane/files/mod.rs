//! The configuration files of the components, other than certificates.

pub(super) mod admission;
pub(super) mod audit;
pub(super) mod authentication;
pub(super) mod authorization;
pub(super) mod certificates;
pub(super) mod command_lines;
pub(super) mod dry_run;
pub(super) mod etcd_proxy;
pub(super) mod keyring;
pub(super) mod layout;
pub(super) mod scheduler;
pub(super) mod secret_file;
pub(super) mod start_settings;
pub(super) mod units;

use std::fmt;

use sha256::Sha256;

use self::keyring::Keyring;
use self::layout::Layout;
use super::desired::extra_args::Component;
use super::desired::{Admission, Audit, Desired};
use crate::artifacts::Digest;
use crate::host::Placement;

/// A rendered configuration file.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigFile {
    /// The path as it is passed to the component.
    pub path: String,
    pub content: String,
    /// True if only the component's user may read the file.
    pub is_secret: bool,
}

/// A key that encrypts Secrets in etcd. It is generated once and copied to all nodes.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EncryptionKey(String);

impl EncryptionKey {
    /// Returns the name of a generation's key in the encryption configuration. It must never change: every Secret in etcd is prefixed
    /// with it.
    pub fn name(generation: u32) -> String {
        format!("k{generation}")
    }

    /// Parses a key. Returns `None` unless the text is 32 bytes in base64.
    pub fn new(base64: &str) -> Option<Self> {
        let signs = base64.strip_suffix('=')?;
        let is_fine = |it: u8| it.is_ascii_alphanumeric() || it == b'+' || it == b'/';
        (signs.len() == 43 && signs.bytes().all(is_fine)).then(|| Self(base64.to_owned()))
    }

    /// Returns the key in base64.
    pub fn base64(&self) -> &str {
        &self.0
    }

    /// Returns 32 hexadecimal digits of a digest that identifies the key without revealing it.
    pub fn fingerprint(&self) -> String {
        let digest = Sha256::digest(format!("fingerprint of {}", self.0));
        let mut text = Digest::new(digest).to_string();
        text.truncate(32);
        text
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EncryptionKey(…)")
    }
}

impl fmt::Debug for ConfigFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let content = if self.is_secret { "…" } else { &self.content };
        f.debug_struct("ConfigFile").field("path", &self.path).field("content", &content).finish()
    }
}

/// Renders the files that a component reads at start. The encryption configuration is omitted if the keyring has no key.
pub fn files(
    desired: &Desired,
    component: Component,
    placement: Placement,
    at: &Layout,
    keyring: &Keyring,
) -> Vec<ConfigFile> {
    let file = |path: String, content: String| ConfigFile { path, content, is_secret: false };
    let keys = keyring.account_files(desired, component).into_iter();
    let key = |(name, content)| ConfigFile { path: at.pki(name), content, is_secret: true };
    let mut found: Vec<_> = keys.map(key).collect();
    if component != Component::ApiServer {
        found.push(file(at.kubeconfig(component), kubeconfig(desired, component, placement, at)));
        if let Some(config) = &desired.extras(component).config {
            // An extender's settings may have a private key.
            let content = config.render(&at.kubeconfig(component));
            let path = at.config(scheduler::SCHEDULER_FILE);
            found.push(ConfigFile { path, content, is_secret: true });
        }
        return found;
    }
    if authentication::is_needed(desired) {
        found.push(file(at.config("authentication.yaml"), authentication::render(desired)));
    }
    let secret = |name: &str, content: String| {
        let path = at.config(name);
        ConfigFile { path, content, is_secret: true }
    };
    if !desired.authorizers.is_empty() {
        let content = authorization::render(&desired.authorizers, at);
        found.push(secret("authorization.yaml", content));
        let webhooks = desired.authorizers.iter();
        found.extend(webhooks.map(|it| secret(&it.file(), it.kubeconfig.print())));
    }
    if let Some(content) = admission::render(desired) {
        found.push(file(at.config("admission.yaml"), content));
    }
    found.extend(desired.admission.files(at).into_iter().map(|(name, it)| secret(&name, it)));
    if let Some(it) = &desired.admission.kubeconfig {
        found.push(secret(&Admission::kubeconfig_file(), it.print()));
    }
    if let Some(audit) = &desired.audit {
        let policy = audit.policy.as_ref().map_or(audit::POLICY, |it| it.as_str());
        found.push(file(at.config(audit::FILE), policy.to_owned()));
        let webhook = audit.webhook.iter();
        found.extend(webhook.map(|it| secret(&Audit::webhook_file(), it.print())));
    }
    found.extend(
        desired.serving_certificates.iter().zip(0..).flat_map(|(it, index)| it.files(index, at)),
    );
    if desired.needs_key(component)
        && let Some(content) = keyring.encryption(desired)
    {
        found.push(secret("encryption.yaml", content));
    }
    found
}

/// Renders the kubeconfig of a controller. It points to the API server on the same node, never to a load balancer. It refers to
/// certificates by path, so that renewed certificates are reloaded.
fn kubeconfig(
    desired: &Desired,
    component: Component,
    placement: Placement,
    at: &Layout,
) -> String {
    let (leaf, user) = match component {
        Component::Scheduler => ("scheduler", "system:kube-scheduler"),
        _ => ("controller-manager", "system:kube-controller-manager"),
    };
    let (name, server) = (&desired.name, desired.socket(placement));
    let pki = |file: &str| at.pki(file);
    format!(
        "\
apiVersion: v1
kind: Config
clusters:
- name: {name}
  cluster:
    certificate-authority: {}
    server: https://{server}
contexts:
- name: {user}@{name}
  context:
    cluster: {name}
    user: {user}
current-context: {user}@{name}
users:
- name: {user}
  user:
    client-certificate: {}
    client-key: {}
",
        pki("ca.crt"),
        pki(&format!("{leaf}.crt")),
        pki(&format!("{leaf}.key")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::tests::notation::{authorizer, spec};
    use crate::control_plane::{Encryption, PodSecurity, SecretFile, Spec};

    const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

    fn rendered(component: Component, edit: impl Fn(&mut Spec)) -> Vec<ConfigFile> {
        let mut spec = spec("a b", "1.34");
        edit(&mut spec);
        let desired = Desired::new(spec).unwrap();
        let layout = Layout::new(&desired.name, "").unwrap();
        let placement = desired.nodes[&"a".parse().unwrap()];
        files(&desired, component, placement, &layout, &Keyring::new(EncryptionKey::new(KEY)))
    }

    #[test]
    fn renders_api_server_files() {
        let found = rendered(Component::ApiServer, |_| ());
        let names: Vec<_> =
            found.iter().map(|it| it.path.trim_start_matches("/etc/kubernetes-prod/")).collect();
        let expected =
            ["authentication.yaml", "admission.yaml", "audit-policy.yaml", "encryption.yaml"];
        assert_eq!(names, expected);
        let authentication = "\
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous:
  enabled: true
  conditions:
  - path: /healthz
  - path: /livez
  - path: /readyz
";
        assert_eq!(found[0].content, authentication);
        assert_eq!(found[2].content, audit::POLICY);
        let encryption = "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources:
  - secrets
  providers:
  - secretbox:
      keys:
      - name: k1
        secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=
  - identity: {}
";
        assert_eq!(found[3].content, encryption);
        let secret: Vec<_> = found.iter().map(|it| it.is_secret).collect();
        assert_eq!(secret, [false, false, false, true]);
    }

    #[test]
    fn omits_disabled_files() {
        let found = rendered(Component::ApiServer, |it| {
            it.audit = None;
            it.encryption = Encryption::None;
            it.anonymous_paths.clear();
            it.admission.disabled.insert("EventRateLimit".parse().unwrap());
        });
        assert_eq!(found, []);
    }

    #[test]
    fn renders_webhooks_and_plugins() {
        let found = rendered(Component::ApiServer, |it| {
            it.authorizers = vec![authorizer("policy")];
            let limits = ("EventRateLimit".parse().unwrap(), "limits: []\n".to_owned());
            let images = "imagePolicy:\n  kubeConfigFile: {kubeconfig}\n".to_owned();
            let images = ("ImagePolicyWebhook".parse().unwrap(), images);
            it.admission.plugins = [limits, images].into();
            it.admission.kubeconfig = Some(SecretFile { version: 2, content: None });
            it.admission.pod_security = Some(PodSecurity {
                enforce: Some("baseline".to_owned()),
                namespaces: vec!["kube-system".to_owned()],
                ..PodSecurity::default()
            });
        });
        let file = |name: &str| {
            let path = format!("/etc/kubernetes-prod/{name}");
            let found = found.iter().find(|it| it.path == path);
            found.unwrap_or_else(|| panic!("{path}: {found:?}")).content.as_str()
        };
        let authorization = r#"apiVersion: "apiserver.config.k8s.io/v1"
kind: "AuthorizationConfiguration"
authorizers:
  - type: "Node"
    name: "node"
  - type: "RBAC"
    name: "rbac"
  - type: "Webhook"
    name: "policy"
    webhook:
      timeout: "3000ms"
      authorizedTTL: "300000ms"
      unauthorizedTTL: "30000ms"
      subjectAccessReviewVersion: "v1"
      matchConditionSubjectAccessReviewVersion: "v1"
      failurePolicy: "NoOpinion"
      connectionInfo:
        type: "KubeConfigFile"
        kubeConfigFile: "/etc/kubernetes-prod/webhook-authorization-policy.conf"
      matchConditions:
        - expression: "!('ha:cluster-admins' in request.groups)"
"#;
        assert_eq!(file("authorization.yaml"), authorization);
        assert!(file("webhook-authorization-policy.conf").starts_with("# Version 1, "));
        let admission = "\
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: EventRateLimit
  path: admission-EventRateLimit.yaml
- name: ImagePolicyWebhook
  path: admission-ImagePolicyWebhook.yaml
- name: PodSecurity
  path: admission-PodSecurity.yaml
";
        assert_eq!(file("admission.yaml"), admission);
        assert_eq!(file("admission-EventRateLimit.yaml"), "limits: []\n");
        let images =
            "imagePolicy:\n  kubeConfigFile: /etc/kubernetes-prod/webhook-admission.conf\n";
        assert_eq!(file("admission-ImagePolicyWebhook.yaml"), images);
        assert!(file("webhook-admission.conf").starts_with("# Version 2, "));
        let pods = r#"apiVersion: "pod-security.admission.config.k8s.io/v1"
kind: "PodSecurityConfiguration"
defaults:
  enforce: "baseline"
exemptions:
  namespaces:
    - "kube-system"
"#;
        assert_eq!(file("admission-PodSecurity.yaml"), pods);
    }

    #[test]
    fn prefers_user_policy() {
        let policy = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Request}]\n";
        let found = rendered(Component::ApiServer, |it| {
            it.audit.as_mut().unwrap().policy = Some(policy.parse().unwrap());
        });
        assert_eq!(found[2].content, policy);
    }

    #[test]
    fn points_controller_manager_at_own_node() {
        let found = rendered(Component::ControllerManager, |_| ());
        let expected = "\
apiVersion: v1
kind: Config
clusters:
- name: prod
  cluster:
    certificate-authority: /etc/kubernetes-prod/pki/ca.crt
    server: https://192.0.2.1:6443
contexts:
- name: system:kube-controller-manager@prod
  context:
    cluster: prod
    user: system:kube-controller-manager
current-context: system:kube-controller-manager@prod
users:
- name: system:kube-controller-manager
  user:
    client-certificate: /etc/kubernetes-prod/pki/controller-manager.crt
    client-key: /etc/kubernetes-prod/pki/controller-manager.key
";
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].path, "/etc/kubernetes-prod/controller-manager.conf");
        assert_eq!(found[0].content, expected);
        let found = rendered(Component::Scheduler, |_| ());
        assert!(found[0].content.contains("    user: system:kube-scheduler\n"));
    }

    #[test]
    fn hides_encryption_key() {
        let key = EncryptionKey::new(KEY).unwrap();
        assert_eq!(format!("{key:?}"), "EncryptionKey(…)");
        let found = rendered(Component::ApiServer, |_| ());
        assert!(!format!("{found:?}").contains(KEY));
        for text in ["", "MDEy", "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZW==", &KEY[..43]] {
            assert_eq!(EncryptionKey::new(text), None, "{text}");
        }
    }
}
