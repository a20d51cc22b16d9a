//! Types of the certificate planner: desired state, observed state, steps and refusals.

use std::collections::BTreeMap;
use std::fmt;

use time::{Date, Duration, OffsetDateTime};

use super::{Certificate, CertificateError, Digest, Profile};
use crate::Kind;

/// The desired CA of a cluster, and the desired certificates of each host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    ca: CaSpec,
    hosts: BTreeMap<String, Spec>,
}

/// Parameters for creating a CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaSpec {
    /// Common name of the subject.
    pub common_name: String,
    /// Validity period of the CA certificate.
    pub lifetime: Duration,
}

/// The desired CA files and certificates of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spec {
    /// True if the host keeps the CA's key and certificate. Otherwise it gets only the certificate, as a trust anchor.
    pub holds_ca: bool,
    /// Leaf certificates by the names that messages use, such as "server".
    pub leaves: BTreeMap<String, Profile>,
}

/// An error in the desired state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DesiredError {
    /// No host would have the CA key, so none could sign certificates.
    #[error("no host is configured to hold the CA key")]
    NoHolder,
}

impl Desired {
    /// Creates the desired state from the CA's parameters and the spec of each host.
    ///
    /// # Errors
    /// No host is configured to hold the CA key.
    pub fn new(ca: CaSpec, hosts: BTreeMap<String, Spec>) -> Result<Self, DesiredError> {
        if hosts.values().any(|it| it.holds_ca) {
            return Ok(Self { ca, hosts });
        }
        Err(DesiredError::NoHolder)
    }

    /// Returns the parameters for creating the CA.
    pub fn ca(&self) -> &CaSpec {
        &self.ca
    }

    /// Returns the spec of each host, by host name.
    pub fn hosts(&self) -> &BTreeMap<String, Spec> {
        &self.hosts
    }
}

/// Observed certificates of the configured hosts, and of other current or former hosts of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// Time of the observation.
    pub now: OffsetDateTime,
    /// Observations by host name. A host that is `None` or missing from the map is unobserved, so it may have any files.
    pub hosts: BTreeMap<String, Option<Seen>>,
}

/// The keys and certificates on a host that answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The CA. A host that only trusts the CA has no key.
    pub ca: Pair,
    /// The leaf keys and certificates by name. A leaf that is missing from the map is known to be absent.
    pub leaves: BTreeMap<String, Pair>,
}

/// A private key, and the certificate that is expected to match it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pair {
    /// The private key, identified by the digest of its public key.
    pub key: Found<Digest>,
    /// The certificate that is stored next to the key.
    pub certificate: Found<Certificate>,
}

/// The result of looking for a key or a certificate at a path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Found<T> {
    /// Nothing exists at the path.
    #[default]
    Absent,
    /// The file is unreadable or has other content. The field is the reason.
    Broken(String),
    /// The file exists and is valid.
    Is(T),
}

impl Found<Certificate> {
    /// Parses the content of a certificate file. Pass `None` if the file does not exist.
    pub fn parse(pem: Option<&[u8]>) -> Self {
        let parsed = pem.map(Certificate::parse);
        match parsed {
            None => Self::Absent,
            Some(Ok(certificate)) => Self::Is(certificate),
            Some(Err(error)) => Self::Broken(CertificateError::to_string(&error)),
        }
    }
}

/// A reference to one leaf certificate on one host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leaf {
    /// The name of the host.
    pub host: String,
    /// The name of the certificate.
    pub name: String,
}

/// A step of the certificate planner. No step affects running services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the CA's key and certificate atomically.
    MakeCa {
        /// The host that creates the CA.
        on: String,
    },
    /// Copy the CA's key and then its certificate. The provider keeps both only in memory.
    CopyCa {
        /// A host that has both files.
        from: String,
        /// The hosts that lack one or both files.
        to: Vec<String>,
    },
    /// Copy the CA certificate without the key.
    Trust {
        /// A host that has the certificate.
        from: String,
        /// The hosts that lack the certificate.
        to: Vec<String>,
    },
    /// Generate the missing private keys.
    MakeKeys(Vec<Leaf>),
    /// Create a signing request with each existing key, have it signed, and replace the certificate atomically. The key does not change,
    /// so the host has a matching pair wherever the step is interrupted.
    IssueCertificates {
        /// The host that signs.
        by: String,
        /// The certificates to issue.
        leaves: Vec<Leaf>,
    },
}

/// A reason why the planner refuses to continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No reachable host has the CA, but one of these unreachable hosts may have it.
    #[error("no reachable host has the CA, but an unreachable host may have it. Make {} reachable first", .0.join(", "))]
    StateUnknown(Vec<String>),
    /// The CA is lost, but files that depend on it remain. A new CA would not match them.
    #[error(
        "no host has the complete CA any more, but {host} still has {what}. Restore the CA's directory from a copy, or start again by removing the remaining CA files and certificates from all hosts"
    )]
    Lost {
        /// The host with a remaining file.
        host: String,
        /// Description of the remaining file.
        what: String,
    },
    /// Two hosts have different CAs, for example because one used to belong to another cluster.
    #[error(
        "{host} and {other} have different CAs. Remove the CA that does not belong to this cluster"
    )]
    Differ {
        /// The host whose CA differs.
        host: String,
        /// The first host that has a complete CA.
        other: String,
    },
    /// A certificate was signed by another CA, which may be the cluster's real CA and may be on an unreachable host.
    #[error("the {} certificate on {} was signed by another CA, which may be on an unreachable host ({}). Make those hosts reachable first", leaf.name, leaf.host, unobserved.join(", "))]
    ForeignCa {
        /// The certificate that would be replaced.
        leaf: Leaf,
        /// The unreachable hosts, which may have the certificate's CA.
        unobserved: Vec<String>,
    },
    /// The CA key on this host does not match the CA certificate.
    #[error("the CA key on {0} does not match the CA certificate")]
    CaKeyMismatch(String),
    /// The CA certificate on this host is not marked as a CA.
    #[error("the certificate that is installed as the CA on {0} lacks `CA:TRUE`")]
    NoCa(String),
    /// The CA expired on this date, so none of its certificates is valid.
    #[error(
        "the CA expired on {0}: raise its number in `rotations`, or set a new `ca.certificate`"
    )]
    Expired(Date),
    /// The CA is not valid before this date, which suggests a wrong clock.
    #[error(
        "the CA is not valid before {0}: check the clocks of the hosts and of the machine that runs Terraform"
    )]
    NotYetValid(Date),
    /// A key or a CA certificate is unreadable. It is neither used nor overwritten.
    #[error("the {what} on {host} cannot be read: {why}")]
    Unreadable {
        /// The host that has the file.
        host: String,
        /// Description of the file, such as "CA key".
        what: String,
        /// The reason why the file is unreadable.
        why: String,
    },
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        Kind::Prepare
    }

    fn hosts(&self) -> Vec<&str> {
        let mut hosts: Vec<&str> = match self {
            Self::MakeCa { on } => vec![on],
            Self::CopyCa { to, .. } | Self::Trust { to, .. } => {
                to.iter().map(String::as_str).collect()
            }
            Self::MakeKeys(leaves) | Self::IssueCertificates { leaves, .. } => {
                leaves.iter().map(|it| it.host.as_str()).collect()
            }
        };
        hosts.dedup();
        hosts
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MakeCa { on } => write!(f, "create the CA on {on}"),
            Self::CopyCa { from, to } => {
                write!(f, "copy the CA from {from} to {}", to.join(", "))
            }
            Self::Trust { from, to } => {
                write!(f, "copy the CA certificate from {from} to {}", to.join(", "))
            }
            Self::MakeKeys(leaves) => write!(f, "generate private keys ({})", list(leaves)),
            Self::IssueCertificates { by, leaves } => {
                write!(f, "issue certificates ({}) with the CA on {by}", list(leaves))
            }
        }
    }
}

/// Formats leaves as "server on a, peer on a".
fn list(leaves: &[Leaf]) -> String {
    let names: Vec<_> = leaves.iter().map(|it| format!("{} on {}", it.name, it.host)).collect();
    names.join(", ")
}
