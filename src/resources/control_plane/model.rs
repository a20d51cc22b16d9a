//! What is written about a control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use planner::kubernetes::{AuditPolicy, CaKind, Domain, Endpoint, Issuer, Prefix, Version};
use planner::name::{ClusterName, Name};
use planner::pki::rotation::MAIN;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::model::{Timeouts, same_duration};
use tfplugin::value::{Datum, Set, Value};

use super::authentication::AuthenticationModel;
use super::rotations::{KmsModel, RotationsModel};
use super::serving::ServingCertificateModel;
use super::webhooks::{AdmissionModel, AuditWebhookModel, AuthorizationModel};
use crate::resources::cas::{self, CaModel, Cas, generation};
use crate::resources::certificates::CertificatesModel;
use crate::resources::checks::{between_of, document_size};
use crate::resources::control_plane_access::{
    ControlPlaneAccessHostModel, ControlPlaneAccessModel,
};
use crate::resources::etcd_access::EtcdAccessModel;
use crate::resources::host::HostModel;
use crate::resources::hosts::written_address;

const EVERYTHING: &str = "all three components";
const API_SERVER: &str = "API server";
const APPENDED: &str = "a range of the other family can be appended, for which components restart; any other change is refused";

model! {
    /// A Kubernetes control plane on hosts that exist already: API server, controller manager and scheduler on each node, with an
    /// external etcd cluster. It is created, scaled, reconfigured and upgraded one node at a time, and an API server serves during
    /// each step. A control plane of one node pauses while it restarts.
    ///
    /// The keys of CAs, service accounts and Secrets are only on the nodes, the same on all of them. They are lost with the last
    /// node, and without them no snapshot of etcd can be read. With `recovery_recipients` there is a bundle that restores them: keep
    /// a copy of it, and the private key that opens it, away from the nodes and the state.
    ///
    /// Controller manager and scheduler talk to the API server of their own node. Webhooks and aggregated APIs in
    /// pods are reached once these hosts are in an `ha_node_pool`.
    ///
    /// A create that stops partway is not recorded; what was done is noted on the hosts, and an apply continues from there.
    pub(crate) struct ControlPlaneModel {
        /// Assigned at create, and kept on the hosts.
        id: Value<String> = computed(),
        /// Part of the units `kube-apiserver-<name>`, `kube-controller-manager-<name>` and `kube-scheduler-<name>` and of
        /// paths: lower-case letters, digits and `-`.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, none at the ends", |it| it.parse::<ClusterName>().is_ok())),
        /// Version of Kubernetes, from 1.34 on. One minor at a time, and never lower.
        version: Value<String> = required().restarts(EVERYTHING).check(text("a version such as `1.34.4`", |it| it.parse::<Version>().is_ok())),
        /// Where clients find the control plane: `host:port`, a literal. Its host is a name in the certificates of the API
        /// servers; it need not resolve while this resource is applied.
        endpoint: Value<String> = required().changes_online().check(text("`host:port`, such as `api.example.test:6443` or `[2001:db8::1]:6443`", |it| it.parse::<Endpoint>().is_ok())),
        /// The etcd cluster: `access` of an `ha_etcd_cluster`. A cluster with another `id` and another CA is accepted only if it
        /// was restored from a snapshot.
        etcd: Value<EtcdAccessModel> = required().from_resource().changes("restarts the API server when endpoints change, and everything when the generation does"),
        /// Prefix of all keys in etcd. A create is refused if there are objects below it for which no host has the encryption keys.
        etcd_prefix: Value<String> = optional().default("/registry").refuses_change().check(text("a path of letters, digits, `-`, `_`, `.` and `/`, such as `/registry`", |it| it.parse::<Prefix>().is_ok())),
        /// Nodes by a stable name. May be added, removed and replaced in place.
        nodes: Value<BTreeMap<String, NodeModel>> = required().changes("nodes join and leave in place, one at a time"),
        /// Port of the API servers, bound to the address of each node.
        port: Value<u16> = optional().default(6443).refuses_change(),
        /// Addresses of services: one range, or one of each family. They overlap neither `pod_cidrs` nor the nodes.
        service_cidrs: Value<Vec<String>> = optional().default(texts(&["10.96.0.0/12"])).changes(APPENDED),
        /// Addresses of pods: one range, or one of each family.
        pod_cidrs: Value<Vec<String>> = optional().default(texts(&["10.244.0.0/16"])).changes(APPENDED),
        /// Domain of services.
        cluster_domain: Value<String> = optional().default("cluster.local").refuses_change().check(text("labels of lower-case letters, digits and `-`, such as `cluster.local`", |it| it.parse::<Domain>().is_ok())),
        /// Issuer of the tokens of service accounts. Default: `https://kubernetes.default.svc.<cluster_domain>`.
        service_account_issuer: Value<String> = optional().refuses_change().check(text("a URL that begins with `https://`, without spaces and quotes", |it| it.parse::<Issuer>().is_ok())),
        /// More for the API servers.
        api_server: Value<ComponentModel> = optional().default(Datum::Map(BTreeMap::new())).restarts(API_SERVER),
        /// More for the controller managers.
        controller_manager: Value<ComponentModel> = optional().default(Datum::Map(BTreeMap::new())).restarts("controller manager"),
        /// More for the schedulers.
        scheduler: Value<ComponentModel> = optional().default(Datum::Map(BTreeMap::new())).restarts("scheduler"),
        /// Feature gates of all components, by name.
        feature_gates: Value<BTreeMap<String, bool>> = optional().default(Datum::Map(BTreeMap::new())).restarts(EVERYTHING),
        /// Admission plugins in addition to those that are on.
        enable_admission_plugins: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).restarts(API_SERVER),
        /// Admission plugins that are switched off.
        disable_admission_plugins: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).restarts(API_SERVER),
        /// Whether requests are logged, to `/var/log/kubernetes-<name>/audit.log` of the node that has served them.
        audit_log: Value<bool> = optional().default(true).restarts(API_SERVER),
        /// What is logged, and how much is kept.
        audit: Value<AuditModel> = optional().default(Datum::Map(BTreeMap::new())).restarts(API_SERVER),
        /// How Secrets are encrypted in etcd: `secretbox` with a key that the nodes keep, `kms` by the plugin in `kms`, or `none`.
        encryption_at_rest: Value<String> = optional().default("secretbox").changes("between `secretbox` and `kms` all Secrets are encrypted again; from or to `none` it is refused").check(one_of(&["secretbox", "none", "kms"])),
        /// A plugin of KMS v2 that you run on each node. It decrypts Secrets, and encrypts them with `encryption_at_rest = "kms"`.
        kms: Value<KmsModel> = optional().restarts(API_SERVER),
        /// Raise a number to replace that key. The plan lists the phases; an apply that was interrupted continues with them.
        rotations: Value<RotationsModel> = optional().changes("API servers restart for each phase, one at a time; a lower number is refused"),
        /// Whether tokens stay valid that were signed before `rotations.service_account_key` was raised. `false` ends that
        /// permanently. Default: `true`.
        trust_previous_service_account_key: Value<bool> = optional().changes("API servers restart when previous keys are removed"),
        /// Paths of the API that need no credentials. Empty closes them; the check of a load balancer then fails.
        anonymous_paths: Value<BTreeSet<String>> = optional().default(paths(&["/livez", "/readyz", "/healthz"])).restarts(API_SERVER),
        /// How people log in with accounts that they have elsewhere. Certificates and service accounts work without it.
        authentication: Value<AuthenticationModel> = optional().changes("API servers read it again within a minute; they restart for the first issuer and after the last one if `anonymous_paths` is empty"),
        /// Who decides what a user may do, in addition to Node and RBAC, which come first.
        authorization: Value<AuthorizationModel> = optional().restarts(API_SERVER),
        /// Settings of admission plugins.
        admission: Value<AdmissionModel> = optional().restarts(API_SERVER),
        /// Where controller managers (port 10257) and schedulers (10259) serve metrics: `loopback`, or `node` for the address of each
        /// node. Clients need a token or a certificate that may read `/metrics`. Default: `loopback`.
        metrics: Value<String> = optional().restarts("controller manager and scheduler").check(one_of(&["loopback", "node"])),
        /// Lowest version of TLS that components accept: `1.2` or `1.3`.
        tls_min_version: Value<String> = optional().default("1.2").restarts(EVERYTHING).check(one_of(&["1.2", "1.3"])),
        /// Cipher suites for TLS 1.2, as Go names them. Default: those with authenticated encryption.
        tls_cipher_suites: Value<Vec<String>> = optional().restarts(EVERYTHING),
        /// How long an API server that shuts down still accepts connections after it has reported that it is not ready: at least
        /// twice the time that the load balancer needs to notice.
        shutdown_delay: Value<Duration> = optional().default("5s").same_when(same_duration).restarts(API_SERVER),
        /// How certificates are made. They are renewed when a third of their time is left, and read again without a restart.
        certificates: Value<CertificatesModel> = optional().default(Datum::Map(BTreeMap::new())).changes_online(),
        /// A CA of your own, or one that the CA of your company signs. Default: the hosts make one.
        ca: Value<CaModel> = optional().changes(cas::ROTATES),
        /// Whether the previous CA stays valid after a new one has come. Set it to `false` when all clients have the new `ca_certificate`
        /// and a new certificate of their own. Default: `true`.
        trust_previous_ca: Value<bool> = optional().changes(cas::ENDS),
        /// Certificates of a public or company CA, which API servers show to clients that ask for their DNS names. The host of
        /// `endpoint` keeps the certificate of the cluster.
        serving_certificates: Value<Vec<ServingCertificateModel>> = optional().changes("API servers read another certificate and key without a restart; they restart for other names"),
        /// Public keys of age, `age1…`, whose owners can open `recovery_bundle`. While it is empty and Secrets are encrypted,
        /// a plan warns.
        recovery_recipients: Value<Vec<String>> = optional().default(Datum::List(Vec::new())).changes_online(),
        /// A copy of `recovery_bundle` that was kept elsewhere, and is opened with `recovery_identity` of the provider. Used
        /// at create, and when no node has the keys any more: the nodes are set up again in place then, as the plan shows.
        /// Otherwise it is ignored. The etcd that holds the objects must be there.
        recover_from: Value<String> = optional().records_change().check(text("a text that begins with `-----BEGIN AGE ENCRYPTED FILE-----`", |it| it.trim_start_matches('\u{feff}').trim_start().starts_with("-----BEGIN AGE ENCRYPTED FILE-----"))).check(document_size()),
        /// Nodes whose machines are gone permanently: neither a destroy nor a recovery waits for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// Refuses to destroy the control plane.
        deletion_protection: Value<bool> = optional().default(true).records_change(),
        /// What a destroy does with the keys: `keep` renames them to `*.aside-*` on each host, `purge` deletes them. The objects stay
        /// in etcd either way.
        on_destroy: Value<String> = optional().default("keep").records_change().check(one_of(&["keep", "purge"])),
        /// Certificate of the CA of the API, in PEM. During a rotation, the new one and the previous one.
        ca_certificate: Value<String> = computed(),
        /// With a `ca` that has no key: a request in PEM for the next CA, whose key stays on the hosts. Otherwise null.
        ca_signing_request: Value<String> = computed(),
        /// API servers by the names of their nodes, each `address:port`: `backends` of an `ha_load_balancer`.
        api_servers: Value<BTreeMap<String, Value<String>>> = computed(),
        /// The keys of CAs, service accounts and Secrets, encrypted on a node to `recovery_recipients`: a text of
        /// age, which its own tool opens as well. It changes with the recipients, and with the keys. Null without
        /// recipients.
        recovery_bundle: Value<String> = computed(),
        /// What an apply would repair, in sentences. Empty: all is as planned.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// What other resources need to use the control plane. It holds no secret.
        access: Value<ControlPlaneAccessModel> = computed(),
        /// How long each operation may take.
        timeouts: Value<Timeouts> = timeouts(1800, 5400, 30, 600),
    }
}

model! {
    /// A node.
    pub(crate) struct NodeModel {
        /// The machine that it runs on.
        host: Value<HostModel> = required(),
        /// The address that its API server is bound to. Default: `host.address`, which must be an IP address then.
        address: Value<String> = optional().changes("its components restart"),
    }
}

model! {
    /// What a component gets in addition to what the provider gives it.
    pub(crate) struct ComponentModel {
        /// More arguments, each `--flag=value`. Arguments that the provider sets are refused. The binary checks the others before
        /// anything restarts.
        extra_args: Value<Vec<String>> = optional().default(Datum::List(Vec::new())),
        /// Variables of the process.
        environment: Value<BTreeMap<String, String>> = optional().default(Datum::Map(BTreeMap::new())),
        /// More variables, for secret values: they are not in the state, and on nodes only root can read them. Needs
        /// `environment_wo_version`.
        environment_wo: Value<BTreeMap<String, String>> = optional().write_only(),
        /// 1 or more. Raise it to send new values of `environment_wo`.
        environment_wo_version: Value<i64> = optional(),
    }
}

model! {
    /// What is logged, and how much is kept.
    pub(crate) struct AuditModel {
        /// Audit policy in YAML, of at most 1 MiB and 100 levels of nesting. Default: who did what to which object, without the
        /// content of requests and responses.
        policy: Value<String> = optional().check(text("YAML with `apiVersion: audit.k8s.io/v1` and `kind: Policy`", |it| it.parse::<AuditPolicy>().is_ok())),
        /// Days that a file is kept.
        max_age: Value<i64> = optional().default(30).check(between_of(1, 100_000, "days")),
        /// Files that are kept.
        max_backups: Value<i64> = optional().default(10).check(between(1, 100_000)),
        /// Size of a file, in MB.
        max_size: Value<i64> = optional().default(100).check(between_of(1, 1_000_000, "MB")),
        /// A webhook that gets the same events. No request waits for it: what it does not take in time is in the files alone.
        webhook: Value<AuditWebhookModel> = optional(),
    }
}

fn texts(words: &[&str]) -> Datum {
    Datum::List(words.iter().map(|it| Datum::from(*it)).collect())
}

fn paths(words: &[&str]) -> Datum {
    Datum::Set(Set(words.iter().map(|it| Datum::from(*it)).collect()))
}

/// The nodes, as far as they are known.
pub(super) fn nodes(model: &ControlPlaneModel) -> impl Iterator<Item = (&String, &NodeModel)> {
    model.nodes.known().into_iter().flatten()
}

/// Everything computed that follows from what is configured and from what is known of the control plane.
pub(super) fn complete(model: &mut ControlPlaneModel) {
    if model.nodes.is_unknown() {
        (model.api_servers, model.access) = (Value::Unknown, Value::Unknown);
        return;
    }
    let port = model.port.clone();
    let server = |node: &NodeModel| match (written_address(&node.host, &node.address), &port) {
        (Value::Known(address), Value::Known(port)) => {
            let ip = crate::resources::checks::ip(&address);
            let at = ip.map(|it| SocketAddr::new(it, *port).to_string());
            Value::Known(at.unwrap_or_else(|| format!("{address}:{port}")))
        }
        _ => Value::Unknown,
    };
    let host = |it: &NodeModel| ControlPlaneAccessHostModel {
        host: it.host.known().map_or(Value::Unknown, |it| Value::Known(it.clone())),
        address: written_address(&it.host, &it.address),
    };
    let servers = nodes(model).map(|(key, it)| (key.clone(), server(it)));
    let hosts: BTreeMap<_, _> = nodes(model).map(|(key, it)| (key.clone(), host(it))).collect();
    model.api_servers = Value::Known(servers.collect());
    model.access = Value::Known(ControlPlaneAccessModel {
        id: model.id.clone(),
        name: model.name.clone(),
        endpoint: model.endpoint.clone(),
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

/// The name, which has passed its check in `hosts`.
pub(super) fn name(key: &str) -> Option<Name> {
    key.parse().ok()
}

impl ControlPlaneModel {
    pub(super) fn cas(&self) -> Cas {
        Cas {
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
    pub(super) fn verify_ca(&self, prior: Option<&Self>, plan: &cas::CaPlan) -> Option<Diagnostic> {
        self.ca.known()?;
        let profiles = super::spec::profiles;
        self.cas().verify(plan, &profiles(self), &profiles(prior.unwrap_or(self)))
    }

    /// What a rotation changes becomes unknown.
    pub(super) fn plan_cas(&mut self, prior: Option<&Self>, known: cas::Known<'_>) -> cas::CaPlan {
        let prior = prior.map(|it| (it.cas(), it.drift.or_default()));
        let plan = self.cas().plan(prior.as_ref().map(|it| (&it.0, &it.1[..])), known);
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
    use crate::resources::control_plane::ControlPlane;
    use crate::resources::host_resource::HostResource as _;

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
