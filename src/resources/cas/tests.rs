//! CAs as people have them, and changes that are refused.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};

use super::*;

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn written(generation: i64, own: Value<CaModel>, trusts_previous: bool) -> Cas {
    Cas {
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
        written(1, own.into(), true).signer().map_err(|it| it.detail().to_owned())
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
        (&own_key, &own_key, "block 1 of it is not a certificate"),
        (&chain(|it| it.is_ca = IsCa::NoCa), &own_key, "CA:TRUE"),
        (&chain(|it| it.key_usages = vec![KeyUsagePurpose::CrlSign]), &own_key, "keyCertSign"),
        (&whole, &other.serialize_pem(), "not the key of `certificate`"),
        (&foreign, &other.serialize_pem(), "Hosts sign with"),
    ] {
        let found = read(certificate, key).unwrap_err();
        assert!(found.contains(why), "{found}");
    }
}

#[test]
fn plans_phases() {
    for (before, after, expected) in [
        ((1, true), (2, true), "trust the new CA"),
        ((2, true), (2, false), "give all hosts"),
        ((2, false), (3, false), "It is false while a new CA comes"),
        ((2, true), (1, true), "An earlier CA cannot come back"),
        ((1, true), (1, false), "nothing"),
        ((2, false), (2, true), "nothing"),
    ] {
        let plan = written(after.0, Value::Null, after.1)
            .plan(&written(before.0, Value::Null, before.1), &[]);
        let first = plan
            .errors
            .iter()
            .map(Diagnostic::detail)
            .chain(plan.steps.iter().map(String::as_str))
            .next();
        assert!(first.unwrap_or("nothing").starts_with(expected), "{first:?}");
        assert_eq!(plan.changes_outputs, first.is_some());
    }
}
