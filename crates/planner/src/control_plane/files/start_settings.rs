//! The settings of a component that take effect only at a start.
//!
//! Hosts store these types. Give a new field a default that stands for the behaviour so far, or else an update restarts every node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::admission::PodSecurity;
use super::authentication;
use super::authorization::Authorizer;
use super::command_lines::DEFAULT_PLUGINS;
use super::keyring::Keyring;
use crate::control_plane::desired::account_issuers::AccountIssuers;
use crate::control_plane::desired::value_types::Issuer;
use crate::control_plane::{
    Admission, Audit, Component, Desired, Encryption, Spec, TlsVersion, Version,
};
use crate::host::{Metrics, Placement};
use crate::launch::{digest, digests};

/// The settings with which one component starts on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StartSettings {
    version: String,
    /// The number of etcd's last restore. The caches of a process that has started before it are invalid.
    pub etcd_generation: u64,
    /// The socket of the node's API server.
    server: Option<SocketAddr>,
    emulation: Option<String>,
    extra_args: Vec<String>,
    environment: BTreeMap<String, String>,
    environment_version: i64,
    /// The digest of the scheduler's configuration.
    config: Option<String>,
    restart_triggers: BTreeMap<String, String>,
    feature_gates: BTreeMap<String, bool>,
    needs_tls_13: bool,
    tls_cipher_suites: Option<Vec<String>>,
    /// The identifier of the CAs, which changes in each phase of a rotation.
    ca_mark: String,
    /// The digest of each file with rotated service account keys.
    account_keys: BTreeMap<String, String>,
    /// The address at which other hosts reach the metrics of a controller.
    metrics_address: Option<IpAddr>,
    api_server: Option<ApiServer>,
    controller_manager: Option<ControllerManager>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
struct ApiServer {
    etcd_prefix: String,
    etcd_patience: Option<Duration>,
    service_cidrs: Vec<String>,
    /// The issuers of service account tokens, the signer first.
    issuers: Vec<String>,
    verifies_kubelets: bool,
    publishes_own_endpoint: bool,
    has_authentication_file: bool,
    anonymous_paths: Vec<String>,
    authorizers: Vec<Webhook>,
    /// The DNS names of each serving certificate.
    serving_names: Vec<Vec<String>>,
    admission: Plugins,
    is_encrypted: bool,
    /// The names of the keys and of the KMS plugin, in the order in which they are tried.
    encryption_providers: Vec<String>,
    kms: Option<KmsPlugin>,
    audit: Option<AuditLog>,
    shutdown_delay: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ControllerManager {
    pod_cidrs: Vec<String>,
    service_cidrs: Vec<String>,
    has_own_signer: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Webhook {
    name: String,
    kubeconfig_version: i64,
    timeout: Duration,
    authorized_ttl: Duration,
    unauthorized_ttl: Duration,
    denies_on_failure: bool,
    match_conditions: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Plugins {
    /// The plugins that only the user has enabled.
    enabled: BTreeSet<String>,
    disabled: BTreeSet<String>,
    pod_security: Option<PodSecurity>,
    /// The digest of each plugin's configuration.
    configurations: BTreeMap<String, String>,
    kubeconfig_version: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct KmsPlugin {
    socket: String,
    timeout: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct AuditLog {
    /// The digest of the user's policy.
    policy: Option<String>,
    max_age: u32,
    max_backups: u32,
    max_size: u32,
    webhook_version: Option<i64>,
}

fn texts<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(T::to_string).collect()
}

impl StartSettings {
    /// Selects the settings of a component in this version.
    pub fn new(
        desired: &Desired,
        component: Component,
        placement: Placement,
        version: Version,
        keyring: &Keyring,
    ) -> Self {
        // This pattern names every field, so that nobody can add a setting without deciding here whether it needs a restart.
        #[rustfmt::skip]
        let Spec {
            etcd, feature_gates, tls_min_version, tls_cipher_suites, restart_triggers, metrics, pod_cidrs, service_cidrs, manages_ca,
            // These reach the result through methods of `desired` and of `keyring`.
            version: _, emulated: _, port: _, api_server: _, controller_manager: _, scheduler: _, rotations: _,
            trusts_previous_account_key: _,
            // These are in `ApiServer`. An API server reloads the issuers in `jwt`.
            etcd_prefix: _, cluster_domain: _, issuer: _, additional_issuers: _, admission: _, audit: _, encryption: _, kms: _,
            verifies_kubelets: _, anonymous_paths: _, jwt: _, authorizers: _, serving_certificates: _, shutdown_delay: _,
            service_endpoints: _,
            // The command line of an API server shows whether its route and its etcd members will do.
            route: _,
            // These concern no running process.
            name: _, endpoint: _, nodes: _, recipients: _, lost_hosts: _, is_protected: _, on_destroy: _,
        } = &**desired;
        let (extras, is_server) = (desired.extras(component), component == Component::ApiServer);
        let suites = tls_cipher_suites.as_ref();
        Self {
            version: version.to_string(),
            etcd_generation: etcd.generation,
            server: Some(desired.socket(placement)),
            emulation: desired.emulation_flag(component, version),
            extra_args: extras.arguments.as_slice().to_vec(),
            environment: digests(extras.environment.iter()),
            environment_version: extras.secrets.version,
            config: extras.config.as_ref().map(|it| digest(it.settings())),
            restart_triggers: digests(restart_triggers),
            feature_gates: feature_gates.iter().map(|(name, on)| (name.to_string(), *on)).collect(),
            needs_tls_13: *tls_min_version == TlsVersion::V13,
            tls_cipher_suites: suites
                .map(|all| all.iter().map(|it| it.as_str().to_owned()).collect()),
            ca_mark: keyring.ca_mark.clone(),
            account_keys: digests(keyring.account_files(desired, component)),
            metrics_address: (!is_server && *metrics == Metrics::Node).then_some(placement.address),
            api_server: is_server.then(|| ApiServer::new(desired, placement, keyring)),
            controller_manager: (component == Component::ControllerManager).then(|| {
                ControllerManager {
                    pod_cidrs: texts(pod_cidrs),
                    service_cidrs: texts(service_cidrs),
                    has_own_signer: *manages_ca || keyring.has_signer,
                }
            }),
        }
    }

    /// Returns the version of the component.
    pub fn version(&self) -> Option<Version> {
        self.version.parse().ok()
    }
}

impl ApiServer {
    fn new(desired: &Desired, placement: Placement, keyring: &Keyring) -> Self {
        let issuers = AccountIssuers::new(
            desired.issuer.as_ref().map(Issuer::as_str),
            desired.cluster_domain.as_str(),
            desired.additional_issuers.iter().map(Issuer::as_str),
        );
        let is_encrypted = desired.encryption != Encryption::None;
        let providers = is_encrypted.then(|| keyring.encryption_providers(desired));
        let kms = desired.kms.as_ref();
        Self {
            etcd_prefix: desired.etcd_prefix.to_string(),
            etcd_patience: desired.etcd_patience(),
            service_cidrs: texts(&desired.service_cidrs),
            issuers: texts(&issuers.accepted()),
            verifies_kubelets: desired.verifies_kubelets,
            publishes_own_endpoint: !placement.is_local && desired.service_endpoints.is_empty(),
            has_authentication_file: authentication::is_needed(desired),
            anonymous_paths: desired.anonymous_paths.iter().map(ToString::to_string).collect(),
            authorizers: desired.authorizers.iter().map(Webhook::new).collect(),
            serving_names: desired.serving_certificates.iter().map(|it| it.names.clone()).collect(),
            admission: Plugins::new(&desired.admission),
            is_encrypted,
            encryption_providers: providers.unwrap_or_default(),
            kms: kms.map(|it| KmsPlugin { socket: it.socket.to_string(), timeout: it.timeout }),
            audit: desired.audit.as_ref().map(AuditLog::new),
            shutdown_delay: desired.shutdown_delay,
        }
    }
}

impl Webhook {
    fn new(authorizer: &Authorizer) -> Self {
        let Authorizer {
            name,
            kubeconfig,
            timeout,
            authorized_ttl,
            unauthorized_ttl,
            denies_on_failure,
            match_conditions,
        } = authorizer.clone();
        Self {
            name: name.to_string(),
            kubeconfig_version: kubeconfig.version,
            timeout,
            authorized_ttl,
            unauthorized_ttl,
            denies_on_failure,
            match_conditions,
        }
    }
}

impl Plugins {
    fn new(admission: &Admission) -> Self {
        let Admission { enabled, disabled, pod_security, plugins, kubeconfig } = admission;
        let enabled = enabled.iter().filter(|name| {
            !DEFAULT_PLUGINS.contains(&name.as_str()) && !plugins.contains_key(*name)
        });
        Self {
            enabled: enabled.map(ToString::to_string).collect(),
            disabled: disabled.iter().map(ToString::to_string).collect(),
            pod_security: pod_security.clone(),
            configurations: digests(plugins),
            kubeconfig_version: kubeconfig.as_ref().map(|it| it.version),
        }
    }
}

impl AuditLog {
    fn new(audit: &Audit) -> Self {
        let Audit { policy, max_age, max_backups, max_size, webhook } = audit.clone();
        Self {
            policy: policy.map(|it| digest(it.as_str())),
            max_age,
            max_backups,
            max_size,
            webhook_version: webhook.map(|it| it.version),
        }
    }
}
