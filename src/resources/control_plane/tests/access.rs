//! Plan-time validation of authentication, webhooks, admission plugins and serving certificates.

use serde_json::{Value as Json, json};

use super::refusals::{check, passes};
use super::*;

#[tokio::test]
async fn refuses_unsafe_logins() {
    passes(None, login(json!({}))).await;
    passes(None, json!({"authentication": {"jwt": []}})).await;
    let issuer = async |edit: Json, path: &str, words: &str| {
        let usual = json!({"url": "https://login.example.test", "audiences": ["kubernetes"]});
        let path = format!("authentication.jwt[0].issuer.{path}");
        check(login(json!({"issuer": edited(usual, &edit)})), &path, words).await;
    };
    let https = "a URL that begins with `https://`";
    issuer(json!({"url": "http://login.example.test"}), "url", https).await;
    issuer(json!({"url": "https://a.test?b"}), "url", https).await;
    issuer(json!({"discovery_url": "http://a.test"}), "discovery_url", https).await;
    for audiences in [json!([]), json!([""])] {
        issuer(json!({"audiences": audiences}), "audiences", "one or more non-empty strings").await;
    }
    let ca = "certificate_authority";
    issuer(json!({ca: PEM}), ca, "a whole `CERTIFICATE`").await;
    let reserved = "which Kubernetes reserves";
    for of in ["username", "groups"] {
        let mapping = async |it: Json, path: &str| {
            let mut mappings = json!({"username": {"claim": "email", "prefix": ""}});
            mappings[of] = it;
            let path = format!("authentication.jwt[0].claim_mappings.{of}.{path}");
            check(login(json!({"claim_mappings": mappings})), &path, reserved).await;
        };
        mapping(json!({"claim": "a", "prefix": "system:"}), "prefix").await;
        mapping(json!({"expression": "'system:masters'"}), "expression").await;
        mapping(json!({"expression": "a ? ['system:masters'] : []"}), "expression").await;
        mapping(json!({"expression": "'system:' + claims.a"}), "expression").await;
    }
}

#[tokio::test]
async fn requires_decision_when_tokens_can_claim_admin_group() {
    for groups in [
        json!({"claim": "groups", "prefix": ""}),
        json!({"claim": "groups", "prefix": "ha:"}),
        json!({"expression": "claims.groups"}),
    ] {
        let open = login_with_groups(groups);
        for prior in [None, Some(&login(json!({}))), Some(&open)] {
            let found = plan_of(prior, &open).await;
            let path = "authentication.jwt[0].claim_mappings.groups";
            expect(&found, &open, path, "refuse_admin_group = true");
        }
        for refuses in [true, false] {
            let mut decided = open.clone();
            decided["authentication"]["refuse_admin_group"] = refuses.into();
            let desired = spec::desired(&planned_model(&decided)).unwrap().unwrap();
            assert_eq!(desired.jwt[0].refuses_admin_group, refuses);
            passes(Some(open.clone()), decided.clone()).await;
            passes(None, decided).await;
        }
    }
    passes(None, login_with_groups(json!({"claim": "groups", "prefix": "oidc:"}))).await;
}

#[tokio::test]
async fn refuses_incomplete_logins() {
    let part = async |edit: Json, path: &str, words: &str| {
        Box::pin(check(login(edit), &format!("authentication.jwt[0].{path}"), words)).await;
    };
    let username = async |it: Json, words: &str| {
        part(json!({"claim_mappings": {"username": it}}), "claim_mappings.username", words).await;
    };
    username(json!({}), "The mapping has no `claim`").await;
    username(json!({"claim": "email"}), "has a `claim` but no `prefix`").await;
    username(json!({"claim": "a", "expression": "claims.a"}), "combines `expression` with").await;
    let uid = json!({"username": {"claim": "email", "prefix": ""}, "uid": {}});
    part(json!({"claim_mappings": uid}), "claim_mappings.uid", "either `claim` or").await;
    let rules = "claim_validation_rules";
    let path = "claim_validation_rules[0]";
    part(json!({rules: [{"claim": "a", "message": "b"}]}), path, "write two rules").await;
    let mut twice = login(json!({}));
    let one = twice["authentication"]["jwt"][0].clone();
    twice["authentication"]["jwt"].as_array_mut().unwrap().push(one);
    check(twice, "authentication.jwt[1].issuer.url", "appears more than once").await;
    // The issuer's CA is unknown, because the same apply creates it.
    let mut late = login(json!({}));
    late["authentication"]["jwt"][0]["issuer"]["certificate_authority"] = "?".into();
    passes(None, late).await;
}

#[tokio::test]
async fn refuses_incomplete_webhooks() {
    passes(None, authorizer(json!({}))).await;
    passes(None, authorizer(json!({"kubeconfig_wo": "?"}))).await;
    passes(None, json!({"admission": {"kubeconfig_wo": "?"}})).await;
    passes(None, json!({"admission": {"kubeconfig_wo_version": "?"}})).await;
    let webhook = async |edit: Json, path: &str, words: &str| {
        check(authorizer(edit), &format!("authorization.webhooks[0].{path}"), words).await;
    };
    webhook(json!({"name": "A b"}), "name", "lower-case letters").await;
    webhook(json!({"kubeconfig_wo": null}), "kubeconfig_wo", "but `kubeconfig_wo` is not").await;
    let version = "kubeconfig_wo_version";
    webhook(json!({version: 0}), version, "at least 1").await;
    webhook(json!({"timeout": "31s"}), "timeout", "no more than 30 s").await;
    webhook(json!({"failure_policy": "Allow"}), "failure_policy", "`NoOpinion`, `Deny`").await;
    let mut twice = authorizer(json!({}));
    let one = twice["authorization"]["webhooks"][0].clone();
    twice["authorization"]["webhooks"].as_array_mut().unwrap().push(one);
    check(twice, "authorization.webhooks[1].name", "is already used by").await;
    webhook(json!({"name": "rbac"}), "name", "is already used by").await;
    let audit = async |edit: Json, path: &str, words: &str| {
        let usual = json!({"kubeconfig_wo": "kind: Config", "kubeconfig_wo_version": 1});
        let mut edit = edit;
        let webhook = edited(usual, &edit["audit"].take());
        edit["audit"] = json!({"webhook": webhook});
        check(edit, path, words).await;
    };
    let file = "audit.webhook.kubeconfig_wo";
    audit(json!({"audit": {"kubeconfig_wo": null}}), file, "but `kubeconfig_wo` is not").await;
    audit(json!({"audit": {}, "audit_log": false}), "audit.webhook", "`audit_log` is false").await;
    let blocking = json!({"extra_args": ["--audit-webhook-mode=blocking"]});
    let own = "`audit.webhook` already sets --audit-webhook-mode";
    audit(json!({"audit": {}, "api_server": blocking}), "audit", own).await;
    let unversioned = json!({"admission": {"kubeconfig_wo": "kind: Config"}});
    check(unversioned, "admission.kubeconfig_wo_version", "set it to 1").await;
}

#[tokio::test]
async fn refuses_invalid_kubeconfigs() {
    let tabbed = json!({"kubeconfig_wo": "users:\n\t- name: api", "kubeconfig_wo_version": 1});
    for (edit, parent) in [
        (authorizer(tabbed.clone()), "authorization.webhooks[0]"),
        (json!({"admission": tabbed}), "admission"),
        (json!({"audit": {"webhook": tabbed}}), "audit.webhook"),
    ] {
        check(edit, &format!("{parent}.kubeconfig_wo"), "line 2 is indented with a tab").await;
    }
}

#[test]
fn removes_byte_order_mark_of_kubeconfig() {
    let webhook = webhooks::AuditWebhookModel {
        kubeconfig_wo: "\u{feff}kind: Config\r\n".into(),
        kubeconfig_wo_version: Value::Known(1),
    };
    let file = webhooks::of_audit(&Value::Known(webhook)).unwrap();
    assert_eq!(file.content.unwrap(), "kind: Config\r\n");
}

#[tokio::test]
async fn limits_size_of_documents() {
    let large = format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{}", "#".repeat(1 << 20));
    for audit_log in [true, false] {
        let edit = json!({"audit": {"policy": large}, "audit_log": audit_log});
        check(edit, "audit.policy", "the document has 1048617 bytes, and the limit is 1 MiB").await;
    }
    check(json!({"ca": {"certificate": large}}), "ca.certificate", "at most 1 MiB").await;
    let ca = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    check(json!({"ca": {"certificate": ca.repeat(101)}}), "ca.certificate", "the limit is 100")
        .await;
}

#[tokio::test]
async fn refuses_unusable_plugin_configuration() {
    let plugin = async |name: &str, text: &str, words: &str| {
        let edit = json!({"admission": {"plugins": {name: text}}});
        check(edit, &format!("admission.plugins[\"{name}\"]"), words).await;
    };
    plugin("EventRateLimits", "a: b", "did you mean EventRateLimit?").await;
    plugin("EventRateLimit", "a: [", "is not valid YAML").await;
    let quoted = "apiVersion: eventratelimit.admission.k8s.io/v1alpha1\nkind: Configuration\n\
                  limits: [{type: Server, qps: \"50\", burst: 100}]";
    plugin("EventRateLimit", quoted, "limits[0].qps is the string \"50\"").await;
    plugin("EventRateLimit", &"#".repeat(2 << 20), "the limit is 1 MiB").await;
    plugin("PodSecurity", "a: b", "`admission.pod_security`").await;
    plugin("AlwaysAdmit", "a: b", "switches all admission control off").await;
    let images = "imagePolicy: {kubeConfigFile: '{kubeconfig}'}";
    plugin("ImagePolicyWebhook", images, "set `admission.kubeconfig_wo`").await;
    let both = json!({
        "admission": {"pod_security": {}}, "disable_admission_plugins": ["PodSecurity"],
    });
    check(
        both,
        "disable_admission_plugins",
        "is configured in `admission` but listed in `disable_admission_plugins`",
    )
    .await;
}

#[tokio::test]
async fn refuses_unusable_serving_certificates() {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["*.example.test".to_owned()]).unwrap();
    let (leaf, key) = (params.signed_by(&key, &ca).unwrap().pem(), key.serialize_pem());
    let serving = |edit: Json| {
        let usual = json!({
            "certificate": format!("{leaf}{}", ca.pem()), "names": ["K8s.example.test."],
            "private_key_wo": key, "private_key_wo_version": 1,
        });
        json!({"serving_certificates": [edited(usual, &edit)]})
    };
    let windows = |it: &str| format!("\u{feff}{}", it.replace('\n', "\r\n"));
    let chain = windows(&leaf) + &windows(&ca.pem());
    passes(None, serving(json!({"certificate": chain, "private_key_wo": windows(&key)}))).await;
    for (name, value, words) in [
        ("certificate", json!(ca.pem() + &leaf), "wrong order"),
        ("certificate", json!(ca.pem()), "not for a server"),
        ("certificate", json!(key), "PEM block 1 is not a certificate"),
        ("private_key_wo", json!(ca.key().serialize_pem()), "does not match `certificate`"),
        ("private_key_wo", json!(leaf), "not an unencrypted private key"),
        ("private_key_wo", json!(null), "but `private_key_wo` is not"),
        ("names", json!(["a,b.example.test"]), "not a DNS name of the certificate"),
        ("names", json!(null), "would be presented for api.example.test"),
    ] {
        check(serving(json!({name: value})), &format!("serving_certificates[0].{name}"), words)
            .await;
    }
}
