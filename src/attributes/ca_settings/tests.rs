//! Tests of user-provided CAs and of rotation plans, with CA fixtures for other tests.
#![expect(clippy::disallowed_methods, reason = "reads fixtures")]

use std::collections::BTreeMap;

use planner::health::Findings;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};

use planner::pki::{Profile, Usage};
use tfplugin::diagnostics::Severity;

use super::*;

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn configured(generation: i64, own: Value<CaModel>, trusts_previous: bool) -> CaSettings {
    CaSettings {
        what: "control plane",
        generations: vec![(MAIN, generation.into())],
        own,
        trusts_previous: trusts_previous.into(),
    }
}

#[test]
fn reads_own_ca() {
    let root = CertifiedIssuer::self_signed(params("root"), KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let chain = |edit: fn(&mut CertificateParams)| {
        let mut params = params("own");
        edit(&mut params);
        params.signed_by(&key, &root).unwrap().pem() + &root.pem()
    };
    let read = |certificate: &str, key: &str| {
        let own = CaModel {
            certificate: certificate.into(),
            private_key_wo: key.into(),
            private_key_wo_version: 1.into(),
        };
        configured(1, own.into(), true).signer().map_err(|it| it.detail().to_owned())
    };
    let (whole, own_key) = (chain(|_| ()), key.serialize_pem());
    let (alone, expected) = (whole.replace(&root.pem(), ""), read(&whole, &own_key));
    let windows = |it: &str| format!("\u{feff}{}", it.replace('\n', "\r\n"));
    assert_eq!(expected.clone().unwrap().unwrap().certificate, alone);
    assert_eq!(read(&windows(&whole), &windows(&own_key)), expected);
    assert_eq!(read(&(root.pem() + &alone), &own_key), expected);

    let other = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let foreign = params("other").self_signed(&other).unwrap().pem();
    for (certificate, key, why) in [
        (&alone, &own_key, "does not reach its root"),
        (&(whole.clone() + &foreign), &own_key, "not in one chain"),
        (&own_key, &own_key, "PEM block 1 is not a certificate"),
        (&chain(|it| it.is_ca = IsCa::NoCa), &own_key, "CA:TRUE"),
        (&chain(|it| it.key_usages = vec![KeyUsagePurpose::CrlSign]), &own_key, "keyCertSign"),
        (&whole, &other.serialize_pem(), "does not match `certificate`"),
        (&foreign, &other.serialize_pem(), "The key type is not supported"),
    ] {
        let found = read(certificate, key).unwrap_err();
        assert!(found.contains(why), "{found}");
    }
}

#[test]
fn reads_chains_of_companies() {
    let read = |name: &str| {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/pki/company");
        std::fs::read_to_string(format!("{directory}/{name}")).unwrap()
    };
    let signer = |ca: &str, root: &str| {
        let own = CaModel {
            certificate: (read(ca) + &read(root)).into(),
            private_key_wo: read("ca.key").into(),
            private_key_wo_version: 1.into(),
        };
        configured(1, own.into(), true).signer().map_err(|it| it.detail().to_owned())
    };
    for (ca, root) in [("ca.crt", "root-p521.crt"), ("ca-below-p384.crt", "root-p384.crt")] {
        assert_eq!(signer(ca, root).unwrap().unwrap().certificate, read(ca));
    }
    let error = signer("ca-below-ed448.crt", "root-ed448.crt").unwrap_err();
    assert!(error.starts_with("The provider cannot verify"), "{error}");
}

#[test]
fn plans_phases() {
    for (before, after, expected) in [
        ((1, true), (2, true), "trust the new CA"),
        ((2, true), (2, false), "issue certificates from the new CA"),
        ((2, false), (3, false), "`trust_previous_ca` is false while this apply changes the CA"),
        ((2, true), (1, true), "a rotation number cannot be lowered"),
        ((1, true), (1, false), "nothing"),
        ((2, false), (2, true), "nothing"),
    ] {
        let (prior, nothing) = (configured(before.0, Value::Null, before.1), BTreeMap::new());
        let plan = configured(after.0, Value::Null, after.1)
            .plan(Some((&prior, &Findings::default())), Known::Observed(&nothing));
        let first = plan.errors.iter().map(|it| it.detail().to_owned()).chain(plan.steps()).next();
        assert!(first.as_deref().unwrap_or("nothing").starts_with(expected), "{first:?}");
        assert_eq!(plan.changes_outputs, first.is_some());
    }
}

/// Returns the `ca` attribute for a self-signed CA whose parameters `edit` has changed.
pub(crate) fn own_ca(name: &str, edit: impl Fn(&mut CertificateParams)) -> CaModel {
    let (mut params, key) = (params(name), KeyPair::generate().unwrap());
    edit(&mut params);
    CaModel {
        certificate: params.self_signed(&key).unwrap().pem().into(),
        private_key_wo: key.serialize_pem().into(),
        private_key_wo_version: 1.into(),
    }
}

/// Converts the `ca` attribute to configuration JSON.
pub(crate) fn as_json(ca: &CaModel) -> serde_json::Value {
    serde_json::json!({
        "certificate": ca.certificate.known(),
        "private_key_wo": ca.private_key_wo.known(),
        "private_key_wo_version": 1,
    })
}

/// Replaces the CA certificate on a host, including all its copies, with an expired certificate for the same key.
pub(crate) fn expire(host: &testkit::hosts::FakeHost, directory: &str, ca: &str) {
    let read = |name: &str| String::from_utf8(host.file(&format!("{directory}/{name}"))?).ok();
    let key = KeyPair::from_pem(&read(&format!("{ca}/ca.key")).unwrap()).unwrap();
    let mut params = params("expired");
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let before = read(&format!("{ca}/ca.crt")).unwrap();
    let after = params.self_signed(&key).unwrap().pem();
    let in_json = |pem: &str| pem.replace('\n', "\\n");
    for name in [format!("{ca}/ca.crt"), format!("{ca}.crt"), "ca-rotation.json".to_owned()] {
        let Some(text) = read(&name) else { continue };
        let text = text.replace(&before, &after).replace(&in_json(&before), &in_json(&after));
        host.edit(&format!("{directory}/{name}"), text.as_bytes());
    }
}

/// Limits a CA to names below `example.test`.
pub(crate) fn constrain(params: &mut CertificateParams) {
    params.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example.test".to_owned())],
        excluded_subtrees: Vec::new(),
    });
}

/// Returns the diagnostics for a CA that forbids a name: when the CA is new, when the name is new, and when neither is.
pub(crate) fn unusable_ca() -> [Diagnostic; 3] {
    let cas = configured(1, own_ca("Example CA", constrain).into(), true);
    let profile = Profile::new(("x", None), ["kubernetes"], [Usage::Server], time::Duration::DAY);
    let (profiles, nothing) = ([profile.unwrap()], BTreeMap::new());
    let findings = Findings::default();
    let unchanged = Some((&cas, &findings));
    [(None, &profiles[..]), (unchanged, &[]), (unchanged, &profiles[..])].map(|(prior, before)| {
        cas.verify(&cas.plan(prior, Known::Observed(&nothing)), &profiles, before).unwrap()
    })
}

#[test]
fn refuses_only_new_flaws_of_ca() {
    let severities = unusable_ca().map(|it| it.severity());
    assert_eq!(severities, [Severity::Error, Severity::Error, Severity::Warning]);
}
