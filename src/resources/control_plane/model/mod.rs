//! The schema of `ha_control_plane`.

pub(super) mod authentication;
pub(super) mod cluster;
pub(super) mod endpoints;
pub(crate) mod load_balancer;
pub(super) mod migration;
pub(super) mod rotations;
pub(super) mod service_endpoints;
pub(super) mod serving;
pub(super) mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use planner::control_plane::{
    AuditPolicy, CaKind, Domain, Endpoint, Issuer, Prefix, Version, parse_minor,
};
use planner::health::Findings;
use planner::name::{ClusterName, Name};
use planner::pki::rotation::MAIN;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::model::{Timeouts, same_duration};
use tfplugin::value::{Datum, Set, Value};

use self::authentication::AuthenticationModel;
use self::load_balancer::FrontModel;
use self::rotations::{KmsModel, RotationsModel};
use self::service_endpoints::ServiceEndpointsModel;
use self::serving::ServingCertificateModel;
use self::webhooks::{AdmissionModel, AuditWebhookModel, AuthorizationModel};
use super::spec::account_issuers::issuer_urls;
use crate::attributes::ca_settings::{self, CaModel, CaSettings, generation};
use crate::attributes::certificates::CertificatesModel;
use crate::attributes::control_plane_access::{
    ControlPlaneAccessHostModel, ControlPlaneAccessModel, ControlPlaneClusterModel,
};
use crate::attributes::etcd_access::EtcdAccessModel;
use crate::attributes::hosts::written_address;
use crate::provider::host_model::HostModel;
use crate::validation::checks::{between_of, document_size};

const EVERYTHING: &str = "all three components";
const API_SERVER: &str = "API server";
const APPENDED: &str = "appending a range of the other address family restarts components; any other change is refused";

model! {
    /// A Kubernetes control plane on existing hosts: an API server, a controller manager and a scheduler on each node, with an external
    /// etcd cluster. It is reconfigured and upgraded one node at a time, so an API server is available during each step. A control
    /// plane with a single node is unavailable while that node restarts.
    ///
    /// With three or more nodes, a serving API server is stopped only while two others serve that were in `api_servers` of the last
    /// successful apply. Restarts and removals that need a new node are postponed to the next apply, with a warning.
    ///
    /// The keys for the CAs, service accounts and Secrets are stored only on the nodes, and are the same on all of them. They are lost with
    /// the last node, and without them no etcd snapshot can be read. They are therefore sealed for `recovery_recipients` in a
    /// bundle, which is kept in etcd and so in every snapshot. Keep the private key separately from the nodes and the state.
    ///
    /// Each API server reaches etcd through a proxy on its node, which moves it away from a member that fails.
    ///
    /// The controller manager and the scheduler connect to the API server of their own node. The API servers can reach webhooks and
    /// aggregated APIs in pods once these hosts are also in an `ha_node_pool`.
    ///
    /// An interrupted create is not saved in the state. Its progress is recorded on the hosts, and the next apply resumes it.
    pub(crate) struct ControlPlaneModel {
        /// ID of the control plane. It is assigned at creation and stored on the hosts.
        id: Value<String> = computed(),
        /// Name of the control plane: lower-case letters, digits and `-`. It is used in paths and in the units `kube-apiserver-<name>`,
        /// `kube-controller-manager-<name>` and `kube-scheduler-<name>`.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, with no `-` at either end", |it| it.parse::<ClusterName>().is_ok())),
        /// Kubernetes version, 1.34 or later. Upgrade by one minor version at a time. A lower patch release is a rolling change. A lower
        /// minor version needs `emulated_version`, or the restore of the snapshot from before the upgrade.
        version: Value<String> = required().restarts(EVERYTHING).check(text("a version such as `1.34.4`", |it| it.parse::<Version>().is_ok())),
        /// Minor version whose APIs, feature gates and stored formats the components keep: that of `version` or the one before. Set it
        /// to the old version when you raise `version`, and you can go back without losing data. Removing it completes the upgrade.
        emulated_version: Value<String> = optional().restarts(EVERYTHING).check(text("a minor version such as `1.36`", |it| parse_minor(it).is_some())),
        /// Address at which clients reach the control plane, as a literal `host:port`. The host is added to the certificates of the API
        /// servers. It does not need to resolve while this resource is applied.
        endpoint: Value<String> = required().changes_online().check(text("`host:port`, such as `api.example.test:6443` or `[2001:db8::1]:6443`", |it| it.parse::<Endpoint>().is_ok())),
        /// Former values of `endpoint` that clients still use. They stay in the certificates, and a plan refuses to remove one that a node of
        /// a pool has not left. See [Move the endpoint](../guides/moving-endpoint.md).
        previous_endpoints: Value<Vec<String>> = optional().changes_online().check(endpoints::check()),
        /// The load balancer in front of the API servers. With it, a plan refuses edits that would cut off the clients of `endpoint`, and a
        /// changed API server must still pass the health check. Give it the same values as the `ha_load_balancer`, not that resource's
        /// attributes, which depend on this one.
        load_balancer: Value<FrontModel> = optional().records_change(),
        /// The present `endpoint`, to allow an edit that cuts off its clients, as when another load balancer takes over its address.
        allow_outage_of: Value<String> = optional().write_only(),
        /// The etcd cluster: `access` of an `ha_etcd_cluster`. A cluster with another `id` and another CA is accepted only if it
        /// was restored from a snapshot.
        etcd: Value<EtcdAccessModel> = required().from_resource().changes("other members restart no API server that uses the etcd proxy; another generation restarts the components that the restore has not restarted"),
        /// Prefix of all keys in etcd. A create is refused if etcd has objects below the prefix and no host has their encryption keys.
        /// The exception is another tool's snapshot with unencrypted Secrets: after its restore, the first control plane adopts the objects.
        etcd_prefix: Value<String> = optional().default("/registry").refuses_change().check(text("a path of letters, digits, `-`, `_`, `.` and `/`, such as `/registry`", |it| it.parse::<Prefix>().is_ok())),
        /// Nodes, each under a stable name. Nodes can be added, removed and replaced in place.
        nodes: Value<BTreeMap<String, NodeModel>> = required().changes("new nodes join together, and nodes leave one at a time"),
        /// Port of the API servers, bound to the address of each node.
        port: Value<u16> = optional().default(6443).refuses_change(),
        /// Address ranges for services: one range, or one IPv4 and one IPv6 range. They must not overlap `pod_cidrs` or node addresses.
        service_cidrs: Value<Vec<String>> = optional().default(texts(&["10.96.0.0/12"])).changes(APPENDED),
        /// Address ranges for pods: one range, or one IPv4 and one IPv6 range. A new cluster needs one of the family of the first range in
        /// `service_cidrs`.
        pod_cidrs: Value<Vec<String>> = optional().default(texts(&["10.244.0.0/16"])).changes(APPENDED),
        /// DNS domain of services.
        cluster_domain: Value<String> = optional().default("cluster.local").refuses_change().check(text("labels of lower-case letters, digits and `-`, such as `cluster.local`", |it| it.parse::<Domain>().is_ok())),
        /// Issuer of service account tokens. Default: `https://kubernetes.default.svc.<cluster_domain>`.
        service_account_issuer: Value<String> = optional().changes("restarts the API server; an earlier apply must have added the new issuer to `additional_service_account_issuers`, and the previous issuer must be listed there now").check(text("a URL that begins with `https://`, without spaces and quotes", |it| it.parse::<Issuer>().is_ok())),
        /// Issuers whose service account tokens are accepted, but which are not used for signing. They are also accepted as audiences,
        /// unless `api_server.extra_args` sets `--api-audiences`. Use it to change `service_account_issuer` of a running cluster.
        additional_service_account_issuers: Value<BTreeSet<String>> = optional().restarts(API_SERVER).check(issuer_urls()),
        /// Additional arguments and environment variables for the API servers.
        api_server: Value<ComponentModel> = optional().default(Datum::Map(BTreeMap::new())).restarts(API_SERVER),
        /// Additional arguments and environment variables for the controller managers.
        controller_manager: Value<ComponentModel> = optional().default(Datum::Map(BTreeMap::new())).restarts("controller manager"),
        /// Additional arguments and environment variables for the schedulers.
        scheduler: Value<ComponentModel> = optional().default(Datum::Map(BTreeMap::new())).restarts("scheduler"),
        /// A `KubeSchedulerConfiguration` in YAML, for profiles, plugins and extenders. The provider sets `clientConnection.kubeconfig` and
        /// the name of the leader's Lease. The scheduler checks the document before anything restarts.
        scheduler_config: Value<String> = optional().restarts("scheduler"),
        /// Feature gates of all components, by name.
        feature_gates: Value<BTreeMap<String, bool>> = optional().default(Datum::Map(BTreeMap::new())).restarts(EVERYTHING),
        /// Admission plugins to enable in addition to the default ones.
        enable_admission_plugins: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).restarts(API_SERVER),
        /// Admission plugins to disable.
        disable_admission_plugins: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).restarts(API_SERVER),
        /// Enables the audit log. Each node logs the requests that it serves to `/var/log/kubernetes-<name>/audit.log`.
        audit_log: Value<bool> = optional().default(true).restarts(API_SERVER),
        /// Audit policy, log retention and audit webhook.
        audit: Value<AuditModel> = optional().default(Datum::Map(BTreeMap::new())).restarts(API_SERVER),
        /// Encryption of Secrets in etcd: `secretbox` uses a key on the nodes, `kms` uses the plugin in `kms`, and `none` disables it.
        encryption_at_rest: Value<String> = optional().default("secretbox").changes("switching between `secretbox` and `kms` re-encrypts all Secrets; switching from or to `none` is refused").check(one_of(&["secretbox", "none", "kms"])),
        /// A KMS v2 plugin that you run on each node. It decrypts Secrets, and also encrypts them if `encryption_at_rest = "kms"`.
        kms: Value<KmsModel> = optional().restarts(API_SERVER),
        /// Generations of the keys and CAs. Raise a number to rotate that key. The plan lists the phases, and the next apply resumes an
        /// interrupted rotation.
        rotations: Value<RotationsModel> = optional().changes("API servers restart for each phase, one at a time; a lower number is refused"),
        /// Keeps tokens valid that were signed before `rotations.service_account_key` was raised. `false` invalidates them permanently.
        /// Default: `true`.
        trust_previous_service_account_key: Value<bool> = optional().changes("API servers restart when previous keys are removed"),
        /// Verifies that the serving certificate of a kubelet is from the cluster's CA. Set it to `false` while kubelets sign their own
        /// certificates, as those of kubeadm do; otherwise `kubectl logs` and `exec` fail. Default: `true`.
        verify_kubelet_certificates: Value<bool> = optional().restarts(API_SERVER),
        /// API paths that need no credentials. An empty set disables anonymous access, which makes load balancer health checks fail.
        /// `["*"]` leaves anonymous requests to RBAC, as kubeadm does.
        anonymous_paths: Value<BTreeSet<String>> = optional().default(paths(&["/livez", "/readyz", "/healthz"])).restarts(API_SERVER),
        /// Authentication of users through external identity providers. Certificates and service accounts work without it.
        authentication: Value<AuthenticationModel> = optional().changes("API servers reload it within a minute; if `anonymous_paths` is empty, adding the first issuer or removing the last one restarts them"),
        /// Additional authorizers, which are consulted after Node and RBAC.
        authorization: Value<AuthorizationModel> = optional().restarts(API_SERVER),
        /// Settings of admission plugins.
        admission: Value<AdmissionModel> = optional().restarts(API_SERVER),
        /// Address on which the controller managers (port 10257) and schedulers (port 10259) serve metrics: `loopback`, or `node` for
        /// each node's address. Clients need a token or a certificate that may read `/metrics`. Default: `loopback`.
        metrics: Value<String> = optional().restarts("controller manager and scheduler").check(one_of(&["loopback", "node"])),
        /// Minimum TLS version that the components accept: `1.2` or `1.3`.
        tls_min_version: Value<String> = optional().default("1.2").restarts(EVERYTHING).check(one_of(&["1.2", "1.3"])),
        /// Cipher suites for TLS 1.2, by their Go names. Default: the suites with authenticated encryption.
        tls_cipher_suites: Value<Vec<String>> = optional().restarts(EVERYTHING),
        /// Time for which a stopping API server still accepts connections after it has reported that it is not ready. Set it to at least
        /// twice the time that the load balancer needs to notice.
        shutdown_delay: Value<Duration> = optional().default("5s").same_when(same_duration).restarts(API_SERVER),
        /// Load balancers to which the Service `kubernetes` leads, so that their health checks protect pods too. While none of them
        /// answers, the Service leads to the API servers. Network policies must allow these addresses. Default:
        /// `load_balancer.service_addresses`, if the cluster was created with them or has had other `service_endpoints` since. Otherwise
        /// the API servers.
        service_endpoints: Value<ServiceEndpointsModel> = optional().or_computed().changes("setting or removing it restarts the API servers, one at a time; other changes restart nothing"),
        /// Arbitrary values. Adding, changing or removing one restarts the components, one node at a time.
        restart_triggers: Value<BTreeMap<String, String>> = optional().restarts(EVERYTHING),
        /// Certificate settings. Certificates are renewed when a third of their lifetime is left, and are reloaded without a restart.
        certificates: Value<CertificatesModel> = optional().default(Datum::Map(BTreeMap::new())).changes_online(),
        /// Your own CA, or a CA that your company's CA signs. Default: the hosts generate a CA.
        ca: Value<CaModel> = optional().changes(ca_settings::STARTS_ROTATION),
        /// Keeps the previous CA trusted after a CA rotation. Set it to `false` once all clients have the new `ca_certificate` and a new
        /// client certificate. Default: `true`.
        trust_previous_ca: Value<bool> = optional().changes(ca_settings::FINISHES_ROTATION),
        /// Certificates from a public or company CA. The API servers present them to clients that request their DNS names. The host of
        /// `endpoint` keeps the certificate from the cluster's CA.
        serving_certificates: Value<Vec<ServingCertificateModel>> = optional().changes("API servers reload a new certificate and key without a restart; a change of the names restarts them"),
        /// Public age keys (`age1…`) whose owners can decrypt `recovery_bundle`. With `[]`, the keys exist only on the nodes.
        /// A plan fails if the attribute is omitted. To allow a destroy, it only warns for an existing control plane with
        /// `deletion_protection = false`, which keeps its recipients.
        recovery_recipients: Value<Vec<String>> = optional().or_computed().changes_online(),
        /// A saved copy of `recovery_bundle`, which the provider decrypts with its `recovery_identity`. It takes precedence over the
        /// bundle in etcd, so set it if that one is missing or too old. It is used at creation, and when no node has the keys any more.
        /// In that case the nodes are set up again in place, as the plan shows. The etcd cluster with the objects must be available.
        /// Remove it after the recovery: while the plan can open it, a plan that destroys the machines of all nodes is not refused.
        recover_from: Value<String> = optional().records_change().check(text("a text that begins with `-----BEGIN AGE ENCRYPTED FILE-----`", |it| formats::text::decode(it).trim_start().starts_with("-----BEGIN AGE ENCRYPTED FILE-----"))).check(document_size()),
        /// Control plane hosts of the kubeadm cluster that this control plane takes over, by name. `terraform-provider-ha migrate`
        /// writes it together with `recover_from`. The creation starts no API server until these hosts are seen to have stopped theirs,
        /// and etcd has their last snapshot. The hosts are only read. After the creation, the attribute has no effect.
        migrate_from: Value<BTreeMap<String, HostModel>> = optional().records_change(),
        /// Names of nodes whose machines are permanently lost. A destroy or a recovery does not wait for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// Refuses to destroy the control plane.
        deletion_protection: Value<bool> = optional().default(true).records_change(),
        /// Treatment of the keys on destroy: `keep` renames them to `*.aside-*` on each host, and `purge` deletes them and their
        /// recovery bundle in etcd. The objects stay in etcd in both cases.
        on_destroy: Value<String> = optional().default("keep").records_change().check(one_of(&["keep", "purge"])),
        /// Steps that the apply of this plan performs, in order. Unlike the warning that lists them, they are part of a saved plan.
        planned_steps: Value<Vec<String>> = computed().lists_steps(),
        /// CA certificate of the API, in PEM. During a rotation it contains both the new and the previous certificate.
        ca_certificate: Value<String> = computed(),
        /// Certificate signing request for the next CA, in PEM, if `ca` is set without a key. The hosts store the private key.
        /// Otherwise null.
        ca_signing_request: Value<String> = computed(),
        /// While the control plane emulates an earlier minor version, the release of that version which it ran last. Otherwise null. Give
        /// it to node pools that follow `version`, because no kubelet may be newer than the emulated version.
        previous_version: Value<String> = computed(),
        /// The `address:port` of each API server, by node name. Use it as `backends` of an `ha_load_balancer`.
        api_servers: Value<BTreeMap<String, Value<String>>> = computed(),
        /// The keys for the CAs, service accounts and Secrets, encrypted on a node to `recovery_recipients`. It is a text in the age
        /// format, so the `age` tool can decrypt it too. It changes when the recipients or the keys change, and etcd has a copy.
        /// Null if there are no recipients.
        recovery_bundle: Value<String> = computed(),
        /// Differences on the hosts that an apply would repair, one sentence each. Empty if the hosts match the configuration.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// Connection details that other resources need to use the control plane. It contains no secrets.
        access: Value<ControlPlaneAccessModel> = computed(),
        /// Value for `cluster` of `ha_kubeconfig`. Unlike `access`, it stays known while a change is planned, as long as one of its
        /// hosts remains a node. A refresh updates its hosts when fewer than two of them are nodes, or when a node has a problem.
        cluster: Value<ControlPlaneClusterModel> = computed(),
        /// Time limits of the operations.
        timeouts: Value<Timeouts> = timeouts(1800, 5400, 30, 600),
    }
}

model! {
    /// A control plane node.
    pub(crate) struct NodeModel {
        /// The machine that runs the node.
        host: Value<HostModel> = required(),
        /// IP address on which the node's API server listens. Default: `host.address`, which must then be an IP address.
        address: Value<String> = optional().changes("restarts the components of the node"),
    }
}

model! {
    /// Additional arguments and environment variables for a component.
    pub(crate) struct ComponentModel {
        /// Additional arguments, each as `--flag=value`. Arguments that the provider sets are refused. The binary validates the others
        /// before anything restarts.
        extra_args: Value<Vec<String>> = optional().default(Datum::List(Vec::new())),
        /// Environment variables of the process.
        environment: Value<BTreeMap<String, String>> = optional().default(Datum::Map(BTreeMap::new())),
        /// Additional environment variables with secret values. They are not stored in the state, and only root can read them on the
        /// nodes. Requires `environment_wo_version`.
        environment_wo: Value<BTreeMap<String, String>> = optional().write_only(),
        /// Version of `environment_wo`, 1 or higher. Raise it to send new values.
        environment_wo_version: Value<i64> = optional(),
    }
}

model! {
    /// Audit policy, log retention and audit webhook.
    pub(crate) struct AuditModel {
        /// Audit policy in YAML, limited to 1 MiB and 100 levels of nesting. The default policy logs who did what to which object,
        /// without request and response bodies.
        policy: Value<String> = optional().check(text("YAML with `apiVersion: audit.k8s.io/v1` and `kind: Policy`", |it| it.parse::<AuditPolicy>().is_ok())),
        /// Number of days to keep a log file.
        max_age: Value<i64> = optional().default(30).check(between_of(1, 100_000, "days")),
        /// Number of old log files to keep.
        max_backups: Value<i64> = optional().default(10).check(between(1, 100_000)),
        /// Maximum size of a log file, in MB.
        max_size: Value<i64> = optional().default(100).check(between_of(1, 1_000_000, "MB")),
        /// A webhook that also receives the audit events. Requests never wait for it, so events that it does not accept in time are only
        /// in the log files.
        webhook: Value<AuditWebhookModel> = optional(),
    }
}

fn texts(words: &[&str]) -> Datum {
    Datum::List(words.iter().map(|it| Datum::from(*it)).collect())
}

fn paths(words: &[&str]) -> Datum {
    Datum::Set(Set(words.iter().map(|it| Datum::from(*it)).collect()))
}

/// Iterates over the nodes. Yields nothing while `nodes` is unknown.
pub(super) fn nodes(model: &ControlPlaneModel) -> impl Iterator<Item = (&String, &NodeModel)> {
    model.nodes.known().into_iter().flatten()
}

/// Computes `api_servers`, `access` and an unknown `cluster` from the other attributes.
pub(super) fn complete(model: &mut ControlPlaneModel) {
    cluster::complete(model);
    if model.nodes.is_unknown() {
        (model.api_servers, model.access) = (Value::Unknown, Value::Unknown);
        return;
    }
    let port = model.port.clone();
    let server = |node: &NodeModel| match (written_address(&node.host, &node.address), &port) {
        (Value::Known(address), Value::Known(port)) => {
            let ip = crate::validation::checks::ip(&address);
            let at = ip.map(|it| SocketAddr::new(it, *port).to_string());
            Value::Known(at.unwrap_or_else(|| format!("{address}:{port}")))
        }
        _ => Value::Unknown,
    };
    let host = |node: &NodeModel| ControlPlaneAccessHostModel {
        host: node.host.known().map_or(Value::Unknown, |it| Value::Known(it.clone())),
        address: written_address(&node.host, &node.address),
    };
    let servers = nodes(model).map(|(key, it)| (key.clone(), server(it)));
    let hosts: BTreeMap<_, _> = nodes(model).map(|(key, it)| (key.clone(), host(it))).collect();
    model.api_servers = Value::Known(servers.collect());
    model.access = Value::Known(ControlPlaneAccessModel {
        id: model.id.clone(),
        name: model.name.clone(),
        endpoint: model.endpoint.clone(),
        previous_endpoints: match &model.previous_endpoints {
            Value::Known(list) if list.is_empty() => Value::Null,
            other => other.clone(),
        },
        ca_certificate: model.ca_certificate.clone(),
        hosts: Value::Known(hosts),
        port: model.port.clone(),
        etcd_generation: match &model.etcd {
            Value::Unknown => Value::Unknown,
            // Null rather than 0, as in the states of earlier provider versions.
            etcd => match etcd.or_default().generation {
                Value::Known(0) => Value::Null,
                generation => generation,
            },
        },
    });
}

/// Parses a node name. Returns `None` for an invalid name, which validation reports.
pub(super) fn name(key: &str) -> Option<Name> {
    key.parse().ok()
}

impl ControlPlaneModel {
    pub(super) fn cas(&self) -> CaSettings {
        CaSettings {
            what: "control plane",
            generations: vec![
                (MAIN, generation(&self.rotations, |it| it.ca)),
                (CaKind::FrontProxy.file(), generation(&self.rotations, |it| it.front_proxy_ca)),
            ],
            own: self.ca.clone(),
            trusts_previous: self.trust_previous_ca.clone(),
        }
    }

    /// Checks that clients would accept the certificates that `ca` signs.
    pub(super) fn verify_ca(
        &self,
        prior: Option<&Self>,
        plan: &ca_settings::CaPlan,
    ) -> Option<Diagnostic> {
        self.ca.known()?;
        let profiles = super::spec::profiles;
        self.cas().verify(plan, &profiles(self), &profiles(prior.unwrap_or(self)))
    }

    /// Plans the CA rotation, and marks the outputs that it changes as unknown.
    pub(super) fn plan_cas(
        &mut self,
        prior: Option<&Self>,
        findings: &Findings,
        known: ca_settings::Known<'_>,
    ) -> ca_settings::CaPlan {
        let plan = self.cas().plan(prior.map(Self::cas).as_ref().zip(Some(findings)), known);
        if plan.changes_outputs {
            self.ca_certificate = Value::Unknown;
        }
        if self.ca.is_null() {
            self.ca_signing_request = Value::Null;
        } else if self.ca_certificate.is_unknown() {
            self.ca_signing_request = Value::Unknown;
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use tfplugin::model::configured;

    use super::*;
    use crate::lifecycle::host_resource::Describes as _;
    use crate::resources::control_plane::ControlPlane;

    fn model(host: &Json, address: &Json, more: &Json) -> ControlPlaneModel {
        let etcd = json!({
            "id": "7", "name": "prod", "endpoints": ["https://192.0.2.9:2379"], "generation": 0,
            "ca_certificate": "-----BEGIN CERTIFICATE-----\n",
            "hosts": {"x": {"host": {"address": "e"}, "address": "192.0.2.9"}},
        });
        let nodes = json!({"a": {"host": host, "address": address}});
        let mut all = json!({
            "name": "prod", "version": "1.34.4", "endpoint": "a:1", "etcd": etcd, "nodes": nodes,
        });
        for (key, value) in more.as_object().unwrap() {
            all[key] = value.clone();
        }
        let mut model: ControlPlaneModel = configured(&all).unwrap();
        (model.id, model.ca_certificate) = ("1".into(), "PEM".into());
        complete(&mut model);
        model
    }

    #[test]
    fn compares_connections_of_hosts() {
        let before = model(&json!({"address": "h"}), &json!("192.0.2.1"), &json!({}));
        let check = |host: Json, address: Json, more: Json, expected: bool| {
            let now = model(&host, &address, &more);
            assert_eq!(
                ControlPlane::differs_only_in_transport(&now, &before),
                expected,
                "{host} {address} {more}"
            );
        };
        let at = || json!("192.0.2.1");
        check(json!({"address": "h"}), at(), json!({}), true);
        check(json!({"address": "i", "port": 1}), at(), json!({"lost_hosts": ["a"]}), true);
        check(json!({"address": "192.0.2.1"}), json!(null), json!({}), true);
        check(json!({"address": "i"}), json!("192.0.2.2"), json!({}), false);
        check(json!({"address": "i"}), at(), json!({"audit_log": false}), false);
        let local = json!({"address": "127.0.0.2", "transport": "local", "root": "/a"});
        check(local, at(), json!({}), false);
    }

    #[test]
    fn records_connections_of_etcd() {
        let (host, address) = (json!({"address": "h"}), json!("192.0.2.1"));
        let before = model(&host, &address, &json!({}));
        let mut now = before.clone();
        let etcd = now.etcd.known_mut().unwrap();
        let transport = HostModel { address: "f".into(), ..HostModel::default() };
        etcd.hosts.known_mut().unwrap().get_mut("x").unwrap().host = Value::Known(transport);
        let is_only_recorded = |now: &_| ControlPlane::with_recorded(now, before.clone()) == *now;
        assert!(now != before && is_only_recorded(&now));
        now.etcd.known_mut().unwrap().generation = Value::Known(1);
        assert!(!is_only_recorded(&now));
    }
}
