//! Credentials of clients, and the operator's expectation of each: accepted or refused.

use std::collections::BTreeMap;

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair,
};

use super::{Config, Key, Resource};

/// A client certificate or a token.
#[derive(Clone, Debug)]
pub struct Credential {
    /// The key or CA that signed it.
    pub signer: Key,
    /// The token, or the certificate and its private key in PEM.
    pub text: String,
    /// The certificate of the CA in PEM. Empty for a token.
    pub ca: String,
}

impl Credential {
    /// Signs a client certificate with the newest CA among a host's certificates. None: the host lacks that CA.
    pub(super) fn sign(signer: Key, files: &BTreeMap<String, Vec<u8>>) -> Option<Self> {
        let name = if signer == Key::FrontProxyCa { "front-proxy-ca" } else { "ca" };
        let read = |file: &str| {
            let newest = files.get(&format!("{}/{file}", formats::renewal::newest(name)));
            String::from_utf8(newest.or(files.get(&format!("{name}/{file}")))?.clone()).ok()
        };
        let ca = read("ca.crt")?;
        let issuer = Issuer::from_ca_cert_pem(&ca, KeyPair::from_pem(&read("ca.key")?).ok()?);
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        // API servers accept no other name from the front-proxy CA.
        params.distinguished_name.push(DnType::CommonName, "front-proxy-client");
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().ok()?;
        let certificate = params.signed_by(&key, &issuer.ok()?).ok()?;
        Some(Self { signer, text: certificate.pem() + &key.serialize_pem(), ca })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    Accepted,
    /// An apply that would have retired the credential did not finish.
    Either,
    Refused,
    /// An earlier check saw it refused, so it must not work again even for a moment.
    NeverAgain,
}

/// A credential that a client holds.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) credential: Credential,
    /// The rotation number of its signer.
    pub(super) generation: u32,
    pub(super) expectation: Expectation,
}

impl Held {
    /// Updates the expectation after a configuration was applied, completely or in part.
    pub(super) fn follow(&mut self, config: &Config, target: Option<Resource>, is_complete: bool) {
        let key = self.credential.signer;
        let is_retired = key.resource().is_included_in(target)
            && !config.trusts_previous(key)
            && self.generation != config.generation(key);
        if is_retired && matches!(self.expectation, Expectation::Accepted | Expectation::Either) {
            self.expectation = if is_complete { Expectation::Refused } else { Expectation::Either };
        }
    }
}
