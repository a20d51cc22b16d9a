//! Tests that a setting has its effect, and that the advice for a refused flag can be followed.

use planner::control_plane::{Component, OptionKind, check_option};

use super::*;
use crate::attributes::ca_settings::tests::{as_json, own_ca};

const SCHEDULER: &str =
    "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n";

/// Returns a configuration that sets an attribute to another value than its default.
fn setting(attribute: &str) -> Json {
    let value = match attribute {
        "address" => {
            return json!({"nodes": {"a": {"host": {"address": "192.0.2.1"}, "address": "10.0.0.1"}}});
        }
        "authorization.webhooks" => return authorizer(json!({})),
        "audit.max_age" | "audit.max_backups" | "audit.max_size" => {
            return json!({"audit": {&attribute[6..]: 7}});
        }
        "audit.policy" => {
            let policy = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None}]";
            return json!({"audit": {"policy": policy}});
        }
        "additional_service_account_issuers" => json!(["https://old.example.test"]),
        "admission" => json!({"pod_security": {"enforce": "baseline"}}),
        "anonymous_paths" => json!([]),
        "audit_log" | "verify_kubelet_certificates" => json!(false),
        "ca" => as_json(&own_ca("own", |_| ())),
        "disable_admission_plugins" => json!(["Priority"]),
        "enable_admission_plugins" => json!(["AlwaysPullImages"]),
        "encryption_at_rest" => json!("none"),
        "etcd" => etcd(json!({"endpoints": ["https://198.51.100.1:2379"]})),
        "etcd_prefix" => json!("/other"),
        "feature_gates" => json!({"ContextualLogging": false}),
        "metrics" => json!("node"),
        "name" => json!("other"),
        "pod_cidrs" => json!(["10.32.0.0/16"]),
        "port" => json!(7443),
        "scheduler_config" => json!(SCHEDULER),
        "service_account_issuer" => json!("https://new.example.test"),
        "service_cidrs" => json!(["10.64.0.0/16"]),
        "service_endpoints" => json!({"addresses": ["192.0.2.100"], "port": 6443}),
        "serving_certificates" => json!([{
            "certificate": include_str!("../../../../tests/fixtures/pki/company/server.crt"),
            "private_key_wo": include_str!("../../../../tests/fixtures/pki/company/server.key"),
            "private_key_wo_version": 1,
        }]),
        "shutdown_delay" => json!("9s"),
        "tls_cipher_suites" => json!(["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]),
        "tls_min_version" => json!("1.3"),
        _ => panic!("no value for the attribute {attribute}"),
    };
    json!({attribute: value})
}

/// Returns what a flag decides in a configuration: its value, and the content of the file that it names.
fn effect(component: Component, flag: &str, edit: &Json) -> Vec<String> {
    let flag = match (component, flag) {
        (Component::ApiServer, "tls-cert-file" | "tls-private-key-file") => "tls-sni-cert-key",
        _ => flag,
    };
    let (flags, files) = launch(component, edit).unwrap();
    let values = flags.iter().filter_map(|it| it.strip_prefix(&format!("--{flag}=")));
    let content = |path: &str| files.iter().find(|it| it.path == path).map(|it| it.content.clone());
    let mut effect: Vec<_> =
        values.flat_map(|it| [Some(it.to_owned()), content(it)]).flatten().collect();
    match flag {
        "client-ca-file" => effect.extend(signer(edit).map(|it| it.certificate)),
        // The flag names the proxy, which gets these members.
        "etcd-servers" => {
            let desired = spec::desired(&planned_model(edit)).unwrap().unwrap();
            effect.extend(desired.etcd.endpoints.iter().map(|it| it.as_str().to_owned()));
        }
        _ => {}
    }
    effect
}

#[test]
fn advises_attributes_that_have_effect_of_flag() {
    for component in Component::ALL.iter().copied() {
        for (flag, advice) in component.reserved_flags() {
            if check_option(OptionKind::Flag(component), flag, None).is_err() {
                continue;
            }
            let usual = effect(component, flag, &json!({}));
            for attribute in advice.split('`').skip(1).step_by(2) {
                let changed = effect(component, flag, &setting(attribute));
                assert_ne!(changed, usual, "{component} --{flag}: {attribute}");
            }
        }
    }
}

#[test]
fn gives_scheduler_its_configuration_and_own_connection() {
    let text =
        format!("{SCHEDULER}clientConnection: {{qps: 80}}\nleaderElection: {{leaderElect: true}}");
    let found = effect(Component::Scheduler, "config", &json!({"scheduler_config": text}));
    let file: Json = found[1].parse().unwrap();
    let connection = json!({"qps": 80, "kubeconfig": "/etc/kubernetes-prod/scheduler.conf"});
    assert_eq!((&file["clientConnection"], &file["enableProfiling"]), (&connection, &json!(false)));
}

#[tokio::test]
async fn restarts_only_schedulers_for_their_configuration() {
    let steps = reported(Some(&json!({})), &setting("scheduler_config")).await.steps;
    assert_eq!(steps.len(), 3, "{steps:?}");
    assert!(
        steps.iter().all(|it| it.contains("kube-scheduler") && it.contains("`scheduler_config`"))
    );
}

/// Returns configurations of the scheduler that a plan refuses, each with words of its error.
pub(crate) fn refused_schedulers() -> [(Json, &'static str); 5] {
    let with = |rest: &str| json!({"scheduler_config": format!("{SCHEDULER}{rest}")});
    let flag = json!({"scheduler": {"extra_args": ["--kube-api-qps=80"]}});
    [
        (json!({"scheduler_config": "scheduler.yaml"}), "write a mapping"),
        (with("clientConnection: {kubeconfig: /a}"), "`clientConnection.kubeconfig`"),
        (with("leaderElection: {leaderElect: false}"), "`leaderElection.leaderElect`"),
        (with("a: \"b\"#c"), "not standard YAML"),
        (edited(with(""), &flag), "set `clientConnection.qps`"),
    ]
}

#[tokio::test]
async fn refuses_scheduler_settings_without_effect() {
    for (edit, words) in refused_schedulers() {
        expect(&plan_of(None, &edit).await, &edit, "scheduler_config", words);
    }
}

/// Returns a configuration whose two documents fit into a record only one at a time.
pub(crate) fn too_large() -> Json {
    let padding = "#".repeat(600_000);
    let policy = format!(
        "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{{level: None}}]\n{padding}{}",
        "#".repeat(100)
    );
    json!({"audit": {"policy": policy}, "scheduler_config": format!("{SCHEDULER}{padding}")})
}

#[tokio::test]
async fn refuses_documents_that_fit_no_record() {
    expect(&plan_of(Some(&json!({})), &too_large()).await, &json!({}), "audit", "is too large");
}

/// The tokens of Entra ID lack `email_verified`, so the guide's general example would refuse them.
#[test]
fn has_example_for_entra_without_rule_on_email() {
    let guide = include_str!("../../../../docs/guides/access.md");
    let example = |issuer: &str| guide.split("```").find(|it| it.contains(issuer)).unwrap();
    assert!(example("https://login.example.test").contains("claims.email_verified == true"));
    let entra = example("https://login.microsoftonline.com/");
    assert!(entra.contains(r#"claim = "oid""#) && !entra.contains("email"), "{entra}");
}
