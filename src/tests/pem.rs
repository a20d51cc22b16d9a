//! One table of forms for every attribute that takes PEM. A form has the effect of the clean one, or is refused.

use serde_json::{Value as Json, json};
use tfplugin::model::configured;

use crate::provider::tests::{USUAL, configure};
use crate::resources::{control_plane, load_balancer, node_pool};
use crate::validation::pem::readable;

const ROOT: &str = include_str!("../../tests/fixtures/pki/company/root-p521.crt");
const CA: &str = include_str!("../../tests/fixtures/pki/company/ca.crt");
const CA_KEY: &str = include_str!("../../tests/fixtures/pki/company/ca.key");
const SERVER: &str = include_str!("../../tests/fixtures/pki/company/server.crt");
const SERVER_KEY: &str = include_str!("../../tests/fixtures/pki/company/server.key");

/// Returns other ways to write the same blocks.
fn forms(clean: &str) -> [String; 7] {
    [
        format!("  {}", clean.replace('\n', "\n  ")),
        clean.replace("-\n-", "--").trim_end().to_owned(),
        format!("\u{feff}{clean}"),
        clean.replace('\n', "\r"),
        clean.replace('\n', "\n\n"),
        clean.replace('\n', " "),
        clean.replace('\n', " \r\n"),
    ]
}

/// Returns forms in which the last block is damaged or has another label.
fn mistakes(clean: &str) -> [String; 2] {
    let (before, last) = clean.split_at(clean.rfind("-----BEGIN").unwrap());
    let labelled = last.replace("CERTIFICATE", "PUBLIC KEY").replace("PRIVATE KEY", "CERTIFICATE");
    [format!("{before}{labelled}"), format!("{before}{}", &last[..100])]
}

/// `effect` describes what a value becomes, or returns `None` if it is refused.
#[track_caller]
fn check(clean: &str, effect: impl Fn(&str) -> Option<String>) {
    let expected = effect(clean);
    assert!(expected.is_some());
    for form in forms(clean) {
        assert_eq!(effect(&form), expected, "{form:?}");
    }
    for mistake in mistakes(clean) {
        assert_eq!(effect(&mistake), None, "{mistake:?}");
    }
}

fn bundle() -> String {
    format!("{CA}{ROOT}")
}

#[test]
fn keeps_text_of_readable_bundle() {
    for text in [bundle().replace('\n', "\r\n"), format!("# Root\n\n{}", ROOT.trim_end())] {
        assert_eq!(readable(&text), text);
    }
}

#[test]
fn reads_own_ca() {
    let effect = |certificate: &str, key: &str| {
        let ca =
            json!({"certificate": certificate, "private_key_wo": key, "private_key_wo_version": 1});
        let signer = control_plane::tests::signer(&json!({"ca": ca}))?;
        Some([signer.certificate, signer.chain, signer.key].concat())
    };
    check(&bundle(), |it| effect(it, CA_KEY));
    check(CA_KEY, |it| effect(&bundle(), it));
}

#[test]
fn reads_serving_certificate() {
    let effect = |certificate: &str, key: &str| {
        let one =
            json!({"certificate": certificate, "private_key_wo": key, "private_key_wo_version": 1});
        control_plane::tests::rendered(&json!({"serving_certificates": [one]}))
            .map(|it| it.concat())
    };
    let chain = format!("{SERVER}{CA}");
    assert!(effect(&chain, SERVER_KEY).unwrap().contains(&chain));
    check(&chain, |it| effect(it, SERVER_KEY));
    check(SERVER_KEY, |it| effect(&chain, it));
}

#[test]
fn reads_ca_of_issuer() {
    check(&bundle(), |it| {
        let issuer = json!({"url": "https://login.example.test", "audiences": ["a"], "certificate_authority": it});
        let login = control_plane::tests::login(json!({"issuer": issuer}));
        control_plane::tests::rendered(&login).map(|it| it.concat())
    });
}

#[test]
fn reads_ca_of_health_check() {
    check(&bundle(), |it| {
        let health_check = json!({"protocol": "https", "ca_certificate": it});
        load_balancer::tests::described(&json!({"health_check": health_check}))
    });
}

#[test]
fn reads_ca_of_registry() {
    check(&bundle(), node_pool::tests::registry_ca);
}

#[test]
fn reads_cas_of_provider() {
    check(&bundle(), |it| {
        configure(&json!({"artifacts": {"ca_certificate": it}}), USUAL)
            .ok()?
            .artifacts
            .ok()?
            .ca_certificate
    });
    check(&bundle(), |it| {
        let bucket =
            json!({"bucket": "a", "region": "b", "instance_role": true, "ca_certificate": it});
        let client = configure(&json!({"object_stores": {"s": {"s3": bucket}}}), USUAL).ok()?;
        client
            .object_store("s", &tfplugin::path::Path::root("store"))
            .ok()?
            .bucket
            .ca_certificate
            .clone()
    });
}

/// An `access` comes from a resource, and is compared with what that reports.
#[test]
fn refuses_other_forms_in_access() {
    let accepts = |text: &str| {
        let etcd: Json = control_plane::tests::etcd(json!({"ca_certificate": text}));
        configured::<crate::attributes::etcd_access::EtcdAccessModel>(&etcd).is_ok()
    };
    assert!(accepts(&bundle()));
    for form in forms(&bundle()) {
        assert!(!accepts(&form), "{form:?}");
    }
    assert!(!accepts(&CA.replace("CERTIFICATE", "PUBLIC KEY")));
}
