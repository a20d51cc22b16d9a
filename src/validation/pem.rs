//! Normalisation and validation of the PEM keys and certificates that users supply.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, RsaKeyPair,
};
use planner::pki::Certificate;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use sha256::Sha256;

/// Returns a bundle of certificates in a form that every program reads. One that has that form already stays unchanged, with its comments,
/// because hosts store its text. So does text that is no bundle.
pub(crate) fn readable(bundle: &str) -> String {
    let bundle = bundle.replace('\u{feff}', "");
    let Ok(certificates) = Certificate::parse_all(bundle.as_bytes()) else { return bundle };
    let blocks: Vec<_> = certificates.iter().map(Certificate::pem).collect();
    let lines = format!("\n{}\n", bundle.replace("\r\n", "\n"));
    let has_all = blocks.iter().all(|it| lines.contains(&format!("\n{it}")));
    if has_all && lines.matches("\n-----BEGIN").count() == blocks.len() {
        return bundle;
    }
    blocks.concat()
}

/// Verifies that `pem` is the private key of `certificate`. The error is a message for the user.
pub(crate) fn check_key(pem: &str, certificate: &Certificate) -> Result<(), &'static str> {
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .ok()
        .and_then(|it| any_supported_type(&it).ok());
    let key = key.ok_or(
        "The value is not an unencrypted private key in PEM format. Convert it with `openssl pkey -in FILE`.",
    )?;
    let fits = key.public_key().is_some_and(|it| Sha256::digest(it) == certificate.public_key);
    if fits {
        Ok(())
    } else {
        Err(
            "The private key does not match `certificate`. Use the key with which the certificate was requested.",
        )
    }
}

/// Converts a private key to PKCS#8 PEM. Returns `None` unless the agent can sign with it: ECDSA P-256 or P-384, or RSA with 2048, 3072
/// or 4096 bits.
pub(crate) fn signing_key(pem: &str) -> Option<String> {
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?;
    let der = key.secret_der();
    let curves = [&ECDSA_P256_SHA256_ASN1_SIGNING, &ECDSA_P384_SHA384_ASN1_SIGNING];
    let pkcs8 = if let Some(key) =
        curves.iter().find_map(|it| EcdsaKeyPair::from_private_key_der(it, der).ok())
    {
        key.to_pkcs8v1().ok()?.as_ref().to_vec()
    } else {
        let key = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok();
        key.filter(|it| [2048, 3072, 4096].contains(&(8 * it.public_modulus_len())))?
            .as_der()
            .ok()?
            .as_ref()
            .to_vec()
    };
    Some(rcgen::KeyPair::try_from(pkcs8).ok()?.serialize_pem())
}
