//! The desired contents of a certificate.

use std::collections::BTreeSet;
use std::net::IpAddr;

use time::Duration;

use super::Usage;

/// Certificate settings of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSpec {
    /// The desired CAs.
    pub cas: super::rotation::CaSpecs,
    /// Validity period of leaf certificates.
    pub validity: Duration,
    /// Validity period of CA certificates.
    pub ca_validity: Duration,
    /// Subject alternative names in addition to those that are derived from the cluster's configuration.
    pub extra_sans: Vec<String>,
    /// True if hosts renew their certificates between applies. `None` enables renewal on all hosts except local ones.
    pub auto_renew: Option<bool>,
}

impl CertificateSpec {
    /// Returns the lifetime in seconds of the certificates that a host renews itself, or `None` if automatic renewal is off.
    pub fn renewal_lifetime(&self, is_local: bool) -> Option<u32> {
        let seconds = self.validity.whole_seconds().try_into().unwrap_or(u32::MAX);
        self.auto_renew.unwrap_or(!is_local).then_some(seconds)
    }
}

/// The desired contents of a certificate. Names and addresses are normalised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    common_name: String,
    organization: Option<String>,
    dns_names: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
    usages: BTreeSet<Usage>,
    lifetime: Duration,
}

/// A reason why a profile is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProfileError {
    /// A field of the subject is empty, is too long or contains control characters.
    #[error("the {what} {text:?} must have 1 to {MAX_SUBJECT_FIELD_LENGTH} printable characters")]
    Subject {
        /// Name of the field.
        what: &'static str,
        /// The invalid value.
        text: String,
    },
    /// A subject alternative name is neither an IP address nor a DNS name.
    #[error("{0:?} is neither an IP address nor a DNS name")]
    Name(String),
    /// The lifetime is so short that renewal would be due immediately, or too long to represent.
    #[error("the lifetime of {0} is not between 10 minutes and 100 years")]
    Lifetime(Duration),
    /// No usage was given, so the certificate would be valid for every purpose.
    #[error("the certificate has neither server nor client usage")]
    NoUsage,
}

/// Maximum length of a common name or an organization: `ub-common-name` and `ub-organization-name` in RFC 5280.
const MAX_SUBJECT_FIELD_LENGTH: usize = 64;
/// Maximum lengths of a DNS name and of its labels (RFC 1035).
const MAX_DNS_NAME_LENGTH: usize = 253;
const MAX_LABEL_LENGTH: usize = 63;
/// Minimum lifetime: twice the 5 minutes by which certificates are backdated.
const MIN_LIFETIME: Duration = Duration::minutes(10);
const MAX_LIFETIME: Duration = Duration::days(36_525);

impl Profile {
    /// Creates a profile. `names` are the subject alternative names: IP addresses and DNS names, in any order.
    ///
    /// # Errors
    /// The subject, a name or the lifetime is invalid, or no usage is given.
    pub fn new(
        (common_name, organization): (&str, Option<&str>),
        names: impl IntoIterator<Item = impl AsRef<str>>,
        usages: impl IntoIterator<Item = Usage>,
        lifetime: Duration,
    ) -> Result<Self, ProfileError> {
        let mut profile = Self {
            common_name: text("common name", common_name)?,
            organization: organization.map(|it| text("organization", it)).transpose()?,
            dns_names: BTreeSet::new(),
            addresses: BTreeSet::new(),
            usages: usages.into_iter().filter(|it| *it != Usage::Other).collect(),
            lifetime,
        };
        for name in names {
            let name = name.as_ref();
            if let Ok(address) = name.parse::<IpAddr>() {
                profile.addresses.insert(address.to_canonical());
                continue;
            }
            let dns_name = dns_name(name).ok_or_else(|| ProfileError::Name(name.to_owned()))?;
            profile.dns_names.insert(dns_name);
        }
        if profile.usages.is_empty() {
            return Err(ProfileError::NoUsage);
        }
        if lifetime < MIN_LIFETIME || MAX_LIFETIME < lifetime {
            return Err(ProfileError::Lifetime(lifetime));
        }
        Ok(profile)
    }

    pub fn common_name(&self) -> &str {
        &self.common_name
    }

    pub fn organization(&self) -> Option<&str> {
        self.organization.as_deref()
    }

    /// Returns the DNS names, in lower case and without a trailing dot.
    pub fn dns_names(&self) -> &BTreeSet<String> {
        &self.dns_names
    }

    /// Returns the IP addresses. IPv4-mapped IPv6 addresses have been converted to IPv4.
    pub fn addresses(&self) -> &BTreeSet<IpAddr> {
        &self.addresses
    }

    /// Returns the extended key usages: server, client or both.
    pub fn usages(&self) -> &BTreeSet<Usage> {
        &self.usages
    }

    /// Returns the validity period, counted from the time of signing.
    pub fn lifetime(&self) -> Duration {
        self.lifetime
    }
}

fn text(what: &'static str, text: &str) -> Result<String, ProfileError> {
    let count = text.chars().count();
    if count == 0 || count > MAX_SUBJECT_FIELD_LENGTH || text.chars().any(char::is_control) {
        return Err(ProfileError::Subject { what, text: text.to_owned() });
    }
    Ok(text.to_owned())
}

/// Normalises a DNS name, or returns `None` if it is invalid. Labels consist of letters, digits and hyphens. The first label may be `*`.
fn dns_name(name: &str) -> Option<String> {
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let plain = name.strip_prefix("*.").unwrap_or(&name);
    let is_label = |label: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || it == '-';
        !label.is_empty()
            && label.len() <= MAX_LABEL_LENGTH
            && label.chars().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // No top-level domain is numeric, so such a name is a mistyped IP address.
    let is_number = plain.rsplit('.').next().is_some_and(|it| it.parse::<u64>().is_ok());
    let is_valid =
        name.len() <= MAX_DNS_NAME_LENGTH && plain.split('.').all(is_label) && !is_number;
    is_valid.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(name: &str, lifetime: Duration) -> Result<Profile, ProfileError> {
        Profile::new(("etcd", None), [name], [Usage::Server], lifetime)
    }

    #[test]
    fn normalizes_names() {
        let check = |name: &str, expected: &str| {
            let profile = new(name, Duration::days(1)).unwrap();
            let mut found: Vec<_> = profile.dns_names.iter().cloned().collect();
            found.extend(profile.addresses.iter().map(ToString::to_string));
            assert_eq!(found, [expected]);
        };
        check("Node-A.Example.test.", "node-a.example.test");
        check("*.example.test", "*.example.test");
        check("localhost", "localhost");
        check("::ffff:10.0.0.1", "10.0.0.1");
        check("FD00:0::0001", "fd00::1");
    }

    #[test]
    fn refuses_invalid_name() {
        let long = "a".repeat(64);
        for name in [
            "",
            ".",
            "a..b",
            "-a",
            "a-",
            "a b",
            "a_b",
            "ä",
            "*",
            "a.*",
            "10.0.0.256",
            "[::1]",
            &long,
        ] {
            let refused = new(name, Duration::days(1)).unwrap_err();
            assert_eq!(refused, ProfileError::Name(name.to_owned()));
        }
    }

    #[test]
    fn limits_lifetime_and_subject() {
        for lifetime in [Duration::ZERO, Duration::minutes(9), Duration::days(40_000)] {
            assert_eq!(new("a", lifetime), Err(ProfileError::Lifetime(lifetime)));
        }
        for name in ["", "a\nb", &"a".repeat(65)] {
            let of = |subject| Profile::new(subject, ["a"], [Usage::Client], Duration::days(1));
            of((name, None)).unwrap_err();
            of(("a", Some(name))).unwrap_err();
        }
        let unused = Profile::new(("a", None), ["a"], [Usage::Other], Duration::days(1));
        assert_eq!(unused, Err(ProfileError::NoUsage));
    }
}
