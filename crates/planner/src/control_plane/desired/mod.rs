//! The spec of a control plane and its validation.

pub(super) mod account_issuers;
mod address_ranges;
pub(super) mod cidr;
pub(super) mod documents;
pub(super) mod emulation;
pub(super) mod extra_args;
pub(super) mod known_options;
pub(super) mod node_masks;
pub(crate) mod oidc_flags;
pub(super) mod serving_certificates;
pub(super) mod shared_ca;
pub(super) mod value_types;
pub(super) mod version;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Deref;
use std::time::Duration;

use formats::recovery::Recipient;
use formats::service::Secrets;

use self::cidr::Cidr;
use self::extra_args::{Arguments, Component, Environment};
use self::serving_certificates::ServingCertificate;
use self::value_types::{
    AuditPolicy, Domain, Endpoint, EtcdEndpoint, Issuer, Prefix, Suite, UrlPath, Word,
};
use self::version::Version;
use super::files::admission::{ALWAYS_ADMIT, PodSecurity};
use super::files::authentication::Jwt;
use super::files::authorization::Authorizer;
use super::files::etcd_proxy::Route;
use super::files::keyring::Kms;
use super::files::secret_file::SecretFile;
use super::phases::key_rotation::Generations;
use super::refusal::Refusal;
use crate::host::{Certificates, Metrics, Placement};
use crate::name::{ClusterName, Name, OnDestroy};

/// The etcd cluster that stores the objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Etcd {
    /// The client URLs, in the order of the members.
    pub endpoints: Vec<EtcdEndpoint>,
    /// The number of restores of the cluster. All components restart when it changes, to drop their caches.
    pub generation: u64,
    /// A number that identifies the last restore, if that made the cluster a clone of another one.
    pub clone: Option<u64>,
    /// The election timeout of the members, if it is longer than an API server waits for etcd by default.
    pub election_timeout: Option<Duration>,
}

/// The arguments and environment variables that the user adds to a component.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extras {
    pub arguments: Arguments,
    pub environment: Environment,
    /// Environment variables whose values are not stored in the Terraform state.
    pub secrets: Secrets,
    /// The configuration file. Only the scheduler can have one.
    pub config: Option<super::SchedulerConfig>,
}

/// The user's changes to the default admission plugins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    pub enabled: BTreeSet<Word>,
    pub disabled: BTreeSet<Word>,
    /// Cluster-wide Pod Security defaults. With `None`, only the labels of each namespace apply.
    pub pod_security: Option<PodSecurity>,
    /// YAML configurations by plugin name. These plugins are enabled.
    pub plugins: BTreeMap<Word, String>,
    /// Credentials for the webhooks that the plugin configurations refer to.
    pub kubeconfig: Option<SecretFile>,
}

/// The settings of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// The audit policy, or `None` for the built-in policy.
    pub policy: Option<AuditPolicy>,
    /// The number of days to keep a log file.
    pub max_age: u32,
    /// The number of rotated log files to keep.
    pub max_backups: u32,
    /// The maximum size of a log file, in MB.
    pub max_size: u32,
    /// Credentials for a webhook that receives the same events as the log file.
    pub webhook: Option<SecretFile>,
}

impl Audit {
    /// Returns the name of the file with the webhook's credentials.
    pub(super) fn webhook_file() -> String {
        SecretFile::name("audit")
    }
}

/// The encryption of Secrets in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// XSalsa20 and Poly1305.
    Secretbox,
    /// A KMS plugin. A secretbox key exists as well, so that the user can switch back.
    Kms,
    /// No encryption.
    None,
}

/// The minimum TLS version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersion {
    V12,
    V13,
}

/// The user's configuration of a control plane, before its attributes are validated against each other.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent attributes")]
pub struct Spec {
    pub name: ClusterName,
    /// The Kubernetes version for all nodes.
    pub version: Version,
    /// The minor version that all components emulate.
    pub emulated: Option<u16>,
    /// The address at which clients reach the API.
    pub endpoint: Endpoint,
    pub etcd: Etcd,
    /// The route from the API servers to etcd. A node takes the direct route as long as its proxy has not reached every member.
    pub route: Route,
    /// The key prefix of all objects in etcd.
    pub etcd_prefix: Prefix,
    pub nodes: BTreeMap<Name, Placement>,
    /// The port of the API servers.
    pub port: u16,
    /// One range, or one of each IP family.
    pub service_cidrs: Vec<Cidr>,
    /// One range, or one of each IP family.
    pub pod_cidrs: Vec<Cidr>,
    /// The DNS domain of services.
    pub cluster_domain: Domain,
    /// The issuer of service account tokens. With `None` it is derived from `cluster_domain`.
    pub issuer: Option<Issuer>,
    /// Issuers whose service account tokens are also accepted.
    pub additional_issuers: BTreeSet<Issuer>,
    pub api_server: Extras,
    pub controller_manager: Extras,
    pub scheduler: Extras,
    /// Feature gates for all components.
    pub feature_gates: BTreeMap<Word, bool>,
    pub admission: Admission,
    /// The audit log settings, or `None` if the audit log is off.
    pub audit: Option<Audit>,
    /// The encryption of Secrets.
    pub encryption: Encryption,
    /// The KMS plugin. It decrypts Secrets, and also encrypts them if `encryption` is `Kms`.
    pub kms: Option<Kms>,
    /// The desired generations of the encryption key and the service account key.
    pub rotations: Generations,
    /// True if tokens signed with earlier service account keys stay valid.
    pub trusts_previous_account_key: bool,
    /// True if the original CA has been replaced or is about to be.
    pub manages_ca: bool,
    /// True if API servers accept only kubelet certificates from the cluster's CA.
    pub verifies_kubelets: bool,
    /// The paths that clients may request without credentials. [`UrlPath::ANY`] stands for all paths.
    pub anonymous_paths: BTreeSet<UrlPath>,
    /// The OIDC issuers whose tokens API servers accept.
    pub jwt: Vec<Jwt>,
    /// Authorization webhooks, which are consulted after Node and RBAC.
    pub authorizers: Vec<Authorizer>,
    /// Additional certificates that API servers present for other DNS names (SNI).
    pub serving_certificates: Vec<ServingCertificate>,
    /// The minimum TLS version of all components.
    pub tls_min_version: TlsVersion,
    /// The TLS 1.2 cipher suites. `None` selects the AEAD suites.
    pub tls_cipher_suites: Option<Vec<Suite>>,
    /// The time for which a stopping API server reports that it is not ready but still accepts connections.
    pub shutdown_delay: Duration,
    /// The address on which controller managers and schedulers serve metrics.
    pub metrics: Metrics,
    /// The addresses to which the Service `kubernetes` leads. If empty, the API servers publish their own.
    pub service_endpoints: BTreeSet<SocketAddr>,
    /// Values whose change restarts all components.
    pub restart_triggers: BTreeMap<String, String>,
    /// The age recipients of the recovery bundle. If empty, no bundle is kept.
    pub recipients: BTreeSet<Recipient>,
    /// Nodes whose machines are permanently gone.
    pub lost_hosts: BTreeSet<Name>,
    /// The value of `deletion_protection`.
    pub is_protected: bool,
    /// The fate of the keys in a destroy: kept or deleted.
    pub on_destroy: OnDestroy,
}

/// A validated [`Spec`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired(Spec);

/// HTTP/2 over TLS 1.2 requires one of these suites (RFC 7540, 9.2.2). Go's server does not start without one.
const FOR_HTTP_2: [&str; 2] =
    ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"];

impl Desired {
    /// Validates a spec. Returns all problems, each with the attribute that is at fault.
    pub fn new(spec: Spec) -> Result<Self, Vec<Refusal>> {
        let mut errors = Vec::new();
        let version = spec.version.check_known().err().or_else(|| emulation::error(&spec));
        errors.extend(version.map(Refusal::Version));
        if spec.port == 0 {
            errors.push(Refusal::Port);
        }
        if spec.etcd.endpoints.is_empty() {
            errors.push(Refusal::NoEtcd);
        }
        errors.extend(nodes(&spec));
        errors.extend(address_ranges::errors(&spec));
        errors.extend(account_issuers::errors(&spec));
        let both = spec.admission.enabled.intersection(&spec.admission.disabled);
        errors.extend(both.map(|it| Refusal::EnabledAndDisabled(it.clone())));
        let configured: Vec<_> = spec.admission.configured().collect();
        let off = spec.admission.disabled.iter().filter(|it| configured.contains(&it.as_str()));
        errors.extend(off.map(|it| Refusal::ConfiguredAndDisabled(it.clone())));
        if let Some(plugin) = spec.admission.enabled.iter().find(|it| it.as_str() == ALWAYS_ADMIT) {
            errors.push(Refusal::UnsafePlugin(plugin.clone()));
        }
        errors.extend(suites(&spec));
        match spec.encryption {
            Encryption::Kms if spec.kms.is_none() => errors.push(Refusal::NoKms),
            Encryption::None if spec.kms.is_some() || spec.rotations.encryption_key != 1 => {
                errors.push(Refusal::NotEncrypted);
            }
            _ => {}
        }
        // The limit keeps systemd from killing the API server during its shutdown, which takes up to 85 s more.
        if Duration::from_mins(10) < spec.shutdown_delay
            || !spec.shutdown_delay.subsec_nanos().is_multiple_of(1_000_000)
        {
            errors.push(Refusal::ShutdownDelay(spec.shutdown_delay));
        }
        if spec
            .audit
            .as_ref()
            .is_some_and(|it| [it.max_age, it.max_backups, it.max_size].contains(&0))
        {
            errors.push(Refusal::Audit);
        }
        if spec.audit.as_ref().is_some_and(|it| it.webhook.is_some()) {
            // Another mode would make requests wait for the webhook.
            let own = ["audit-webhook-config-file", "audit-webhook-mode"];
            let twice = own.into_iter().filter(|it| spec.api_server.arguments.has(it));
            errors.extend(twice.map(Refusal::AuditWebhook));
        }
        if errors.is_empty() { Ok(Self(spec)) } else { Err(errors) }
    }

    /// Returns the address on which a node's API server listens.
    pub fn socket(&self, placement: Placement) -> SocketAddr {
        SocketAddr::new(placement.address, self.port)
    }

    /// Returns the state as which good certificates count if their renewal service is outdated. That service publishes
    /// `service_endpoints`, so it must be current before the API servers restart and stop publishing themselves.
    pub fn outdated_renewal(&self) -> Certificates {
        if self.service_endpoints.is_empty() { Certificates::Due } else { Certificates::OtherNames }
    }

    /// Returns the time for which an API server must stay ready without an answer of etcd. `None` leaves it to Kubernetes or to the user.
    pub fn etcd_patience(&self) -> Option<Duration> {
        if self.api_server.arguments.has("etcd-readycheck-timeout") {
            return None;
        }
        self.etcd.election_timeout
    }

    /// Returns an edited copy without validating it. Use the copy only to compare rendered units and files.
    pub(super) fn edited(&self, edit: impl FnOnce(&mut Spec)) -> Self {
        let mut spec = self.0.clone();
        edit(&mut spec);
        Self(spec)
    }

    /// Returns the user's arguments and environment for a component.
    pub fn extras(&self, component: Component) -> &Extras {
        match component {
            Component::ApiServer => &self.api_server,
            Component::ControllerManager => &self.controller_manager,
            Component::Scheduler => &self.scheduler,
        }
    }

    /// Returns true if the component reads the encryption key of Secrets.
    pub fn needs_key(&self, component: Component) -> bool {
        component == Component::ApiServer && self.encryption != Encryption::None
    }
}

impl Deref for Desired {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        &self.0
    }
}

fn nodes(spec: &Spec) -> Vec<Refusal> {
    let mut errors = Vec::new();
    if spec.nodes.is_empty() {
        errors.push(Refusal::NoNodes);
    }
    let all_local = spec.nodes.values().all(|it| it.is_local);
    let mut addresses = BTreeMap::new();
    for (name, placement) in &spec.nodes {
        let at = placement.address;
        if at.is_unspecified() || at.is_multicast() || at.is_loopback() && !all_local {
            errors.push(Refusal::Address { name: name.clone(), address: at });
        } else if let Some(other) = addresses.insert(at, name) {
            let (name, other) = (name.clone(), other.clone());
            errors.push(Refusal::SameAddress { name, other, address: at });
        }
    }
    errors
}

fn suites(spec: &Spec) -> Option<Refusal> {
    let suites = spec.tls_cipher_suites.as_ref()?;
    if spec.tls_min_version == TlsVersion::V13 {
        return Some(Refusal::SuitesOfTls13);
    }
    let has_one = suites.iter().any(|it| FOR_HTTP_2.contains(&it.as_str()));
    (!has_one).then_some(Refusal::NoSuiteForHttp2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::tests::notation::spec;

    fn check(edit: impl Fn(&mut Spec), expected: &[&str]) {
        let mut spec = spec("a b c", "1.34");
        edit(&mut spec);
        let errors = Desired::new(spec).err().unwrap_or_default();
        let found: Vec<_> = errors.iter().map(|it| format!("{}: {it}", it.subject())).collect();
        assert_eq!(found, expected);
    }

    fn placement<'a>(spec: &'a mut Spec, name: &str) -> &'a mut Placement {
        spec.nodes.get_mut(&name.parse().unwrap()).unwrap()
    }

    #[test]
    fn requires_distinct_addresses() {
        check(|_| (), &[]);
        check(|it| it.nodes.clear(), &["nodes: `nodes` is empty: add at least one node"]);
        check(
            |it| placement(it, "a").address = [0, 0, 0, 0].into(),
            &[
                "nodes[\"a\"].address: other hosts cannot reach a at 0.0.0.0: set `address` to a unicast address that is not loopback",
            ],
        );
        check(
            |it| placement(it, "b").address = placement(it, "a").address,
            &[
                "nodes[\"b\"].address: a and b have the same address 192.0.2.1: give each node its own address",
            ],
        );
        check(
            |it| placement(it, "a").address = [127, 0, 0, 2].into(),
            &[
                "nodes[\"a\"].address: other hosts cannot reach a at 127.0.0.2: set `address` to a unicast address that is not loopback",
            ],
        );
        let local = |it: &mut Spec| {
            for (at, placement) in (2..).zip(it.nodes.values_mut()) {
                *placement = Placement { address: [127, 0, 0, at].into(), is_local: true };
            }
        };
        check(local, &[]);
    }

    #[test]
    fn names_attribute_of_invalid_part() {
        check(|it| it.port = 0, &["port: `port` is 0: set it to a value from 1 to 65535"]);
        let unknown = Version::new(33, 1);
        let refusal = format!("version: {}", unknown.check_known().unwrap_err());
        check(|it| it.version = unknown, &[&refusal]);
        check(
            |it| it.etcd.endpoints.clear(),
            &[
                "etcd: `etcd` has no endpoints: set it to the `access` attribute of an `ha_etcd_cluster`",
            ],
        );
        let plugins = |it: &mut Spec| {
            it.admission.enabled.insert("PodNodeSelector".parse().unwrap());
            it.admission.disabled.insert("PodNodeSelector".parse().unwrap());
        };
        let both = "disable_admission_plugins: PodNodeSelector is both enabled and disabled: remove it from one of the two lists";
        check(plugins, &[both]);
        let admit = |it: &mut Spec| it.admission.enabled = ["AlwaysAdmit".parse().unwrap()].into();
        check(
            admit,
            &[
                "enable_admission_plugins: AlwaysAdmit switches all admission control off: remove it from `enable_admission_plugins`",
            ],
        );
        check(
            |it| it.shutdown_delay = Duration::from_secs(601),
            &[
                "shutdown_delay: `shutdown_delay` is 601s, but must be a whole number of milliseconds and at most 10 minutes",
            ],
        );
        let webhook = |it: &mut Spec| {
            it.audit.as_mut().unwrap().webhook = Some(SecretFile { version: 1, content: None });
            let blocking = vec!["--audit_webhook_mode=blocking".to_owned()];
            it.api_server.arguments = Arguments::new(Component::ApiServer, blocking).unwrap();
        };
        let twice = "audit: `audit.webhook` already sets --audit-webhook-mode: remove the flag from `api_server.extra_args`";
        check(webhook, &[twice]);
        let age = |it: &mut Spec| it.audit.as_mut().unwrap().max_age = 0;
        check(age, &["audit: `max_age`, `max_backups` and `max_size` must each be at least 1"]);
    }

    #[test]
    fn validates_cipher_suites() {
        let suites = |names: &'static [&'static str], version| {
            move |spec: &mut Spec| {
                spec.tls_min_version = version;
                spec.tls_cipher_suites = Some(names.iter().map(|it| it.parse().unwrap()).collect());
            }
        };
        let needed = FOR_HTTP_2[1];
        let good: &'static [&'static str] =
            &["TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"];
        assert_eq!(good[1], needed);
        check(suites(good, TlsVersion::V12), &[]);
        let none = "tls_cipher_suites: HTTP/2 requires TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256: add one of them to `tls_cipher_suites`";
        check(suites(&good[..1], TlsVersion::V12), &[none]);
        check(suites(&[], TlsVersion::V12), &[none]);
        let fixed = "tls_cipher_suites: the cipher suites of TLS 1.3 cannot be configured: remove `tls_cipher_suites`";
        check(suites(good, TlsVersion::V13), &[fixed]);
    }
}
