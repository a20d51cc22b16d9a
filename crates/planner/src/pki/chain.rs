//! The rules by which Go, OpenSSL and rustls reject the certificates of a CA. They need no key or clock, so a plan can check them.
//!
//! Go and rustls stop at the issuing CA, because clients trust it directly. OpenSSL, and so HAProxy and curl, continue to the root.

use std::collections::BTreeSet;
use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::parse_x509_certificate;

use super::rotation::Signer;
use super::{Certificate, Profile, Usage};

/// The extensions that both Go and OpenSSL accept as critical: key usage, alternative names, basic constraints, name constraints,
/// CRL distribution points, policies, policy mappings, policy constraints, extended key usage and inhibit anyPolicy.
const KNOWN_EXTENSIONS: [&str; 10] = [
    "2.5.29.15",
    "2.5.29.17",
    "2.5.29.19",
    "2.5.29.30",
    "2.5.29.31",
    "2.5.29.32",
    "2.5.29.33",
    "2.5.29.36",
    "2.5.29.37",
    "2.5.29.54",
];

/// Signatures with SHA-1, by RSA and by ECDSA.
const WEAK_SIGNATURES: [&str; 3] = ["1.2.840.113549.1.1.5", "1.3.14.3.2.29", "1.2.840.10045.4.1"];

/// The reason why clients would reject the certificates that a CA signs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("clients would reject the certificates of this CA, because {subject:?} {flaw}")]
pub struct Unusable {
    /// The common name of the CA in the chain that has the flaw.
    pub subject: String,
    /// The flaw.
    pub flaw: Flaw,
}

/// A property of one CA in a chain that makes verification fail.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// A name constraint forbids a name that a certificate needs.
    #[error("has name constraints that do not permit {0}")]
    Name(String),
    /// A name constraint of an unsupported kind.
    #[error("has name constraints other than DNS names, IP addresses, email addresses and URIs")]
    ConstraintKind,
    /// An unknown critical extension, by its OID.
    #[error("has the unknown critical extension {0}")]
    Extension(String),
    /// The CA has more CAs below it than its path length constraint allows.
    #[error("has a path length constraint of {0}, which is less than the number of CAs below it")]
    PathLength(u32),
    /// The CA's key usage or extended key usage is too narrow.
    #[error("lacks one of the key usages `keyCertSign`, `serverAuth` and `clientAuth`")]
    Usage,
    /// The CA's signature algorithm is too weak for OpenSSL.
    #[error("is signed with SHA-1")]
    WeakSignature,
    /// The current time is outside the CA's validity period.
    #[error("has expired or is not valid yet")]
    NotValid,
    /// A trial certificate that the CA has signed was rejected. The field is the reason.
    #[error("signed a trial certificate that failed verification ({0})")]
    Trial(String),
}

impl Unusable {
    /// Creates the error for a flaw of `ca`.
    pub fn new(ca: &Certificate, flaw: Flaw) -> Self {
        Self { subject: ca.common_names.join(", "), flaw }
    }
}

/// Returns the certificate of a CA, followed by its issuers up to the root.
pub fn path(signer: &Signer) -> Vec<Certificate> {
    let parse = |pem: &str| Certificate::parse_all(pem.as_bytes()).unwrap_or_default();
    let (mut path, mut rest) = (parse(&signer.certificate), parse(&signer.chain));
    while let Some(index) =
        path.last().and_then(|it| rest.iter().position(|ca| it.is_signed_by(ca)))
    {
        path.push(rest.remove(index));
    }
    path
}

/// Checks that clients would accept a certificate of each profile from this CA.
///
/// # Errors
/// Returns the first flaw in the CA's chain.
pub fn check(signer: &Signer, profiles: &[Profile]) -> Result<(), Unusable> {
    for (depth, ca) in (0..).zip(&path(signer)) {
        let name =
            || profiles.iter().find_map(|it| forbidden_name(ca, it.dns_names(), it.addresses()));
        if let Some(flaw) = flaw(ca, depth).or_else(|| name().map(Flaw::Name)) {
            return Err(Unusable::new(ca, flaw));
        }
    }
    Ok(())
}

/// Returns true if the name constraints of all these CAs permit a DNS name.
pub fn permits(cas: &[Certificate], name: &str) -> bool {
    let names = BTreeSet::from([name.to_owned()]);
    cas.iter().all(|it| forbidden_name(it, &names, &BTreeSet::new()).is_none())
}

/// Finds a flaw that does not depend on the certificate to sign. `depth` is the number of CAs below this one.
fn flaw(ca: &Certificate, depth: u32) -> Option<Flaw> {
    let (_, x509) = parse_x509_certificate(&ca.der).ok()?;
    let critical = x509.extensions().iter().filter(|it| it.critical);
    let mut critical = critical.map(|it| it.oid.to_id_string());
    if let Some(oid) = critical.find(|it| !KNOWN_EXTENSIONS.contains(&it.as_str())) {
        return Some(Flaw::Extension(oid));
    }
    let limit = x509.basic_constraints().ok().flatten().and_then(|it| it.value.path_len_constraint);
    if let Some(limit) = limit.filter(|it| *it < depth) {
        return Some(Flaw::PathLength(limit));
    }
    let may_sign = x509.key_usage().ok().flatten().is_none_or(|it| it.value.key_cert_sign());
    let needed = BTreeSet::from([Usage::Server, Usage::Client]);
    let has_usages = ca.usages.is_empty() || ca.usages.is_superset(&needed);
    if !may_sign || !has_usages {
        return Some(Flaw::Usage);
    }
    let is_root = x509.issuer().as_raw() == x509.subject().as_raw();
    let algorithm = x509.signature_algorithm.algorithm.to_id_string();
    if !is_root && WEAK_SIGNATURES.contains(&algorithm.as_str()) {
        return Some(Flaw::WeakSignature);
    }
    has_unsupported_constraint(&x509, depth).then_some(Flaw::ConstraintKind)
}

fn has_unsupported_constraint(x509: &X509Certificate<'_>, depth: u32) -> bool {
    let Ok(Some(constraints)) = x509.name_constraints() else { return false };
    let mut permitted = constraints.value.permitted_subtrees.iter().flatten();
    let excluded = constraints.value.excluded_subtrees.iter().flatten();
    if 0 < depth {
        // OpenSSL compares a directory name constraint with the leaf's subject, which has only a common name and a group.
        return permitted.any(|it| matches!(it.base, GeneralName::DirectoryName(_)));
    }
    permitted.chain(excluded).any(|it| match it.base {
        GeneralName::DNSName(_)
        | GeneralName::IPAddress(_)
        | GeneralName::RFC822Name(_)
        | GeneralName::URI(_) => false,
        // rustls rejects a directory name constraint even if the extension is not critical.
        GeneralName::DirectoryName(_) => true,
        _ => constraints.critical,
    })
}

/// Returns the first of these names and addresses that the name constraints of a CA forbid.
pub(super) fn forbidden_name(
    ca: &Certificate,
    dns_names: &BTreeSet<String>,
    addresses: &BTreeSet<IpAddr>,
) -> Option<String> {
    let (_, x509) = parse_x509_certificate(&ca.der).ok()?;
    let constraints = x509.name_constraints().ok()??.value;
    let permitted = Subtrees::new(constraints.permitted_subtrees.as_deref());
    let excluded = Subtrees::new(constraints.excluded_subtrees.as_deref());
    let name = dns_names.iter().find(|name| {
        let is_permitted = permitted.domains.is_empty()
            || permitted.domains.iter().any(|it| is_in_domain(name, it));
        let is_covered = |it: &String| is_in_domain(name, it) || matches_wildcard(it, name);
        !is_permitted || excluded.domains.iter().any(is_covered)
    });
    let address = addresses.iter().find(|address| {
        let is_permitted = permitted.ranges.is_empty()
            || permitted.ranges.iter().any(|it| is_in_range(**address, it));
        !is_permitted || excluded.ranges.iter().any(|it| is_in_range(**address, it))
    });
    name.cloned().or(address.map(ToString::to_string))
}

/// The permitted or the excluded names of a CA.
#[derive(Default)]
struct Subtrees {
    domains: Vec<String>,
    /// IP ranges, each encoded as an address followed by its mask.
    ranges: Vec<Vec<u8>>,
}

impl Subtrees {
    fn new(subtrees: Option<&[GeneralSubtree<'_>]>) -> Self {
        let mut found = Self::default();
        for subtree in subtrees.unwrap_or_default() {
            match subtree.base {
                GeneralName::DNSName(it) => found.domains.push(it.to_ascii_lowercase()),
                GeneralName::IPAddress(it) => found.ranges.push(it.to_vec()),
                _ => {}
            }
        }
        found
    }
}

/// Returns true if `name` is in `domain`, as RFC 5280 defines it. A domain that begins with a dot covers only its subdomains.
fn is_in_domain(name: &str, domain: &str) -> bool {
    let is_whole_label = |rest: &str| rest.is_empty() || rest.ends_with('.');
    name.strip_suffix(domain)
        .is_some_and(|rest| domain.is_empty() || domain.starts_with('.') || is_whole_label(rest))
}

fn matches_wildcard(name: &str, wildcard: &str) -> bool {
    let parent = name.split_once('.').filter(|it| !it.0.is_empty()).map(|it| it.1);
    parent.is_some() && parent == wildcard.strip_prefix("*.")
}

fn is_in_range(address: IpAddr, range: &[u8]) -> bool {
    let address = match address {
        IpAddr::V4(it) => it.octets().to_vec(),
        IpAddr::V6(it) => it.octets().to_vec(),
    };
    let (network, mask) = range.split_at(range.len() / 2);
    network.len() == address.len()
        && address.iter().zip(network).zip(mask).all(|((it, base), mask)| (it ^ base) & mask == 0)
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DistinguishedName,
        DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, NameConstraints,
    };

    use super::*;

    /// Checks an intermediate CA below a root, after an edit of the root or of the intermediate CA.
    fn flaw_of(edits_root: bool, edit: &dyn Fn(&mut CertificateParams)) -> Option<Flaw> {
        let params = |name: &str, is_edited| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            if is_edited {
                edit(&mut params);
            }
            params
        };
        let key = || KeyPair::generate().unwrap();
        let root = CertifiedIssuer::self_signed(params("root", edits_root), key()).unwrap();
        let certificate = params("own", !edits_root).signed_by(&key(), &root).unwrap().pem();
        let signer = Signer { certificate, chain: root.pem(), ..Signer::default() };
        let names = ["api.example.test", "*.apps.example.test", "10.0.0.1"];
        let profile = Profile::new(("x", None), names, [Usage::Server], time::Duration::DAY);
        check(&signer, &[profile.unwrap()]).err().map(|it| it.flaw)
    }

    #[test]
    fn applies_name_constraints_of_whole_chain() {
        let subtree = |it: &str| match it.parse() {
            Ok(range) => GeneralSubtree::IpAddress(range),
            Err(()) => GeneralSubtree::DnsName(it.to_owned()),
        };
        for (permitted, excluded, forbidden) in [
            ("Example.test 10.0.0.0/8", "other.test 10.1.0.0/16", None),
            (".example.test", "", None),
            ("ample.test", "", Some("*.apps.example.test")),
            (".api.example.test apps.example.test", "", Some("api.example.test")),
            ("", "shop.apps.example.test", Some("*.apps.example.test")),
            ("192.0.2.0/24", "", Some("10.0.0.1")),
            ("fd00::/8", "", Some("10.0.0.1")),
            ("", "0.0.0.0/0", Some("10.0.0.1")),
        ] {
            let constrain = |it: &mut CertificateParams| {
                it.name_constraints = Some(NameConstraints {
                    permitted_subtrees: permitted.split_whitespace().map(subtree).collect(),
                    excluded_subtrees: excluded.split_whitespace().map(subtree).collect(),
                });
            };
            let expected = forbidden.map(|it| Flaw::Name(it.to_owned()));
            assert_eq!(flaw_of(false, &constrain), expected, "{permitted} - {excluded}");
            assert_eq!(flaw_of(true, &constrain), expected, "{permitted} - {excluded}");
        }
    }

    #[test]
    fn finds_flaws_of_chain() {
        let last =
            |it: &mut CertificateParams| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        assert_eq!(flaw_of(false, &last), None);
        assert_eq!(flaw_of(true, &last), Some(Flaw::PathLength(0)));

        let mail = |it: &mut CertificateParams| {
            it.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection];
        };
        assert_eq!(flaw_of(true, &mail), Some(Flaw::Usage));

        let unknown = |it: &mut CertificateParams| {
            it.custom_extensions = vec![CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0])];
            it.custom_extensions[0].set_criticality(true);
        };
        assert_eq!(flaw_of(false, &unknown), Some(Flaw::Extension("1.2.3".to_owned())));

        let directory = |it: &mut CertificateParams| {
            let mut name = DistinguishedName::new();
            name.push(DnType::OrganizationName, "Example");
            it.name_constraints = Some(NameConstraints {
                permitted_subtrees: vec![GeneralSubtree::DirectoryName(name)],
                excluded_subtrees: Vec::new(),
            });
        };
        assert_eq!(flaw_of(false, &directory), Some(Flaw::ConstraintKind));
    }
}
