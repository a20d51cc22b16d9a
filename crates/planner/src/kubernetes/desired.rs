//! What the user specifies, in types that hold no invalid spec.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Deref;
use std::time::Duration;

use formats::recovery::Recipient;
use formats::service::Secrets;

use super::admission::{ALWAYS_ADMIT, PodSecurity};
use super::arguments::{Arguments, Component, Environment};
use super::authentication::Jwt;
use super::authorization::Authorizer;
use super::cidr::Cidr;
use super::keyring::Kms;
use super::refusal::Refusal;
use super::rotation::Generations;
use super::secret_file::SecretFile;
use super::serving::ServingCertificate;
use super::text::{
    AuditPolicy, Domain, Endpoint, EtcdEndpoint, Issuer, Prefix, Suite, UrlPath, Word,
};
use super::version::Version;
use crate::host::{Metrics, Placement};
use crate::name::{ClusterName, Name, OnDestroy};

/// Where the objects are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Etcd {
    /// In the order of its members.
    pub endpoints: Vec<EtcdEndpoint>,
    /// How often its data was replaced by a restore: then everybody who has read from it starts again.
    pub generation: u64,
}

/// What a component gets in addition to what the provider gives it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extras {
    /// For its command line.
    pub arguments: Arguments,
    /// For its environment.
    pub environment: Environment,
    /// The same, for values that are not stored.
    pub secrets: Secrets,
}

/// Admission plugins in addition to those that are on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// Switched on.
    pub enabled: BTreeSet<Word>,
    /// Switched off.
    pub disabled: BTreeSet<Word>,
    /// None: every namespace decides.
    pub pod_security: Option<PodSecurity>,
    /// Configurations in YAML, by plugin. They are switched on.
    pub plugins: BTreeMap<Word, String>,
    /// For the webhooks that configurations name.
    pub kubeconfig: Option<SecretFile>,
}

/// How requests are logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// None: the built-in one.
    pub policy: Option<AuditPolicy>,
    /// Days that a file is kept.
    pub max_age: u32,
    /// Files that are kept.
    pub max_backups: u32,
    /// MB of a file.
    pub max_size: u32,
    /// Credentials for a webhook that gets the same events. None: the file alone has them.
    pub webhook: Option<SecretFile>,
}

impl Audit {
    /// The name of the file with the credentials for the webhook.
    pub(super) fn webhook_file() -> String {
        SecretFile::name("audit")
    }
}

/// Whether Secrets are readable in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// XSalsa20 and Poly1305.
    Secretbox,
    /// By a plugin. There is a key for secretbox all the same, to return to.
    Kms,
    /// They are.
    None,
}

/// The lowest version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersion {
    /// 1.2
    V12,
    /// 1.3
    V13,
}

/// Everything that a user specifies for a control plane, part by part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spec {
    /// Of the control plane.
    pub name: ClusterName,
    /// That all nodes are to run.
    pub version: Version,
    /// Where clients find it.
    pub endpoint: Endpoint,
    /// Where its objects are kept.
    pub etcd: Etcd,
    /// Below which they are.
    pub etcd_prefix: Prefix,
    /// By name.
    pub nodes: BTreeMap<Name, Placement>,
    /// Of the API servers.
    pub port: u16,
    /// One or two.
    pub service_cidrs: Vec<Cidr>,
    /// One or two.
    pub pod_cidrs: Vec<Cidr>,
    /// Of services.
    pub cluster_domain: Domain,
    /// None: it follows from the domain.
    pub issuer: Option<Issuer>,
    /// Of the API servers.
    pub api_server: Extras,
    /// Of the controller managers.
    pub controller_manager: Extras,
    /// Of the schedulers.
    pub scheduler: Extras,
    /// Of all components.
    pub feature_gates: BTreeMap<Word, bool>,
    /// Of the API servers.
    pub admission: Admission,
    /// None: no log.
    pub audit: Option<Audit>,
    /// Of Secrets.
    pub encryption: Encryption,
    /// Decrypts Secrets, and encrypts them if `encryption` requests it.
    pub kms: Option<Kms>,
    /// The keys that are to encrypt and sign.
    pub rotations: Generations,
    /// Whether tokens of earlier keys stay valid.
    pub trusts_previous_account_key: bool,
    /// Whether the CA is another than the first, or is to become one.
    pub manages_ca: bool,
    /// For the client that asks.
    pub anonymous_paths: BTreeSet<UrlPath>,
    /// Whose tokens API servers accept.
    pub jwt: Vec<Jwt>,
    /// Who is asked after Node and RBAC.
    pub authorizers: Vec<Authorizer>,
    /// What API servers show for other names than their own.
    pub serving_certificates: Vec<ServingCertificate>,
    /// Of all that listens.
    pub tls_min_version: TlsVersion,
    /// None: those with authenticated encryption.
    pub tls_cipher_suites: Option<Vec<Suite>>,
    /// From the moment that an API server reports it is not ready until it takes no more connections.
    pub shutdown_delay: Duration,
    /// Of controller managers and schedulers.
    pub metrics: Metrics,
    /// Who can open the recovery bundle. Empty: there is none.
    pub recipients: BTreeSet<Recipient>,
    /// Nodes whose machines are gone permanently.
    pub lost_hosts: BTreeSet<Name>,
    /// Refuses to destroy.
    pub is_protected: bool,
    /// What becomes of the keys.
    pub on_destroy: OnDestroy,
}

/// A [`Spec`] whose parts fit each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired(Spec);

/// HTTP/2 cannot be spoken over TLS 1.2 without one of them (RFC 7540, 9.2.2; Go's server does not start).
const FOR_HTTP_2: [&str; 2] =
    ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"];

impl Desired {
    /// A spec that can be followed.
    ///
    /// # Errors
    /// Everything that does not fit, each with the attribute that is at fault.
    pub fn new(spec: Spec) -> Result<Self, Vec<Refusal>> {
        let mut errors = Vec::new();
        if let Err(error) = spec.version.check_known() {
            errors.push(Refusal::Version(error));
        }
        if spec.port == 0 {
            errors.push(Refusal::Port);
        }
        if spec.etcd.endpoints.is_empty() {
            errors.push(Refusal::NoEtcd);
        }
        errors.extend(nodes(&spec));
        errors.extend(super::ranges::errors(&spec));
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
        // Otherwise systemd would kill it in the middle: the rest of a stop takes up to 85 s.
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

    /// Where the API server of a node listens.
    pub fn socket(&self, placement: Placement) -> SocketAddr {
        SocketAddr::new(placement.address, self.port)
    }

    /// The same while etcd had one member, on the host of this node. An API server that was started so need not restart when
    /// others join: that member stays the first one that it asks. None: there are no others, or none is there.
    pub fn with_first_member(&self, placement: Placement) -> Option<Self> {
        let endpoints = &self.etcd.endpoints;
        let own = endpoints.iter().find(|it| it.address() == Some(placement.address))?;
        let etcd = Etcd { endpoints: vec![own.clone()], ..self.etcd.clone() };
        (1 < endpoints.len()).then(|| Self(Spec { etcd, ..self.0.clone() }))
    }

    /// What a user gives to a component.
    pub fn extras(&self, component: Component) -> &Extras {
        match component {
            Component::ApiServer => &self.api_server,
            Component::ControllerManager => &self.controller_manager,
            Component::Scheduler => &self.scheduler,
        }
    }

    /// Whether this component reads the key that Secrets are encrypted with.
    pub fn needs_key(&self, component: Component) -> bool {
        component == Component::ApiServer && self.encryption != Encryption::None
    }

    /// Who vouches for tokens of service accounts.
    pub fn issuer(&self) -> String {
        match &self.issuer {
            Some(issuer) => issuer.to_string(),
            None => format!("https://kubernetes.default.svc.{}", self.cluster_domain),
        }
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
    use crate::kubernetes::notation::spec;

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
        check(|it| it.nodes.clear(), &["nodes: a control plane has at least one node"]);
        check(
            |it| placement(it, "a").address = [0, 0, 0, 0].into(),
            &["nodes[\"a\"].address: 0.0.0.0 is not an address at which others can reach a"],
        );
        check(
            |it| placement(it, "b").address = placement(it, "a").address,
            &["nodes[\"b\"].address: a and b have the same address 192.0.2.1"],
        );
        check(
            |it| placement(it, "a").address = [127, 0, 0, 2].into(),
            &["nodes[\"a\"].address: 127.0.0.2 is not an address at which others can reach a"],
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
        check(|it| it.port = 0, &["port: a port is not 0"]);
        let unknown = Version::new(33, 1);
        let refusal = format!("version: {}", unknown.check_known().unwrap_err());
        check(|it| it.version = unknown, &[&refusal]);
        check(
            |it| it.etcd.endpoints.clear(),
            &["etcd: `etcd` has no endpoint: set it to `access` of an `ha_etcd_cluster`"],
        );
        let plugins = |it: &mut Spec| {
            it.admission.enabled.insert("PodNodeSelector".parse().unwrap());
            it.admission.disabled.insert("PodNodeSelector".parse().unwrap());
        };
        let both = "disable_admission_plugins: PodNodeSelector is both enabled and disabled";
        check(plugins, &[both]);
        let admit = |it: &mut Spec| it.admission.enabled = ["AlwaysAdmit".parse().unwrap()].into();
        check(admit, &["enable_admission_plugins: AlwaysAdmit switches all admission control off"]);
        check(
            |it| it.shutdown_delay = Duration::from_secs(601),
            &["shutdown_delay: a delay of 601s is not in whole milliseconds, or above 10 minutes"],
        );
        let webhook = |it: &mut Spec| {
            it.audit.as_mut().unwrap().webhook = Some(SecretFile { version: 1, content: None });
            let blocking = vec!["--audit_webhook_mode=blocking".to_owned()];
            it.api_server.arguments = Arguments::new(Component::ApiServer, blocking).unwrap();
        };
        let twice =
            "audit: audit.webhook sets --audit-webhook-mode itself: remove it from extra_args";
        check(webhook, &[twice]);
        let age = |it: &mut Spec| it.audit.as_mut().unwrap().max_age = 0;
        check(age, &["audit: each limit of the audit log is at least 1"]);
    }

    #[test]
    fn knows_first_member_of_etcd() {
        let member = |it: &str| format!("https://{it}:2379").parse::<EtcdEndpoint>().unwrap();
        let first = |endpoints: &[&str]| {
            let mut spec = spec("a b", "1.34");
            spec.etcd.endpoints = endpoints.iter().map(|it| member(it)).collect();
            let desired = Desired::new(spec).unwrap();
            let before = desired.with_first_member(desired.nodes[&"b".parse().unwrap()])?;
            Some(before.etcd.endpoints.clone())
        };
        assert_eq!(first(&["192.0.2.1", "192.0.2.2"]), Some(vec![member("192.0.2.2")]));
        assert_eq!(first(&["192.0.2.2"]), None);
        assert_eq!(first(&["192.0.2.1", "192.0.2.3"]), None);
    }

    #[test]
    fn validates_cipher_suites() {
        let suites = |names: &'static [&'static str], version| {
            move |it: &mut Spec| {
                it.tls_min_version = version;
                it.tls_cipher_suites = Some(names.iter().map(|it| it.parse().unwrap()).collect());
            }
        };
        let needed = FOR_HTTP_2[1];
        let good: &'static [&'static str] =
            &["TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"];
        assert_eq!(good[1], needed);
        check(suites(good, TlsVersion::V12), &[]);
        let none = "tls_cipher_suites: HTTP/2 needs TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 among the suites";
        check(suites(&good[..1], TlsVersion::V12), &[none]);
        check(suites(&[], TlsVersion::V12), &[none]);
        let fixed = "tls_cipher_suites: the suites of TLS 1.3 are fixed: leave them out";
        check(suites(good, TlsVersion::V13), &[fixed]);
    }
}
