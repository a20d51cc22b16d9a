//! Samples of the diagnostics for invalid configurations. Each row causes one or more messages.

use planner::artifacts::Project;
use serde_json::{Value as Json, json};
use tfplugin::api::{DataSource, Ephemeral as _, ImportKey};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::{Model, decode};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tfplugin::wire::notation::datum;
use tfplugin::{gate, plan};

use super::listed;
use crate::attributes::load_balancer_access;
use crate::attributes::programs::{programs, warn_of_unverified_download};
use crate::attributes::{control_plane_access, dns_client, etcd_access};
use crate::data_sources::dns_lookup::DnsLookup;
use crate::data_sources::etcd_snapshots::EtcdSnapshots;
use crate::ephemeral::kubeconfig::Kubeconfig;
use crate::lifecycle::host_resource::{self, Converges as _, Describes as _, protects};
use crate::lifecycle::import::{HostResourceIdentity, ImportTarget};
use crate::provider::host_model::HostModel;
use crate::provider::tests::{USUAL, client, configure};
use crate::provider::{Unknown, Unresolved, host_model};
use crate::resources::control_plane::{self, ControlPlane};
use crate::resources::dns_record::DnsRecord;
use crate::resources::etcd_backup::tests::applied;
use crate::resources::etcd_backup::{self, EtcdBackup};
use crate::resources::etcd_cluster::{self, EtcdCluster};
use crate::resources::load_balancer;
use crate::tests::plans::planned;

const KEY: &str = "-----BEGIN OPENSSH PRIVATE KEY-----\nx\n";

pub(super) fn of_provider() -> Vec<String> {
    let home = &USUAL[..1];
    let by = |name: &str| json!({"bastions": [{"address": "jump", "connection": name}]});
    let dns = |it: Json| json!({"dns": {"rfc2136": it}});
    let store = |it: Json| json!({"object_stores": {"backups": it}});
    let rows: [(Json, &[(&str, &str)]); _] = [
        (json!({"ssh": {"port": 0}}), USUAL),
        (json!({"ssh": {"port": 65536}}), USUAL),
        (json!({"ssh": {"private_key": KEY, "private_key_file": "~/.ssh/id_ed25519"}}), USUAL),
        (json!({"ssh": {"agent_key": "SHA256:x", "private_key_file": "~/.ssh/id_ed25519"}}), USUAL),
        (json!({"ssh": {"agent": true, "passphrase": "x"}}), USUAL),
        (json!({"ssh": {"agent": true}}), home),
        (json!({"ssh": {}}), home),
        (json!({"ssh": {"private_key_file": "~bob/key"}}), USUAL),
        (json!({"ssh": {"agent": true}}), &USUAL[1..]),
        (json!({"connections": {"../a": {}}}), USUAL),
        (json!({"connections": {"a": by("b"), "b": by("a")}}), USUAL),
        (json!({"ssh": by("dmz")}), USUAL),
        (json!({"dns": {}}), USUAL),
        (dns(json!({"servers": ["10.0.0.53:0"]})), USUAL),
        (dns(json!({"servers": ["10.0.0.53"], "key_secret": "AAAA"})), USUAL),
        (dns(json!({"servers": ["10.0.0.53"], "key_name": "ha."})), USUAL),
        (dns(json!({"servers": ["10.0.0.53"], "key_name": "ha.", "key_secret": "x"})), USUAL),
        (store(json!({})), USUAL),
        (store(json!({"s3": {"bucket": "b", "instance_role": true, "secret_key": "x"}})), USUAL),
        (store(json!({"s3": {"bucket": "b"}})), USUAL),
        (json!({"artifacts": {"checksums_url": {"etdc": "https://a/x", "etcd": "a"}}}), USUAL),
        (json!({"artifacts": {"checksums": {"a.tar.gz": "ab"}}}), USUAL),
    ];
    let wrong = rows
        .into_iter()
        .flat_map(|(it, environment)| configure(&it, environment).err().unwrap_or_default());
    listed(wrong.chain(missing_provider_settings()))
}

/// Returns the diagnostics about the provider block that appear only when a resource needs the setting.
fn missing_provider_settings() -> Vec<Diagnostic> {
    fn error<T>(found: Result<T, Unresolved>) -> Diagnostic {
        found.err().unwrap().into_error()
    }
    let host = Path::root("members").key("etcd-1").attribute("host");
    let (bare, at) = (client(json!({}), &USUAL[..1]), host.attribute("connection"));
    let unknown =
        [Unknown::Provider(Path::root("ssh")), Unknown::Attribute(host.attribute("address"))];
    let wrong_key = json!({"dns": {"rfc2136": {
        "servers": ["10.0.0.53"], "key_name": "a..b", "key_secret": "AAAA",
    }}});
    let wrong_url = json!({"artifacts": {"etcd_url": "https://mirror.example/{verson}.tar.gz"}});
    let unnamed = HostModel { address: "10.0.0.11".into(), ..HostModel::default() };
    let no_file = client(json!({"ssh": {"config_file": "/home/ada/none"}}), USUAL);
    let open = json!({"artifacts": {
        "etcd_url": "http://mirror.example/etcd-v{version}-{os}-{arch}.tar.gz",
        "checksums_url": {"etcd": "http://mirror.example/SHA256SUMS"},
    }});
    vec![
        warn_of_unverified_download(&client(open, USUAL), Project::Etcd, None, &"3.6.16".into())
            .unwrap(),
        error(bare.connection(None, &at)),
        error(bare.connection(Some("dmz"), &at)),
        error(bare.object_store("backups", &Path::root("store"))),
        error(bare.dns()),
        error(bare.recovery_identity()),
        error(client(wrong_key, USUAL).dns().and_then(dns_client::settings)),
        error(programs(&client(wrong_url, USUAL), Project::Etcd)),
        error(host_model::target(&unnamed, "etcd 1", &host, &bare, None)),
        error(host_model::target(&unnamed, "etcd-1", &host, &no_file, None)),
        unknown[0].error(),
        unknown[1].error(),
        unknown[0].warning(),
    ]
}

pub(super) async fn of_etcd_clusters() -> Vec<String> {
    let host = |it: Json| json!({"members": {"etcd-1": {"host": it}}});
    let in_cluster =
        |it: &str| json!({"members": {"etcd-1": {"host": {"address": "h"}, "address": it}}});
    let two = |one: Json, other: Json| json!({"members": {"etcd-1": one, "etcd-2": other}});
    let at = |host: &str, address: &str| json!({"host": {"address": host}, "address": address});
    let restore = |it: Json| json!({"restore": it});
    let machine = |at: &str, id: &str| json!({"host": {"address": at, "instance_id": id}});
    let three = |id: &str| {
        let [a, b, c] = ["10.0.0.11", "10.0.0.12", "10.0.0.13"].map(|at| machine(at, id));
        json!({"members": {"etcd-1": a, "etcd-2": b, "etcd-3": c}})
    };
    let mut unprotected_purge = host(json!({"address": "?"}));
    unprotected_purge["deletion_protection"] = false.into();
    unprotected_purge["on_destroy"] = "purge".into();
    let rows = [
        (None, json!({"name": "Prod"})),
        (None, json!({"quota_backend_bytes": 16384})),
        (None, json!({"members": {"etcd 1": at("h", "10.0.0.11")}})),
        (None, json!({"members": {"a:b": at("h", "10.0.0.11")}})),
        (None, host(json!({"address": "127.0.0.2", "transport": "local"}))),
        (None, host(json!({"address": "10.0.0.11", "transport": "local", "root": "/srv/a"}))),
        (None, host(json!({"address": "10.0.0.11", "root": "/srv/a"}))),
        (None, host(json!({"address": "etcd-1.example.test"}))),
        (None, host(json!({"address": "10.0.0.11", "connection": "dmz"}))),
        (None, in_cluster("etcd-1")),
        (None, in_cluster("0.0.0.0")),
        (None, in_cluster("127.0.0.1")),
        (None, two(at("h", "10.0.0.11"), at("i", "10.0.0.11"))),
        (None, two(at("h", "10.0.0.11"), at("h", "10.0.0.12"))),
        (None, json!({"certificates": {"validity": "5m"}})),
        (None, json!({"certificates": {"extra_sans": ["b_c"]}})),
        (None, json!({"certificates": {"validity": "1h", "ca_validity": "2h"}})),
        (None, json!({"certificates": {"ca_validity": "8759h"}})),
        (None, json!({"timeouts": {"create": "100ms"}})),
        (None, json!({"environment_wo": {"A": "b"}})),
        (None, json!({"environment_wo": {"1A": "b"}, "environment_wo_version": 1})),
        (
            None,
            json!({"environment": {"A": "b"}, "environment_wo": {"A": "b"}, "environment_wo_version": 1}),
        ),
        (None, restore(json!({"generation": 1}))),
        (None, restore(json!({"generation": 1, "file": "/a", "from": "survivor"}))),
        (None, restore(json!({"generation": 1, "file": "/a", "snapshot": "b"}))),
        (None, restore(json!({"generation": 1, "file": "/a", "directory": "/b"}))),
        (
            Some(restore(json!({"generation": 2, "file": "/a"}))),
            restore(json!({"generation": 1, "file": "/a"})),
        ),
        (Some(three("i-1")), three("?")),
        (Some(host(json!({"address": "10.0.0.11"}))), unprotected_purge),
        (Some(json!({})), json!({"name": "other"})),
        (Some(json!({})), two(at("192.0.2.1", "192.0.2.1"), at("192.0.2.2", "192.0.2.2"))),
    ];
    let mut found = Diagnostics::new();
    for (prior, edit) in rows {
        found.extend(etcd_cluster::tests::plan_of(prior.as_ref(), &edit).await);
    }
    found.push(host_resource::unknown::<EtcdCluster>().into_error());
    found.extend(protects::<EtcdCluster>(&etcd_cluster::tests::applied(&json!({})).0));
    listed(found)
}

pub(super) async fn of_control_planes() -> Vec<String> {
    let other = "-----BEGIN CERTIFICATE-----\nOTHER\n-----END CERTIFICATE-----\n";
    let etcd = control_plane::tests::etcd(json!({"id": "8", "ca_certificate": other}));
    let host = json!({"host": {"address": "10.0.0.21"}});
    let policy = |rules: &str| {
        let text = format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{rules}");
        json!({"audit": {"policy": text}})
    };
    let rule = |text: &str| policy(&format!("rules:\n- level: None\n  {text}\n"));
    let rate_limit = "apiVersion: eventratelimit.admission.k8s.io/v1alpha1\nkind: Configuration\n\
                      limits: [{type: Server, qps: \"50\", burst: 100}]";
    let (login, authorizer) = (control_plane::tests::login, control_plane::tests::authorizer);
    let (old, new) = ("https://old.example.test", "https://oidc.example.test");
    let issuers = |signer: &str, additional: &[&str], audience: &str| {
        json!({
            "service_account_issuer": signer, "additional_service_account_issuers": additional,
            "api_server": {"extra_args": [format!("--api-audiences={audience}")]},
        })
    };
    let manager = |flags: &[&str]| json!({"controller_manager": {"extra_args": flags}});
    let [_, kubeconfig, _, nonstandard, flag] =
        control_plane::tests::settings::refused_schedulers().map(|it| it.0);
    let rows = [
        (None, json!({"endpoint": "api.example.test"})),
        (None, json!({"nodes": {"a:b": host}})),
        (None, json!({"feature_gates": {"A=": true}})),
        (None, json!({"feature_gates": {"KubeletTracing": false}})),
        (None, json!({"scheduler": {"extra_args": ["--kube-api-qbs=1"]}})),
        (None, json!({"audit": {"policy": "apiVersion: audit.k8s.io/v1beta1\nkind: Policy\n"}})),
        (None, rule("\u{a0}users: [system:kube-proxy]")),
        (None, json!({"pod_cidrs": ["fd01::/56"]})),
        (None, json!({"api_server": {"extra_args": ["--anonymous-auth=false"]}})),
        (None, json!({"recovery_recipients": ["ssh-ed25519 AAAA"]})),
        (None, control_plane::tests::settings::too_large()),
        (None, kubeconfig),
        (None, nonstandard),
        (None, flag),
        (None, manager(&["--node-cidr-mask-size=24", "--node-cidr-mask-size-ipv4=24"])),
        (None, manager(&["--node-cidr-mask-size-ipv6=64"])),
        (None, manager(&["--node-cidr-mask-size=15"])),
        (None, manager(&["--node-cidr-mask-size=64"])),
        (None, policy("rules: [")),
        (None, policy("rules:\n\t- level: Metadata\n")),
        (None, policy("")),
        (None, policy(&"#".repeat(1 << 20))),
        (None, policy(&format!("rules:\n{}", "- ".repeat(101)))),
        (None, policy(&format!("a: &a {}\nb: [{}]", "x".repeat(1024), "*a, ".repeat(1024)))),
        (None, policy("rules:\n- level: All\n")),
        (None, rule("nonResourceURLs: [healthz]")),
        (None, rule("nonResourceURLs: [/healthz]\n  namespaces: [a]")),
        (None, rule("resources: [{group: apps/v1}]")),
        (None, json!({"anonymous_paths": []})),
        (None, json!({"recovery_recipients": null})),
        (None, login(json!({"claim_mappings": {"username": {}}}))),
        (None, authorizer(json!({"kubeconfig_wo": null}))),
        (None, authorizer(json!({"kubeconfig_wo": "users:\n\t- name: api"}))),
        (None, json!({"admission": {"plugins": {"EventRateLimit": rate_limit}}})),
        (None, authorizer(json!({"timeout": "31s"}))),
        (None, json!({"admission": {"plugins": {"EventRateLimit": "a: ["}}})),
        (None, login(json!({"claim_mappings": {"username": {"claim": "email"}}}))),
        (None, login(json!({"claim_validation_rules": [{"message": "x"}]}))),
        (None, control_plane::tests::login_with_groups(json!({"claim": "groups", "prefix": ""}))),
        (Some(json!({})), json!({"etcd": etcd})),
        (Some(json!({})), issuers(new, &[], "api")),
        (Some(issuers(old, &[new], "api")), issuers(new, &[], "api")),
        (Some(issuers(old, &[new], old)), issuers(new, &[old], new)),
        (Some(issuers(new, &[old], "api")), issuers(new, &[], "api")),
    ];
    let mut found = Diagnostics::new();
    for (prior, edit) in rows {
        found.extend(control_plane::tests::plan_of(prior.as_ref(), &edit).await);
    }
    let [before, after] = ["i-1", "i-2"].map(
        |id| json!({"nodes": {"cp-1": {"host": {"address": "10.0.0.21", "instance_id": id}}}}),
    );
    found.extend(control_plane::tests::plan_of(Some(&before), &after).await);
    found.push(control_plane::tests::unrecoverable("x"));
    found.extend(control_plane::tests::bundles_of_other_times());
    found.push(control_plane::tests::expired_issuer());
    found.extend(control_plane::tests::shared_ca::messages());
    found.extend(protects::<ControlPlane>(&control_plane::tests::applied(&json!({})).0));
    listed(found)
}

pub(super) async fn of_load_balancers() -> Vec<String> {
    let https = |it: Json| json!({"health_check": {"protocol": "https", "ca_certificate": it}});
    let rows = [
        json!({"bind_address": "here"}),
        json!({"backends": {"cp-1": "api.example.test:6443"}}),
        https(Json::Null),
        https(json!("PEM")),
        json!({"virtual_ip": null, "additional_virtual_ips": {"v6": {"address": "fd00::100/64"}}}),
        json!({"virtual_ip": {
            "address": "192.0.2.100/24", "router_id": 71, "on_change": {"command": ["move-ip"]},
        }}),
    ];
    let mut found = Diagnostics::new();
    for edit in rows {
        found.extend(load_balancer::tests::plan_of(None, &edit).await);
    }
    listed(found)
}

pub(super) async fn of_backups() -> Vec<String> {
    let rows = [
        (None, json!({})),
        (None, json!({"schedule": "@reboot"})),
        (None, json!({"store": "backups"})),
        (None, json!({"store": "backups", "directory": null, "every_member": true})),
        (None, json!({"retention": {}})),
        (None, json!({"encryption": {"recipients": ["age1x", "AGE-SECRET-KEY-1X"]}})),
        (None, json!({"restore_drill": {"schedule": "weekly"}})),
        (None, json!({"on_failure": {"command": ["page"]}})),
        (Some(json!({})), json!({"cluster": etcd_backup::tests::cluster("a b c", "8")})),
    ];
    let mut found = Diagnostics::new();
    for (prior, edit) in rows {
        found.extend(etcd_backup::tests::plan_of(prior.as_ref(), &edit).await);
    }
    found.extend(etcd_backup::tests::unfit_keys());
    let (mut nameless, mut portless) = (applied(&json!({}), &[]).0, applied(&json!({}), &[]).0);
    nameless.name = Value::Null;
    if let Value::Known(cluster) = &mut portless.cluster {
        cluster.endpoints = Value::Known(Vec::new());
    }
    let (bare, private) = (client(json!({}), USUAL), etcd_backup::PrivateState::default());
    for state in [nameless, portless] {
        let ready = EtcdBackup::resolve(&bare, &state, None, &private, "1");
        found.extend(ready.err().map(Unresolved::into_error));
    }
    listed(found)
}

pub(super) async fn of_dns_records() -> Vec<String> {
    let record = |name: &str, ty: &str, ttl: i64, records: &[&str]| {
        let zone = "example.test";
        json!({"zone": zone, "name": name, "type": ty, "ttl": ttl, "records": records})
    };
    let long = "x".repeat(60_001);
    let rows = [
        record("@", "CNAME", 30, &["web.example.test"]),
        record("api.example.test", "A", 30, &["10.0.0.1"]),
        record("api", "A", 1, &["10.0.0.1"]),
        record("api", "A", 86_400, &["10.0.0.1"]),
        record("api", "A", 30, &["2001:db8::1"]),
        record("api", "AAAA", 30, &["2001:db8::1", "2001:db8:0::1"]),
        record("api", "CNAME", 30, &["a.example.test", "b.example.test"]),
        record("api", "TXT", 30, &[&long]),
    ];
    let mut found = Diagnostics::new();
    for config in rows {
        found.extend(planned(&DnsRecord, &config, None, None).await.0);
    }
    listed(found)
}

pub(super) fn of_data_sources() -> Vec<String> {
    let mut found = Diagnostics::new();
    let at = Path::root("cluster");
    let bare = client(json!({}), USUAL);
    let host = json!({"address": "10.0.0.11"});
    let cluster = control_plane::tests::etcd(json!({}));
    for it in
        [json!({}), json!({"cluster": cluster, "host": host, "store": "a", "directory": "/b"})]
    {
        found.extend(EtcdSnapshots.validate(&read(&it)));
    }
    for it in [
        json!({}),
        json!({"cluster": {"name": "a"}, "control_plane": {"name": "a"}}),
        json!({"tunnel": true, "endpoint": "a:1"}),
    ] {
        found.extend(Kubeconfig.validate(&read(&it)));
    }
    let lookup = json!({"name": "api.example.test", "type": "A", "servers": ["10.0.0.53:0"]});
    found.extend(DnsLookup.validate(&read(&lookup)));
    let etcd = |edit: Json| {
        let access = Value::Known(read(&control_plane::tests::etcd(edit)));
        etcd_access::open(&access, &at, &bare).err()
    };
    let unresolved = [
        etcd_access::open(&Value::Null, &at, &bare).err(),
        etcd(json!({"name": null})),
        etcd(json!({"endpoints": []})),
        etcd(json!({"endpoints": ["https://a", "https://b"]})),
        control_plane_access::open(&Value::Null, &Path::root("control_plane"), &bare).err(),
        control_plane_access::open_cluster(&read(&json!({"name": "Prod!"})), &at, &bare).err(),
        load_balancer_access::open(&Value::Null, &bare).err(),
    ];
    found.extend(unresolved.into_iter().flatten().map(Unresolved::into_error));
    listed(found)
}

pub(super) fn of_imports() -> Vec<String> {
    let ids = ["prod", "Prod@10.0.0.11", "prod@-l@10.0.0.11", "prod@10.0.0.11:0", "prod@local:"];
    let ids = ids.map(|it| ImportTarget::new(EtcdCluster::NAME, ImportKey::Id(it.to_owned())));
    let identity = |transport: &str, root: Value<String>| {
        let (name, address, transport) = ("prod".into(), "10.0.0.11".into(), transport.into());
        let identity =
            HostResourceIdentity { name, address, transport, root, ..Default::default() };
        ImportTarget::new(EtcdCluster::NAME, ImportKey::Identity(identity))
    };
    let identities = [identity("telnet", Value::Null), identity("ssh", "/srv/a".into())];
    let backup =
        ImportTarget::within(EtcdBackup::NAME, ImportKey::Id("nightly@10.0.0.11".to_owned()));
    listed(ids.into_iter().chain(identities).chain([backup]).filter_map(Result::err))
}

/// Returns the messages that only a bug in the provider can cause.
pub(super) fn of_bugs() -> Vec<String> {
    let schema = HostModel::schema(0);
    let object = datum(&json!({"address": "?"}), schema.ty());
    let mut found = gate::explain(&gate::stored_breaks(&schema.attributes, &object));
    found.extend(plan::deprecations(&schema.attributes, &object));
    listed(found)
}

/// Decodes a model from a JSON configuration, in which `"?"` is an unknown value.
pub(super) fn read<M: Model>(config: &Json) -> M {
    decode(&datum(config, M::schema(0).ty())).unwrap()
}
