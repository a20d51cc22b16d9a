//! Trial certificates, which show that clients will accept a new CA before any host trusts it.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use planner::pki::chain::{self, Flaw, Unusable};
use planner::pki::rotation::{RotationError, Signer};
use planner::pki::{Profile, Usage};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use time::OffsetDateTime;

/// Applies the rules of Go and OpenSSL to the chain of a CA, then signs a certificate of each profile and verifies it with rustls.
///
/// # Errors
/// A client would reject one of the certificates.
pub(super) fn verify(
    signer: &Signer,
    profiles: &[Profile],
    now: OffsetDateTime,
) -> Result<(), RotationError> {
    chain::check(signer, profiles).map_err(RotationError::Unusable)?;
    let path = chain::path(signer);
    let unusable = |ca, flaw| RotationError::Unusable(Unusable::new(ca, flaw));
    if let Some(ca) = path.iter().find(|it| !(it.not_before..it.not_after).contains(&now)) {
        return Err(unusable(ca, Flaw::NotValid));
    }
    let failure = profiles.iter().find_map(|it| {
        Some(format!("{}: {}", it.common_name(), sign_and_verify(signer, it, now).err()?))
    });
    path.first().zip(failure).map_or(Ok(()), |(ca, why)| Err(unusable(ca, Flaw::Trial(why))))
}

fn sign_and_verify(
    signer: &Signer,
    profile: &Profile,
    now: OffsetDateTime,
) -> Result<(), Box<dyn Error>> {
    let addresses = profile.addresses().iter().map(ToString::to_string);
    let names: Vec<_> = addresses.chain(profile.dns_names().iter().cloned()).collect();
    let leaf = sign(signer, profile, &names, now)?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(signer.certificate.as_bytes())?)?;
    let (roots, backend) =
        (Arc::new(roots), Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.unix_timestamp().try_into()?));
    if let Some(name) = names.first().filter(|_| profile.usages().contains(&Usage::Server)) {
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&backend));
        let name = ServerName::try_from(name.as_str())?;
        verifier.build()?.verify_server_cert(&leaf, &[], &name, &[], now)?;
    }
    if profile.usages().contains(&Usage::Client) {
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, backend);
        verifier.build()?.verify_client_cert(&leaf, &[], now)?;
    }
    Ok(())
}

/// Issues a certificate in the same way as the agent, for a throwaway key.
fn sign(
    signer: &Signer,
    profile: &Profile,
    names: &[String],
    now: OffsetDateTime,
) -> Result<CertificateDer<'static>, Box<dyn Error>> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, profile.common_name());
    (params.not_before, params.not_after) =
        (now - time::Duration::MINUTE, now + time::Duration::MINUTE);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let purpose = |it: &Usage| match it {
        Usage::Server => ExtendedKeyUsagePurpose::ServerAuth,
        Usage::Client | Usage::Other => ExtendedKeyUsagePurpose::ClientAuth,
    };
    params.extended_key_usages = profile.usages().iter().map(purpose).collect();
    let ca = CertificateDer::from_pem_slice(signer.certificate.as_bytes())?;
    let ca_key = KeyPair::from_pem(&signer.key)?;
    let leaf = formats::certificate::sign(&params, &KeyPair::generate()?, &ca, &ca_key)?;
    Ok(CertificateDer::from_pem_slice(leaf.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertifiedIssuer};

    use super::*;

    #[test]
    fn signs_with_ca_whose_subject_repeats_fields() {
        let signer = Signer {
            key: include_str!("../../../tests/fixtures/pki/company/ca.key").to_owned(),
            certificate: include_str!("../../../tests/fixtures/pki/company/ca.crt").to_owned(),
            chain: include_str!("../../../tests/fixtures/pki/company/root-p521.crt").to_owned(),
        };
        let usages = [Usage::Server, Usage::Client];
        let profile = Profile::new(("x", None), ["10.0.0.1"], usages, time::Duration::DAY).unwrap();
        let verified = verify(&signer, &[profile], rcgen::date_time_ymd(2030, 1, 1));
        assert_eq!(verified.map_err(|it| it.to_string()), Ok(()));
    }

    #[test]
    fn verifies_signature_and_validity_of_chain() {
        let params = |name: &str, until: i32| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = rcgen::date_time_ymd(until, 1, 1);
            params
        };
        let [root_key, key, other_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let root = CertifiedIssuer::self_signed(params("root", 2030), root_key).unwrap();
        let certificate = params("own", 2040).signed_by(&key, &root).unwrap().pem();
        let usages = [Usage::Server, Usage::Client];
        let profiles =
            [Profile::new(("x", None), ["10.0.0.1"], usages, time::Duration::DAY).unwrap()];
        let verified = |key: &KeyPair, year| {
            let signer = Signer {
                key: key.serialize_pem(),
                certificate: certificate.clone(),
                chain: root.pem(),
            };
            verify(&signer, &profiles, rcgen::date_time_ymd(year, 1, 1))
                .map_err(|it| it.to_string())
        };
        assert_eq!(verified(&key, 2029), Ok(()));
        assert!(verified(&key, 2031).unwrap_err().contains("\"root\" has expired"));
        assert!(verified(&other_key, 2029).unwrap_err().contains("trial certificate"));
    }
}
