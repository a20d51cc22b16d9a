//! Parsing of X.509 certificates.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use aws_lc_rs::signature::{self, EcdsaVerificationAlgorithm, UnparsedPublicKey};
use pem::Pem;
use time::OffsetDateTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::AttributeTypeAndValue;

use sha256::Sha256;

use super::blocks::{blocks, encode};

/// SHA-256 digest of a DER-encoded certificate or SubjectPublicKeyInfo.
pub type Digest = [u8; 32];

/// The signatures that Go and OpenSSL verify, and that `x509_parser` does not.
const FURTHER_ECDSA: [&EcdsaVerificationAlgorithm; 5] = [
    &signature::ECDSA_P256_SHA512_ASN1,
    &signature::ECDSA_P384_SHA512_ASN1,
    &signature::ECDSA_P521_SHA256_ASN1,
    &signature::ECDSA_P521_SHA384_ASN1,
    &signature::ECDSA_P521_SHA512_ASN1,
];

/// The fields of an X.509 certificate that the planner needs. Two values are equal only if they are the same certificate.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Common names of the subject. There is usually exactly one.
    pub common_names: Vec<String>,
    /// Organizations of the subject.
    pub organizations: Vec<String>,
    /// DNS names among the subject alternative names, in lower case.
    pub dns_names: BTreeSet<String>,
    /// IP addresses among the subject alternative names.
    pub addresses: BTreeSet<IpAddr>,
    /// True if there are also subject alternative names of other types.
    pub has_other_names: bool,
    /// Extended key usages. Empty if the certificate lacks that extension.
    pub usages: BTreeSet<Usage>,
    /// True if the basic constraints mark the certificate as a CA.
    pub is_ca: bool,
    /// Serial number, as the big-endian bytes in the certificate.
    pub serial: Vec<u8>,
    /// Start of the validity period.
    pub not_before: OffsetDateTime,
    /// End of the validity period.
    pub not_after: OffsetDateTime,
    /// Identifier of the certificate's own key.
    pub subject_key_id: Option<Vec<u8>>,
    /// Identifier of the key that signed the certificate.
    pub authority_key_id: Option<Vec<u8>>,
    /// Digest of the SubjectPublicKeyInfo, which also identifies the matching private key.
    pub public_key: Digest,
    /// Digest of the whole certificate.
    pub fingerprint: Digest,
    pub(super) der: Vec<u8>,
}

/// An extended key usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Usage {
    /// TLS server authentication.
    Server,
    /// TLS client authentication.
    Client,
    /// Any other usage.
    Other,
}

/// The result of verifying a certificate with the key of a CA.
#[derive(PartialEq, Eq)]
enum Signature {
    Valid,
    Invalid,
    UnknownAlgorithm,
}

/// An error from parsing PEM certificates. Messages never quote the input, because it could be a private key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The input contains no certificate.
    #[error("no PEM certificate was found")]
    None,
    /// The input contains this many certificates, but exactly one was expected.
    #[error("{0} certificates were found instead of one")]
    Several(usize),
    /// The PEM block with this number, counted from 1, is malformed or is not a certificate.
    #[error("PEM block {0} is not a certificate")]
    Block(usize),
}

impl Certificate {
    /// Parses PEM data that contains exactly one certificate.
    ///
    /// # Errors
    /// The data contains no certificate, several certificates, or a block that is not a certificate.
    pub fn parse(pem: &[u8]) -> Result<Self, CertificateError> {
        let mut all = Self::parse_all(pem)?;
        match (all.pop(), all.len()) {
            (Some(one), 0) => Ok(one),
            (_, others) => Err(CertificateError::Several(others + 1)),
        }
    }

    /// Parses a PEM bundle, and returns its certificates in order.
    ///
    /// # Errors
    /// The bundle contains no certificate, or a block that is not a certificate.
    pub fn parse_all(pem: &[u8]) -> Result<Vec<Self>, CertificateError> {
        let blocks = blocks(&String::from_utf8_lossy(pem)).into_iter().zip(1..);
        let all: Result<Vec<_>, _> = blocks
            .map(|(block, number)| {
                let block = block.filter(|it| it.tag() == "CERTIFICATE");
                let read = block.and_then(|it| Self::from_der(it.into_contents()));
                read.ok_or(CertificateError::Block(number))
            })
            .collect();
        all.and_then(|it| if it.is_empty() { Err(CertificateError::None) } else { Ok(it) })
    }

    fn from_der(der: Vec<u8>) -> Option<Self> {
        let (rest, x509) = parse_x509_certificate(&der).ok()?;
        if !rest.is_empty() {
            return None;
        }
        let subject = x509.subject();
        let mut read = Self {
            common_names: texts(subject.iter_common_name()),
            organizations: texts(subject.iter_organization()),
            dns_names: BTreeSet::new(),
            addresses: BTreeSet::new(),
            has_other_names: false,
            usages: BTreeSet::new(),
            is_ca: x509.is_ca(),
            serial: x509.raw_serial().to_vec(),
            not_before: x509.validity().not_before.to_datetime(),
            not_after: x509.validity().not_after.to_datetime(),
            subject_key_id: None,
            authority_key_id: None,
            public_key: Sha256::digest(x509.public_key().raw),
            fingerprint: Sha256::digest(&der),
            der: Vec::new(),
        };
        read.extensions(&x509);
        Some(Self { der, ..read })
    }

    fn extensions(&mut self, x509: &X509Certificate<'_>) {
        for extension in x509.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(names) => {
                    names.general_names.iter().for_each(|it| self.name(it));
                }
                ParsedExtension::ExtendedKeyUsage(usage) => {
                    let is_other = usage.any
                        || usage.code_signing
                        || usage.email_protection
                        || usage.time_stamping
                        || usage.ocsp_signing
                        || !usage.other.is_empty();
                    let found = [
                        (usage.server_auth, Usage::Server),
                        (usage.client_auth, Usage::Client),
                        (is_other, Usage::Other),
                    ];
                    self.usages.extend(found.iter().filter(|it| it.0).map(|it| it.1));
                }
                ParsedExtension::SubjectKeyIdentifier(id) => {
                    self.subject_key_id = Some(id.0.to_vec());
                }
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    self.authority_key_id = id.key_identifier.as_ref().map(|it| it.0.to_vec());
                }
                _ => {}
            }
        }
    }

    fn name(&mut self, name: &GeneralName<'_>) {
        match name {
            GeneralName::DNSName(name) => {
                self.dns_names.insert(name.to_ascii_lowercase());
            }
            GeneralName::IPAddress(bytes) => match address(bytes) {
                Some(address) => {
                    self.addresses.insert(address);
                }
                None => self.has_other_names = true,
            },
            _ => self.has_other_names = true,
        }
    }

    /// Returns true if `ca` has signed this certificate. Checks the issuer name, the key identifier and the signature.
    pub fn is_signed_by(&self, ca: &Self) -> bool {
        self.signature_of(ca) == Signature::Valid
    }

    /// Returns true if this certificate names `ca` as its issuer, but has a kind of signature that the provider cannot verify.
    pub fn has_unknown_signature_of(&self, ca: &Self) -> bool {
        self.signature_of(ca) == Signature::UnknownAlgorithm
    }

    fn signature_of(&self, ca: &Self) -> Signature {
        let parsed = (parse_x509_certificate(&self.der), parse_x509_certificate(&ca.der));
        let (Ok((_, own)), Ok((_, above))) = parsed else { return Signature::Invalid };
        let has_other_id = matches!(
            (&self.authority_key_id, &ca.subject_key_id),
            (Some(named), Some(id)) if named != id
        );
        if !ca.is_ca || has_other_id || own.issuer().as_raw() != above.subject().as_raw() {
            return Signature::Invalid;
        }
        let verifies = |algorithm: &'static EcdsaVerificationAlgorithm| {
            let key =
                UnparsedPublicKey::new(algorithm, &above.public_key().subject_public_key.data);
            key.verify(own.tbs_certificate.as_ref(), &own.signature_value.data).is_ok()
        };
        match own.verify_signature(Some(above.public_key())) {
            Ok(()) => Signature::Valid,
            Err(_) if FURTHER_ECDSA.into_iter().any(verifies) => Signature::Valid,
            Err(X509Error::SignatureUnsupportedAlgorithm) => Signature::UnknownAlgorithm,
            Err(_) => Signature::Invalid,
        }
    }

    /// Returns the reason why this certificate cannot serve as a cluster's CA, or `None` if it can.
    pub fn cannot_sign(&self) -> Option<&'static str> {
        let (_, x509) = parse_x509_certificate(&self.der).ok()?;
        if !self.is_ca
            || x509.key_usage().ok().flatten().is_some_and(|it| !it.value.key_cert_sign())
        {
            Some("it lacks `CA:TRUE` or the key usage `keyCertSign`")
        } else if !self.usages.is_empty()
            && !self.usages.is_superset(&[Usage::Server, Usage::Client].into())
        {
            Some("its extended key usage lacks `serverAuth` or `clientAuth`")
        } else {
            None
        }
    }

    /// Encodes the certificate as a single PEM block.
    pub fn pem(&self) -> String {
        encode(&Pem::new("CERTIFICATE", self.der.clone()))
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("common_names", &self.common_names)
            .field("not_before", &self.not_before)
            .field("not_after", &self.not_after)
            .finish_non_exhaustive()
    }
}

/// Converts subject attributes to strings. A value that is not text becomes an empty string, which matches no profile.
fn texts<'a>(values: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>) -> Vec<String> {
    values.map(|it| it.as_str().unwrap_or_default().to_owned()).collect()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(four.into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::tests::samples::{Ca, digest, leaf, now, profile};

    #[test]
    fn reads_signed_certificate() {
        let ca = Ca::new("ca");
        let wanted = profile("etcd", &["Node-a.example.test", "10.0.0.1", "fd00::1"]);
        let key = rcgen::KeyPair::generate().unwrap();
        let read = leaf(&wanted, &ca, &key, now());
        assert_eq!(read.common_names, ["etcd"]);
        assert_eq!(read.organizations, ["ha"]);
        assert!(read.dns_names.iter().eq(["node-a.example.test"]));
        let addresses: Vec<_> = read.addresses.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, ["10.0.0.1", "fd00::1"]);
        assert!(read.usages.iter().eq(&[Usage::Server, Usage::Client]));
        assert_eq!(read.public_key, digest(&key));
        assert!(!read.is_ca && !read.has_other_names);
        assert_eq!((read.not_after - read.not_before).whole_hours(), 8760);
        assert_eq!(read.authority_key_id, ca.certificate.subject_key_id);
        assert!(ca.certificate.is_ca && ca.certificate.usages.is_empty());
        assert_eq!(Certificate::parse(read.pem().as_bytes()).unwrap(), read);
        assert_eq!(
            ca.certificate.pem().lines().collect::<Vec<_>>(),
            ca.pem.lines().collect::<Vec<_>>()
        );
    }

    #[test]
    fn checks_key_not_name_of_ca() {
        let (ca, namesake) = (Ca::new("ca"), Ca::new("ca"));
        let key = rcgen::KeyPair::generate().unwrap();
        let signed = leaf(&profile("a", &["a"]), &ca, &key, now());
        assert!(signed.is_signed_by(&ca.certificate));
        assert!(ca.certificate.is_signed_by(&ca.certificate));
        assert!(!signed.is_signed_by(&namesake.certificate));
        assert!(!ca.certificate.is_signed_by(&signed));
        // The key identifiers match, but the signature is invalid.
        let mut forged = signed.clone();
        *forged.der.last_mut().unwrap() ^= 1;
        assert!(!forged.is_signed_by(&ca.certificate));
        // A certificate that is not a CA never counts as a signer.
        let plain = Certificate { is_ca: false, ..ca.certificate.clone() };
        assert!(!signed.is_signed_by(&plain));
    }

    #[test]
    fn reads_bundle_in_order() {
        let (a, b) = (Ca::new("a").certificate, Ca::new("b").certificate);
        let bundle = format!("# a comment\n{}\n{}", a.pem(), b.pem());
        assert_eq!(Certificate::parse_all(bundle.as_bytes()).unwrap(), [a.clone(), b]);
        let check = |text: &str, expected| {
            assert_eq!(Certificate::parse(text.as_bytes()), Err(expected), "{text}");
        };
        check(&bundle, CertificateError::Several(2));
        check("", CertificateError::None);
        check("what is this", CertificateError::None);
        check("-----BEGIN CERTIFICATE-----\n", CertificateError::Block(1));
        check(&a.pem().replace("CERTIFICATE", "PRIVATE KEY"), CertificateError::Block(1));
        check(&(a.pem() + &a.pem().replace("\nM", "\nX")), CertificateError::Block(2));
    }
}
