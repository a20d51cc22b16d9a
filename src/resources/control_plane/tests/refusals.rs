//! Tests of every plan-time refusal: the attribute that it names and the advice that it gives. No host is contacted.
//!
//! | subject | test |
//! |---|---|
//! | a single attribute | `names_attribute_of_each_refusal` |
//! | address ranges | the module `ranges` |
//! | arguments and variables of components | `refuses_provider_arguments` |
//! | options with which a component would not start | `refuses_unknown_options`, `refuses_invalid_audit_policy` |
//! | immutable attributes | `refuses_change_of_fixed_attributes` |
//! | `version` of a running control plane | `limits_version_step` |
//! | `nodes` | `requires_distinct_machines` |
//! | `etcd` | `refuses_other_etcd_unless_restored` |
//! | changes that cause a warning | `warns_of_reduced_fault_tolerance` |
//! | values that are not known yet | `checks_known_values_early` |
//!
//! Some problems can be detected only on the hosts: foreign objects in etcd, lost keys, an unreachable host, two nodes on one machine, a
//! version without binaries, or a value that a binary rejects. The planner or the affected step refuses those; see the cases in
//! `crates/planner/cases/control_plane`. Duplicate hosts, roots and connections are tested in `hosts`. Authentication, webhooks and
//! admission plugins are tested in `access`.

use serde_json::{Value as Json, json};

use super::*;

pub(super) async fn check(edit: Json, path: &str, words: &str) {
    expect(&plan_of(None, &edit).await, &edit, path, words);
}

pub(super) async fn check_change(prior: Json, edit: Json, path: &str, words: &str) {
    expect(&plan_of(Some(&prior), &edit).await, &edit, path, words);
}

pub(super) async fn passes(prior: Option<Json>, edit: Json) {
    let found = plan_of(prior.as_ref(), &edit).await;
    assert!(found.is_empty(), "{edit}: {found:?}");
}

#[tokio::test]
async fn names_attribute_of_each_refusal() {
    passes(None, json!({})).await;
    let name = "1 to 40 lower-case letters, digits and `-`, with no `-` at either end";
    check(json!({"name": "Prod"}), "name", name).await;
    check(json!({"name": "a".repeat(41)}), "name", name).await;
    check(json!({"version": "v1.34.4"}), "version", "a version such as `1.34.4`").await;
    let known = "this provider supports 1.34 to ";
    check(json!({"version": "1.33.9"}), "version", known).await;
    check(json!({"version": "1.99.0"}), "version", known).await;
    for endpoint in ["api.example.test", "https://a:1", "a:0", "*.a:1", "2001:db8::1"] {
        check(json!({"endpoint": endpoint}), "endpoint", "`host:port`, such as").await;
    }
    for prefix in ["registry", "/", "/a/../b", "/a b"] {
        check(json!({"etcd_prefix": prefix}), "etcd_prefix", "a path of letters").await;
    }
    check(json!({"port": 0}), "port", "set it to a value from 1 to 65535").await;
    check(json!({"port": 65_536}), "port", "65535").await;
    let domain = "labels of lower-case letters";
    check(json!({"cluster_domain": "Cluster.local"}), "cluster_domain", domain).await;
    let issuer = "service_account_issuer";
    check(json!({issuer: "http://a"}), issuer, "a URL that begins with `https://`").await;
    check(json!({"feature_gates": {"A=": true}}), "feature_gates[\"A=\"]", "letters and digits")
        .await;
    for attribute in ["enable_admission_plugins", "disable_admission_plugins"] {
        check(json!({attribute: ["A,B"]}), attribute, "\"A,B\"").await;
    }
    let plugin = ["Priority"];
    let both = json!({"enable_admission_plugins": plugin, "disable_admission_plugins": plugin});
    check(both, "disable_admission_plugins", "Priority is both enabled and disabled").await;
    let admit = json!({"enable_admission_plugins": ["AlwaysAdmit"]});
    check(admit, "enable_admission_plugins", "switches all admission control off").await;
    let audit = async |edit: Json, path: &str, words: &str| {
        check(json!({"audit": edit}), &format!("audit.{path}"), words).await;
    };
    audit(json!({"policy": "rules: []"}), "policy", "`kind: Policy`").await;
    audit(json!({"max_age": 0}), "max_age", "from 1 to").await;
    audit(json!({"max_backups": -1}), "max_backups", "from 1 to").await;
    audit(json!({"max_size": 0}), "max_size", "from 1 to").await;
    let at_rest = "encryption_at_rest";
    check(json!({at_rest: "aescbc"}), at_rest, "one of `secretbox`, `none`").await;
    check(json!({"anonymous_paths": ["/*"]}), "anonymous_paths", "\"/*\"").await;
    check(json!({"tls_min_version": "1.1"}), "tls_min_version", "one of `1.2`, `1.3`").await;
    let suites = async |suites: Json, version: &str, path: &str, words: &str| {
        let edit = json!({"tls_cipher_suites": suites, "tls_min_version": version});
        check(edit, path, words).await;
    };
    let at = "tls_cipher_suites";
    suites(json!(["AES"]), "1.2", "tls_cipher_suites[0]", "given by its Go name").await;
    suites(json!(["TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"]), "1.2", at, "HTTP/2 requires").await;
    suites(
        json!(["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]),
        "1.3",
        at,
        "remove `tls_cipher_suites`",
    )
    .await;
    check(json!({"shutdown_delay": "601s"}), "shutdown_delay", "at most 10 minutes").await;
    check(json!({"shutdown_delay": "1500us"}), "shutdown_delay", "a whole number of milliseconds")
        .await;
    let certificates = async |edit: Json, path: &str, words: &str| {
        check(json!({"certificates": edit}), &format!("certificates.{path}"), words).await;
    };
    certificates(json!({"validity": "5m"}), "validity", "between 10 minutes and 100 years").await;
    certificates(json!({"ca_validity": "8759h"}), "ca_validity", "no less than `validity`").await;
    certificates(json!({"extra_sans": ["a", "b_c"]}), "extra_sans[1]", "Remove the entry").await;
    check(json!({"on_destroy": "delete"}), "on_destroy", "one of `keep`, `purge`").await;
    let recipients = async |text: &str, words: &str| {
        let edit = json!({"recovery_recipients": [RECIPIENT, text]});
        check(edit, "recovery_recipients[1]", words).await;
    };
    recipients("age1x", "is not an age public key").await;
    recipients("AGE-SECRET-KEY-1X", "this is a private key").await;
    let from = "-----BEGIN AGE ENCRYPTED FILE-----";
    check(json!({"recover_from": "prod.age"}), "recover_from", from).await;
}

#[tokio::test]
async fn refuses_unknown_options() {
    let flag = |component: &str, flag: &str| json!({component: {"extra_args": ["--v=2", flag]}});
    let at = "scheduler.extra_args[1]";
    check(flag("scheduler", "--kube_api_qbs=1"), at, "did you mean kube-api-qps?").await;
    let at = "api_server.extra_args[1]";
    check(flag("api_server", "--no-such-flag=1"), at, "1.34 has no flag --no-such-flag").await;
    let gate = "feature_gates[\"SidecarContainers\"]";
    let gates = json!({"feature_gates": {"SidecarContainers": true}});
    passes(None, gates.clone()).await;
    let later = edited(gates.clone(), &json!({"version": "1.37.0"}));
    check(later, gate, "it was removed after 1.36").await;
    let locked = json!({"feature_gates": {"KubeletTracing": false}});
    check(
        locked,
        "feature_gates[\"KubeletTracing\"]",
        "is always true: remove it from `feature_gates`",
    )
    .await;
    // While the version is unknown, a gate that any supported version has is accepted.
    passes(None, edited(gates, &json!({"version": "?"}))).await;
    for attribute in ["enable_admission_plugins", "disable_admission_plugins"] {
        let plugins = json!({attribute: ["PodNodeSelektor"], "version": "?"});
        check(plugins, attribute, "did you mean PodNodeSelector?").await;
    }
}

#[tokio::test]
async fn refuses_invalid_audit_policy() {
    let policy = |version: &str| {
        format!("apiVersion: audit.k8s.io/{version}\nkind: Policy\nrules:\n- level: Metadata\n")
    };
    passes(None, json!({"audit": {"policy": policy("v1")}})).await;
    let old = || json!({"policy": policy("v1beta1")});
    let wanted = "write `apiVersion: audit.k8s.io/v1`";
    check(json!({"audit": old()}), "audit.policy", wanted).await;
    check(json!({"audit": old(), "nodes": "?"}), "audit.policy", wanted).await;
    passes(None, json!({"audit": old(), "audit_log": false})).await;
}

#[tokio::test]
async fn warns_of_unknown_field_in_audit_policy() {
    let policy =
        "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: None\n  \u{a0}users: [a]\n";
    let found = plan_of(None, &json!({"audit": {"policy": policy}})).await;
    let titles: Vec<_> = found.iter().map(Diagnostic::summary).collect();
    assert!(!found.has_errors() && titles == ["`audit.policy` has unknown fields"], "{found:?}");
    passes(None, json!({"audit": {"policy": policy}, "audit_log": false})).await;
}

#[tokio::test]
async fn refuses_provider_arguments() {
    let argument = async |component: &str, text: &str, words: &str| {
        let edit = json!({component: {"extra_args": ["--v=2", text]}});
        check(edit, &format!("{component}.extra_args[1]"), words).await;
    };
    let all = ["api_server", "controller_manager", "scheduler"];
    for component in all {
        passes(None, json!({component: {"extra_args": ["--profiling=true"]}})).await;
        argument(component, "--profiling", "must have the form --flag=value").await;
        argument(component, "--v=3", "--v is given twice").await;
        argument(component, "--feature-gates=A=true", "use `feature_gates`").await;
        argument(component, "--tls_min_version=x", "use `tls_min_version`").await;
        let edit = json!({component: {"environment": {"HA_X": "1"}}});
        let path = format!("{component}.environment[\"HA_X\"]");
        check(edit, &path, "are reserved for the provider").await;
    }
    argument("api_server", "--etcd-servers=x", "use `etcd`").await;
    argument("api_server", "--anonymous-auth=true", "use `anonymous_paths`").await;
    argument("api_server", "--oidc-client-id=kube", "audiences = [\"kube\"]").await;
    argument("api_server", "--token-auth-file=/x", "--token-auth-file is not allowed").await;
    argument("controller_manager", "--cluster-cidr=x", "use `pod_cidrs`").await;
    argument("scheduler", "--leader-elect=false", "it is always enabled").await;
}

#[tokio::test]
async fn refuses_change_of_fixed_attributes() {
    let alternative =
        "Revert the change, or create a second resource next to this one and migrate to it.";
    let fixed = async |edit: Json, path: &str| {
        check_change(json!({}), edit, path, alternative).await;
    };
    let migrate = async |edit: Json, path: &str| {
        let advice =
            "Restore the previous value, or create a second control plane and migrate to it.";
        check_change(json!({}), edit, path, advice).await;
    };
    fixed(json!({"name": "other"}), "name").await;
    fixed(json!({"etcd_prefix": "/other"}), "etcd_prefix").await;
    fixed(json!({"port": 443}), "port").await;
    migrate(json!({"service_cidrs": ["10.97.0.0/16"]}), "service_cidrs").await;
    migrate(json!({"pod_cidrs": ["10.245.0.0/16"]}), "pod_cidrs").await;
    fixed(json!({"cluster_domain": "example.test"}), "cluster_domain").await;
    let both = json!({"service_cidrs": ["10.96.0.0/12", "fd00::/108"]});
    let words = "is 10.96.0.0/12, fd00::/108 and cannot become 10.96.0.0/12";
    check_change(both, json!({"service_cidrs": ["10.96.0.0/12"]}), "service_cidrs", words).await;
    migrate(json!({"encryption_at_rest": "none"}), "encryption_at_rest").await;
    fixed(json!({"certificates": {"ca_validity": "99999h"}}), "certificates.ca_validity").await;
    // The same duration in another unit is not a change.
    passes(Some(json!({})), json!({"certificates": {"ca_validity": "5256000m"}})).await;
}

#[tokio::test]
async fn limits_version_step() {
    let from_to = async |from: &str, to: &str, words: &str| {
        let version = |it: &str| json!({"version": it});
        check_change(version(from), version(to), "version", words).await;
    };
    from_to("1.35.0", "1.34.4", "an API server has run as Kubernetes 1.35").await;
    from_to("1.34.4", "1.36.1", "upgrade to 1.35 before 1.36.1").await;
    for to in ["1.34.3", "1.34.5", "1.35.0"] {
        let found = plan_of(Some(&json!({})), &json!({"version": to})).await;
        assert!(!found.has_errors(), "{to}: {found:?}");
    }
}

#[tokio::test]
async fn requires_distinct_machines() {
    check(json!({"nodes": {}}), "nodes", "at least one node").await;
    let named = json!({"a b": {"host": {"address": "192.0.2.1"}}});
    check(json!({"nodes": named}), "nodes[\"a b\"]", "is not a valid host name").await;
    let at = |name: &str, address: &str| {
        let mut all = nodes("a b c");
        all[name]["address"] = address.into();
        json!({"nodes": all})
    };
    let path = "nodes[\"c\"].address";
    check(at("c", "192.0.2.1"), path, "Use a different value for each host").await;
    check(at("c", "127.0.0.1"), path, "allowed only if every host has `transport = \"local\"`")
        .await;
    check(at("c", "0.0.0.0"), path, "at which the other hosts reach this host").await;
    check(at("c", "node-c"), path, "is not an IP address").await;
    let mut twice = nodes("a b");
    twice["b"] = json!({"host": {"address": "192.0.2.1"}, "address": "192.0.2.2"});
    let path = "nodes[\"b\"].host.address";
    check(json!({"nodes": twice}), path, "Two hosts are the same machine").await;
    let change = async |to: &str, words: &str| {
        check_change(json!({}), json!({"nodes": nodes(to)}), "nodes", words).await;
    };
    change("d e f", "keep one of them for this apply, and remove it in a second apply").await;
}

#[tokio::test]
async fn refuses_other_etcd_unless_restored() {
    let other = "-----BEGIN CERTIFICATE-----\nOTHER\n-----END CERTIFICATE-----\n";
    let moved = |id: &str, name: &str, generation: i64| {
        let edit =
            json!({"id": id, "name": name, "ca_certificate": other, "generation": generation});
        json!({"etcd": etcd(edit)})
    };
    let restored = json!({"etcd": etcd(json!({"generation": 1}))});
    let advice = "create a second control plane";
    check_change(json!({}), moved("8", "prod", 0), "etcd", advice).await;
    check_change(restored.clone(), moved("8", "test", 1), "etcd", advice).await;
    passes(Some(json!({})), moved("8", "prod", 1)).await;
    passes(Some(json!({})), moved("7", "prod", 0)).await;
    passes(Some(restored), moved("8", "prod", 1)).await;
    let endpoints = async |edit: Json, path: &str, words: &str| {
        check(json!({"etcd": etcd(json!({"endpoints": edit}))}), path, words).await;
    };
    endpoints(json!([]), "etcd", "has no endpoints").await;
    let text = "an IP address and a port, such as https://192.0.2.1:2379";
    endpoints(json!(["http://192.0.2.1:2379"]), "etcd.endpoints[0]", text).await;
    let ca = json!({"etcd": etcd(json!({"ca_certificate": "x"}))});
    check(ca, "etcd.ca_certificate", "certificates in PEM").await;
}

#[tokio::test]
async fn warns_of_reduced_fault_tolerance() {
    let check = async |from: Json, to: Json, expected: &[&str]| {
        let found = plan_of(Some(&from), &to).await;
        let reported: Vec<_> = found.iter().map(Diagnostic::detail).collect();
        assert_eq!(reported, expected);
        assert!(!found.has_errors());
    };
    let one = |edit: Json| {
        let mut edit = edit;
        edit["nodes"] = nodes("a");
        edit
    };
    let pauses = "a is the only node, so the API is unavailable while it restarts.";
    check(one(json!({})), one(json!({"audit_log": false})), &[pauses]).await;
    check(json!({}), json!({"audit_log": false}), &[]).await;
    let closed = json!({"anonymous_paths": []});
    let ready = "`anonymous_paths` lacks `/readyz`, which load balancers request to learn whether a node is ready: add that path.";
    check(json!({}), closed.clone(), &[ready]).await;
    check(closed.clone(), closed, &[]).await;
}

#[tokio::test]
async fn requires_recipients_or_empty_list() {
    let (omitted, declined) =
        (json!({"recovery_recipients": null}), json!({"recovery_recipients": []}));
    check(omitted.clone(), "recovery_recipients", "age-keygen -o key.txt").await;
    let line = r#"recovery_recipients = [trimspace(file("recovery.pub"))]"#;
    check_change(declined.clone(), omitted, "recovery_recipients", line).await;
    for prior in [None, Some(&json!({})), Some(&declined)] {
        assert_eq!(plan_of(prior, &declined).await, Diagnostics::new());
    }
}

#[tokio::test]
async fn checks_known_values_early() {
    let later = |names: &str| {
        let mut all = nodes(names);
        for node in all.as_object_mut().unwrap().values_mut() {
            node["host"]["address"] = "?".into();
        }
        all
    };
    let with = |edit: Json| {
        let mut with = edit;
        with["nodes"] = later("a b c");
        // The protection would also refuse a change to unknown addresses.
        with["deletion_protection"] = false.into();
        with
    };
    for edit in [
        with(json!({})),
        json!({"nodes": "?"}),
        json!({"etcd": "?"}),
        json!({"etcd": etcd(json!({"endpoints": "?"}))}),
        json!({"etcd": etcd(json!({"endpoints": ["?", "https://198.51.100.2:2379"]}))}),
        json!({"name": "?"}),
        json!({"version": "?"}),
        json!({"endpoint": "?"}),
        json!({"service_cidrs": "?", "pod_cidrs": ["10.96.0.0/12"]}),
        json!({"pod_cidrs": "?", "service_cidrs": ["10.244.0.0/16"]}),
        json!({"tls_min_version": "?", "tls_cipher_suites": ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]}),
        json!({"api_server": {"extra_args": "?"}, "audit": {"policy": "?", "max_age": "?"}}),
        json!({"recovery_recipients": "?"}),
        json!({"scheduler": "?", "feature_gates": "?", "anonymous_paths": "?"}),
    ] {
        passes(None, edit).await;
    }
    let mut v6 = nodes("a b");
    v6["a"]["address"] = "2001:db8::1".into();
    v6["b"]["address"] = "?".into();
    passes(None, json!({"nodes": v6, "service_cidrs": "?", "pod_cidrs": ["fd01::/56"]})).await;
    let mut half = nodes("a b c");
    half["b"]["host"] = "?".into();
    half["c"]["host"]["transport"] = "?".into();
    passes(None, json!({"nodes": half})).await;

    check(with(json!({"pod_cidrs": ["10.96.0.0/16"]})), "pod_cidrs", "overlaps").await;
    let owned = json!({"api_server": {"extra_args": ["--secure-port=1"]}});
    check(with(owned), "api_server.extra_args[0]", "use `port`").await;
    check(with(json!({"version": "1.33.1"})), "version", "this provider supports").await;
    check(json!({"nodes": "?", "shutdown_delay": "1h"}), "shutdown_delay", "10 minutes").await;
    check_change(json!({}), with(json!({"version": "1.36.1"})), "version", "upgrade to 1.35").await;
    check_change(json!({"version": "1.35.0"}), with(json!({})), "version", "has run as").await;
}
