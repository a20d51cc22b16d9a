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

/// Removes byte order marks, carriage returns, indentation and empty lines.
pub(crate) fn clean(pem: &str) -> String {
    pem.replace('\u{feff}', "")
        .split(['\r', '\n'])
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .flat_map(|it| [it, "\n"])
        .collect()
}

/// Makes a bundle of CA certificates readable for PEM parsers, which skip a block whose first line has a byte order mark or
/// is indented. A bundle that is readable already stays unchanged, because hosts store its text.
pub(crate) fn readable(bundle: &str) -> String {
    let is_readable = bundle.lines().any(|it| it.trim_end() == "-----BEGIN CERTIFICATE-----");
    if is_readable { bundle.replace('\u{feff}', "") } else { clean(bundle) }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repairs_only_unreadable_bundles() {
        let plain = "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n";
        let indented = format!("  {}", plain.replace('\n', "\n  "));
        for text in [format!("\u{feff}{plain}"), indented, plain.replace('\n', "\r")] {
            assert_eq!(readable(&text), plain, "{text:?}");
        }
        assert_eq!(readable(&format!("\u{feff}{plain}").repeat(2)), plain.repeat(2));
        for text in [plain.replace('\n', "\r\n"), format!("# Root\n\n{}", plain.trim_end())] {
            assert_eq!(readable(&text), text);
        }
    }
}
