//! Signing of server and client certificates with a CA.

use agent_api::SignRequest;
use rcgen::{
    ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _,
    SubjectPublicKeyInfo,
};
use time::Duration;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::parse_x509_certificate;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer as _;

use super::ca::Ca;
use super::{failed, subject};
use crate::error::AgentError;

/// Signs a certificate as `request` specifies, for the public key in its CSR. `now` is the Unix time in nanoseconds.
///
/// # Guarantees
/// The result is never a CA certificate, and expires no later than the CA.
///
/// # Errors
/// Fails if the CA is not currently valid, or if the CSR is not signed with its own key or that key is not ECDSA P-256.
pub(super) fn sign(ca: &Ca, request: &SignRequest, now: i64) -> Result<String, AgentError> {
    let key = public_key(request.csr.as_bytes()).ok_or_else(|| {
        AgentError::Invalid("the CSR is not a valid request for an ECDSA P-256 key".to_owned())
    })?;
    sign_key(ca, &key, request, now)
}

/// Like [`sign`], but certifies `key` and ignores the request's CSR.
pub(super) fn sign_key(
    ca: &Ca,
    key: &SubjectPublicKeyInfo,
    request: &SignRequest,
    now: i64,
) -> Result<String, AgentError> {
    let mut params = subject::params(request.subject.as_ref())?;
    let now = subject::begin(&mut params, now)?;
    if request.lifetime == 0 {
        return Err(AgentError::Invalid(
            "the lifetime of a certificate must be at least one second".to_owned(),
        ));
    }
    let (_, issuer) = parse_x509_certificate(&ca.der)
        .map_err(|_| AgentError::Refused("the CA certificate is not valid".to_owned()))?;
    let validity = issuer.validity();
    let (begins, ends) = (validity.not_before.to_datetime(), validity.not_after.to_datetime());
    if now < begins || ends <= now {
        return Err(AgentError::Refused(format!(
            "the CA is valid from {begins} to {ends}, but this host's clock shows {now}"
        )));
    }
    let specified = now.checked_add(Duration::seconds(request.lifetime.into()));
    params.not_after = specified.map_or(ends, |it| it.min(ends));
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    if request.server {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    if request.client {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    }
    // A certificate without an extended key usage would be valid for every purpose.
    if params.extended_key_usages.is_empty() {
        return Err(AgentError::Invalid(
            "a certificate must be for a server, a client or both".to_owned(),
        ));
    }
    formats::certificate::sign(&params, key, &ca.der, &ca.key).map_err(failed("sign a certificate"))
}

/// Extracts the public key from a CSR in PEM. Returns `None` if the CSR is malformed, its signature is invalid, or the key is not ECDSA
/// P-256.
fn public_key(csr: &[u8]) -> Option<SubjectPublicKeyInfo> {
    let blocks: Vec<_> = Pem::iter_from_buffer(csr).collect::<Result<_, _>>().ok()?;
    let [block] = blocks.as_slice() else { return None };
    let (_, csr) = X509CertificationRequest::from_der(&block.contents).ok()?;
    csr.verify_signature().ok()?;
    let key =
        SubjectPublicKeyInfo::from_der(csr.certification_request_info.subject_pki.raw).ok()?;
    (key.algorithm() == &PKCS_ECDSA_P256_SHA256).then_some(key)
}

#[cfg(test)]
mod tests {
    use agent_api::Subject;

    use super::*;
    use crate::host::pki::key;

    const DAY: i64 = 24 * 3600 * 1_000_000_000;
    /// 2030-01-01.
    const NOW: i64 = 1_893_456_000 * 1_000_000_000;

    #[test]
    fn signs_within_own_validity() {
        let ca = Ca::generate("ca", 10, NOW).unwrap();
        let subject = Subject { common_name: "a".to_owned(), ..Subject::default() };
        let params = subject::params(Some(&subject)).unwrap();
        let csr = params.serialize_request(&key::generate().unwrap()).unwrap().pem().unwrap();
        let lifetime = 7 * 24 * 3600;
        let subject = Some(subject);
        let request =
            SignRequest { csr, subject, server: true, lifetime, ..SignRequest::default() };
        let left = |now| {
            let signed = sign(&ca, &request, now).ok()?;
            let block = Pem::iter_from_buffer(signed.as_bytes()).next().unwrap().unwrap();
            let parsed = block.parse_x509().unwrap();
            let issuer = parse_x509_certificate(&ca.der).unwrap().1;
            parsed.verify_signature(Some(issuer.public_key())).unwrap();
            Some(parsed.validity().not_after.timestamp() - now / 1_000_000_000)
        };
        let seconds = |days: i64| Some(days * 24 * 3600);
        assert_eq!(left(NOW), seconds(7));
        assert_eq!(left(NOW + 3 * DAY), seconds(7));
        assert_eq!(left(NOW + 4 * DAY), seconds(6));
        assert_eq!(left(NOW + 10 * DAY), None);
        assert_eq!(left(NOW - DAY), None);
    }
}
