//! Plans with unknown values for configurations that use most attributes. No host is contacted: each state is made from a plan.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value as Json, json};
use tfplugin::api::{AnyResource, erase_resource};
use tfplugin::value::Datum;

use super::{Case, assert_none, try_plan};
use crate::lifecycle::host_resource::OnHosts;
use crate::provider::Client;
use crate::provider::tests::offline_client;
use crate::resources::control_plane::ControlPlane;
use crate::resources::control_plane::tests::etcd;
use crate::resources::dns_record::DnsRecord;
use crate::resources::etcd_backup::EtcdBackup;
use crate::resources::etcd_backup::tests::cluster;
use crate::resources::etcd_cluster::EtcdCluster;
use crate::resources::kubeconfig_file::KubeconfigFile;
use crate::resources::load_balancer::LoadBalancer;
use crate::resources::maintenance::HostMaintenance;
use crate::resources::node_pool::NodePool;
use crate::resources::preinstall::Preinstall;
use crate::tests::fake_engine::Terraform;
use crate::tests::plans::edited;

pub(super) const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const PEM: &str = "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n";
const BUNDLE: &str = "-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n-----END AGE ENCRYPTED FILE-----\n";
const HOST_KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";

/// Builds a map of hosts from single-letter keys. `entry` receives the position of the letter in the alphabet.
fn each(keys: &str, entry: impl Fn(u16) -> Json) -> Json {
    let entry = |key: &str| (key.to_owned(), entry(u16::from(key.as_bytes()[0] - b'a' + 1)));
    Json::Object(keys.split(' ').map(entry).collect())
}

pub(super) fn hosts(keys: &str) -> Json {
    each(keys, |at| json!({"host": {"address": format!("192.0.2.{at}")}}))
}

/// Builds hosts whose SSH addresses are DNS names.
fn named_hosts(keys: &str) -> Json {
    each(keys, |at| {
        let host = json!({
            "address": format!("h{at}.example.test"), "port": 2200, "user": "ops",
            "connection": "edge", "host_key": HOST_KEY, "transport": "ssh",
        });
        json!({"host": host, "address": format!("192.0.2.{at}")})
    })
}

/// Builds IPv6 hosts whose SSH addresses differ only in the port.
fn forwarded_hosts(keys: &str) -> Json {
    each(keys, |at| {
        let host = json!({"address": "gate.example.test", "port": 2200 + at});
        json!({"host": host, "address": format!("2001:db8::{at}")})
    })
}

fn local_hosts(keys: &str) -> Json {
    each(keys, |at| {
        let (address, root) = (format!("127.0.0.{}", at + 1), format!("/srv/hosts/{at}"));
        json!({"host": {"address": address, "transport": "local", "root": root}})
    })
}

/// Returns the attribute `ca` with a new certificate and its key.
fn own_ca() -> Json {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap().pem();
    json!({
        "certificate": certificate, "private_key_wo": key.serialize_pem(),
        "private_key_wo_version": 1,
    })
}

/// Returns the attribute `access` of a control plane.
fn access() -> Json {
    json!({
        "id": "8", "name": "prod", "endpoint": "api.example.test:6443", "ca_certificate": PEM,
        "hosts": named_hosts("x y"), "port": 6443,
    })
}

pub(super) fn balancer() -> Json {
    json!({
        "name": "api", "port": 6443, "nodes": hosts("k l"),
        "backends": {"cp1": "192.0.2.21:6443", "cp2": "192.0.2.22:6443"},
        "health_check": {"protocol": "tcp"},
        "virtual_ip": {"address": "192.0.2.100/24", "router_id": 71},
    })
}

/// Replaces the unknown values of a plan with values that an apply could report. `name` is the attribute that holds `value`.
fn fill(name: &str, value: &mut Datum) {
    if let Datum::Map(entries) = value {
        for (key, it) in entries {
            fill(key, it);
        }
    } else if value.is_unknown() {
        *value = match name {
            "id" | "cluster_id" => Datum::from("1"),
            "ca_certificate" => Datum::from(PEM),
            "recovery_bundle" => Datum::from(BUNDLE),
            "expires_at" => Datum::from("2030-01-01T00:00:00Z"),
            _ => Datum::Null,
        };
    }
}

/// Checks the life of a resource: the create of `config`, and then an update for each further edit. Edits accumulate.
async fn failures(
    resource: Arc<dyn AnyResource<Client>>,
    mut config: Json,
    edits: &[(&str, Json)],
) -> Vec<String> {
    let provider = json!({
        "connections": {"edge": {"user": "ops", "agent": true}},
        "object_stores": {"s": {"s3": {"bucket": "b", "access_key": "x", "secret_key": "y"}}},
    });
    let client = offline_client(provider.clone());
    let (mut terraform, mut failures) = (Terraform::new(resource, provider), Vec::new());
    for (name, edit) in edits {
        config = edited(config, edit);
        let known = terraform.config(&config);
        let mut planned = match try_plan(&terraform, &client, &known).await {
            Ok(planned) => planned,
            Err(why) => {
                failures.push(format!("{name}: the known configuration is refused: {why}"));
                break;
            }
        };
        let case = Case {
            name,
            terraform: &terraform,
            client: &client,
            config: &known,
            planned: &planned.state,
            applied: None,
        };
        failures.extend(case.failures().await);
        fill("", &mut planned.state);
        terraform.stored = Some(planned);
    }
    failures
}

#[tokio::test]
async fn plans_etcd_cluster() {
    let config = json!({
        "name": "prod", "version": "3.6.14", "members": named_hosts("a b c"),
        "client_port": 2381, "peer_port": 2379, "metrics_port": 2380, "metrics": "node",
        "data_dir": "/srv/etcd", "wal_dir": "/var/lib/etcd/prod",
        "heartbeat_interval": "500ms", "election_timeout": "5s",
        "quota_backend_bytes": 4_294_967_296_u64, "auto_compaction_retention": "1h",
        "extra_args": ["--snapshot-count=5000"], "environment": {"GOGC": "50"},
        "environment_wo": {"TOKEN": "x"}, "environment_wo_version": 1, "ca": own_ca(),
        "certificates": {
            "validity": "720h", "ca_validity": "8000h", "extra_sans": ["etcd.example.test"],
        },
        "deletion_protection": false, "on_destroy": "purge", "timeouts": {"create": "10m"},
    });
    let update = json!({"version": "3.6.16", "members": named_hosts("a b d"), "ca": own_ca()});
    let edits = [("create", json!({})), ("update", update)];
    assert_none(&failures(erase_resource(OnHosts(EtcdCluster)), config, &edits).await);
}

#[tokio::test]
async fn plans_etcd_restores_and_rotations() {
    let config = json!({"name": "prod", "version": "3.6.16", "deletion_protection": false});
    let restore = json!({
        "version": "3.6.14", "members": forwarded_hosts("d e f"), "lost_hosts": ["a"],
        "restore": {"generation": 1, "store": "s", "snapshot": "x", "discard_current_data": true},
    });
    let edits = [
        ("create", json!({"members": forwarded_hosts("a b c")})),
        ("restore to new machines with an older version", restore),
        ("rotate", json!({"rotations": {"ca": 2}, "lost_hosts": []})),
        ("finish the rotation", json!({"trust_previous_ca": false})),
    ];
    let resource = erase_resource(OnHosts(EtcdCluster));
    let mut found = failures(Arc::clone(&resource), config.clone(), &edits).await;
    let restore = json!({"generation": 1, "file": "/x.db"});
    let edits = [("restore locally", json!({"members": local_hosts("a b c"), "restore": restore}))];
    found.extend(failures(resource, config, &edits).await);
    assert_none(&found);
}

#[tokio::test]
async fn plans_load_balancer() {
    let mut nodes = named_hosts("a b");
    (nodes["a"]["priority"], nodes["a"]["interface"]) = (json!(200), json!("eth1"));
    let create = json!({
        "nodes": nodes, "balance": "source", "max_connections": 100, "metrics_port": 9101,
        "metrics_access": {"cidrs": ["10.0.0.0/24"]}, "proxy_timeouts": {"idle": "2h"},
        "backends": {"a": "192.0.2.1:6443", "b": "192.0.2.2:6443"},
        "health_check": {"ca_certificate": own_ca()["certificate"], "fall": 3},
        "virtual_ip": {
            "address": "192.0.2.100/24", "router_id": 71, "on_change": {"command": ["/bin/x"]},
        },
        "additional_virtual_ips": {"second": {"address": "192.0.2.101/24"}},
    });
    let update = json!({
        "nodes": named_hosts("a c"), "engine": "nginx", "metrics_port": null,
        "metrics_access": null,
    });
    let virtual_ip = json!({"address": "2001:db8::100/64", "router_id": 71});
    let lives = [
        vec![("create", create), ("update", update)],
        vec![("IPv6", json!({"nodes": forwarded_hosts("a b"), "virtual_ip": virtual_ip}))],
        vec![("local", json!({"nodes": local_hosts("a b"), "virtual_ip": null}))],
    ];
    let mut found = Vec::new();
    for edits in &lives {
        found.extend(failures(erase_resource(OnHosts(LoadBalancer)), balancer(), edits).await);
    }
    assert_none(&found);
}

#[tokio::test]
async fn plans_etcd_backup() {
    let on = |keys: &str| edited(cluster(keys, "7"), &json!({"hosts": forwarded_hosts(keys)}));
    let config = json!({
        "name": "nightly", "cluster": on("a b c"), "schedule": "0 2 * * *",
        "time_zone": "Europe/Berlin", "store": "s", "retention": {"last": 0, "daily": 7},
        "compression": "none", "triggers": {"now": "1"}, "lost_hosts": ["c"],
        "encryption": {"recipients": [RECIPIENT]}, "restore_drill": {"schedule": "0 4 * * 1"},
        "metrics_directory": "/metrics", "on_failure": {"command": ["/bin/page", "{message}"]},
    });
    let update = json!({"cluster": on("a b d"), "store": null, "directory": "/srv/etcd"});
    let edits = [("create", json!({})), ("update", update)];
    assert_none(&failures(erase_resource(OnHosts(EtcdBackup)), config, &edits).await);
}

#[tokio::test]
async fn plans_node_pool() {
    let fields = json!({
        "type": ["object", {"failSwapOn": "bool", "kubeReserved": ["object", {"cpu": "string"}]}],
        "value": {"failSwapOn": false, "kubeReserved": {"cpu": "100m"}},
    });
    let taint = |key: &str| json!({"key": key, "value": "x", "effect": "NoSchedule"});
    let config = json!({
        "name": "workers", "control_plane": access(), "version": "1.34.4",
        "nodes": forwarded_hosts("a b"), "labels": {"disk": "ssd"},
        "taints": [taint("one"), taint("two")], "max_unavailable": 2, "drain": {"force": true},
        "kubelet": {"max_pods": 50, "system_reserved": {"memory": "1Gi"}, "config": fields},
        "container_runtime": {"version": "2.1.4"}, "packages": ["nftables"],
        "image_archives": {"/srv/images.tar": "a".repeat(64)},
    });
    let update = json!({"version": "1.34.5", "nodes": forwarded_hosts("a c")});
    let edits = [("create", json!({})), ("update", update)];
    assert_none(&failures(erase_resource(OnHosts(NodePool)), config, &edits).await);
}

#[tokio::test]
async fn plans_maintenance() {
    let config = json!({
        "triggers": {"kernel": "1"}, "command": ["apt-get", "upgrade"], "etcd": etcd(json!({})),
        "control_plane": access(), "nodes": hosts("a b"),
        "load_balancer": {"id": "9", "name": "api", "hosts": named_hosts("x y")},
    });
    let update = json!({"triggers": {"kernel": "2"}, "command": null, "reboot": true});
    let edits = [("create", json!({})), ("update", update)];
    assert_none(&failures(erase_resource(HostMaintenance), config, &edits).await);
}

#[tokio::test]
async fn plans_preinstall() {
    let host = |at: u16| json!({"address": format!("192.0.2.{at}"), "instance_id": "i-1"});
    let config = json!({
        "name": "prod", "hosts": each("a b", host), "kubernetes_version": "1.34.4",
        "load_balancer": {"engine": "nginx", "keepalived": true}, "lost_hosts": ["b"],
    });
    let update = json!({"hosts": each("a c", host), "load_balancer": null});
    let edits = [("create", json!({})), ("update", update)];
    assert_none(&failures(erase_resource(Preinstall), config, &edits).await);
}

#[tokio::test]
async fn plans_dns_record() {
    let config = json!({"zone": "example.test", "name": "api", "type": "AAAA", "wait_for": "all"});
    let edits = [
        ("create", json!({"records": ["2001:db8::1", "2001:db8::2"]})),
        // The records keep their spelling. Terraform requires a set with an unknown element to be planned as configured, but a plan
        // of the known set keeps the spelling in the state, and the provider cannot tell that it is the second plan.
        ("respell", json!({"zone": "Example.test.", "records": ["2001:db8::1", "2001:db8::2"]})),
        ("update", json!({"ttl": 60, "records": ["2001:db8::3"]})),
    ];
    assert_none(&failures(erase_resource(DnsRecord), config, &edits).await);
}

#[tokio::test]
async fn plans_kubeconfig_file() {
    let config = json!({"control_plane": access(), "path": "admin.conf", "groups": ["ops"]});
    let edits = [
        ("create", json!({})),
        ("record a change", json!({"timeouts": {"update": "1m"}})),
        ("rewrite", json!({"user": "ada", "ttl": "1h"})),
    ];
    assert_none(&failures(erase_resource(KubeconfigFile), config, &edits).await);
}

mod ci {
    use super::*;

    #[tokio::test]
    async fn plans_control_plane() {
        let kubeconfig = json!({"kubeconfig_wo": "kind: Config", "kubeconfig_wo_version": 1});
        let policy = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: Metadata\n";
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["k8s.example.test".to_owned()]).unwrap();
        let serving = json!({
            "certificate": params.self_signed(&key).unwrap().pem(), "names": ["k8s.example.test"],
            "private_key_wo": key.serialize_pem(), "private_key_wo_version": 1,
        });
        let jwt = json!({
            "issuer": {"url": "https://login.example.test", "audiences": ["kubernetes"]},
            "claim_mappings": {"username": {"claim": "email", "prefix": ""}},
            "claim_validation_rules": [{"claim": "team", "required_value": "ops"}],
        });
        let webhook = edited(kubeconfig.clone(), &json!({"name": "policy", "timeout": "5s"}));
        let admission =
            edited(kubeconfig.clone(), &json!({"pod_security": {"enforce": "baseline"}}));
        let config = json!({
            "name": "prod", "version": "1.34.4", "endpoint": "192.0.2.100:443", "port": 443,
            "deletion_protection": false,
            "etcd": etcd(json!({})), "etcd_prefix": "/prod", "nodes": named_hosts("a b"),
            "service_cidrs": ["10.244.0.0/16"], "pod_cidrs": ["10.96.0.0/25"],
            "controller_manager": {"extra_args": ["--node-cidr-mask-size=27"]},
            "cluster_domain": "prod.internal", "service_account_issuer": "https://oidc.example.test",
            "api_server": {"environment_wo": {"TOKEN": "x"}, "environment_wo_version": 1},
            "audit": {"policy": policy, "webhook": kubeconfig}, "admission": admission,
            "encryption_at_rest": "kms", "kms": {"socket": "/run/kms/plugin.sock"},
            "authentication": {"jwt": [jwt]}, "authorization": {"webhooks": [webhook]},
            "tls_cipher_suites": ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"], "metrics": "node",
            "ca": own_ca(), "serving_certificates": [serving], "recovery_recipients": [RECIPIENT],
        });
        let update = json!({"version": "1.34.5", "nodes": named_hosts("a c")});
        let edits = [("create", json!({})), ("update", update)];
        assert_none(&failures(erase_resource(OnHosts(ControlPlane)), config, &edits).await);
    }

    #[tokio::test]
    async fn plans_control_plane_rotations() {
        // This policy is accepted only because no API server reads it.
        let unused = "apiVersion: audit.k8s.io/v1beta1\nkind: Policy\nrules:\n- level: Metadata\n";
        let config = json!({
            "name": "prod", "version": "1.34.4", "endpoint": "api.example.test:6443",
            "etcd": etcd(json!({})), "nodes": forwarded_hosts("a b"), "deletion_protection": false,
            "service_cidrs": ["fd00::/112"], "pod_cidrs": ["fd01::/56"],
            "audit_log": false, "audit": {"policy": unused},
            "recovery_recipients": [RECIPIENT], "rotations": {"service_account_key": 2},
            "trust_previous_service_account_key": false,
        });
        let rotations = json!({"service_account_key": 2, "encryption_key": 2, "ca": 2});
        let edits = [
            ("create", json!({})),
            ("trust the previous key again", json!({"trust_previous_service_account_key": true})),
            ("rotate", json!({"rotations": rotations})),
        ];
        assert_none(&failures(erase_resource(OnHosts(ControlPlane)), config, &edits).await);
    }
}
