//! The words of the planner: what is desired, what was observed, what is to be done, and what must not be.

use std::collections::BTreeMap;
use std::fmt;

use time::{Date, Duration, OffsetDateTime};

use super::{Certificate, CertificateError, Digest, Profile};
use crate::Kind;

/// The certificates of a cluster, by the names of its hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    ca: CaSpec,
    hosts: BTreeMap<String, Spec>,
}

/// A CA as it is made, once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaSpec {
    /// The common name of its subject.
    pub common_name: String,
    /// How long it is to live.
    pub lifetime: Duration,
}

/// What one host is to have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spec {
    /// The CA with its key. Without it the host has only its certificate, to trust in.
    pub holds_ca: bool,
    /// Certificates by their names among people, as "server".
    pub leaves: BTreeMap<String, Profile>,
}

/// Why that cannot be specified for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DesiredError {
    /// No host could sign.
    #[error("no host is to hold the CA")]
    NoHolder,
}

impl Desired {
    /// A CA and what each host is to have of it.
    ///
    /// # Errors
    /// No host is to hold the CA.
    pub fn new(ca: CaSpec, hosts: BTreeMap<String, Spec>) -> Result<Self, DesiredError> {
        if hosts.values().any(|it| it.holds_ca) {
            return Ok(Self { ca, hosts });
        }
        Err(DesiredError::NoHolder)
    }

    /// For the caller that makes it.
    pub fn ca(&self) -> &CaSpec {
        &self.ca
    }

    /// By name.
    pub fn hosts(&self) -> &BTreeMap<String, Spec> {
        &self.hosts
    }
}

/// What was seen, of desired hosts and of others that belong or belonged to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// When it was looked.
    pub now: OffsetDateTime,
    /// None, or not in it: unobserved, whatever may be there.
    pub hosts: BTreeMap<String, Option<Seen>>,
}

/// What is on a host that answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The CA; only the certificate on a host that trusts in it.
    pub ca: Pair,
    /// What was looked for. A leaf that is not in it was proven to be absent.
    pub leaves: BTreeMap<String, Pair>,
}

/// A private key and a certificate that should belong to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pair {
    /// The digest of the public half.
    pub key: Found<Digest>,
    /// What is next to it.
    pub certificate: Found<Certificate>,
}

/// What is at a place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Found<T> {
    /// Proven to be nothing.
    #[default]
    Absent,
    /// Something else, or what cannot be checked; why.
    Broken(String),
    /// What was looked for.
    Is(T),
}

impl Found<Certificate> {
    /// From the content of a file; None when there is no file.
    pub fn parse(pem: Option<&[u8]>) -> Self {
        let parsed = pem.map(Certificate::parse);
        match parsed {
            None => Self::Absent,
            Some(Ok(certificate)) => Self::Is(certificate),
            Some(Err(error)) => Self::Broken(CertificateError::to_string(&error)),
        }
    }
}

/// One certificate of one host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leaf {
    /// The name of the host.
    pub host: String,
    /// The name of the certificate.
    pub name: String,
}

/// One thing to do. Nothing that runs notices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Make the CA: key and certificate as a whole.
    MakeCa {
        /// There.
        on: String,
    },
    /// Copy the key and the certificate of the CA, in this order, through memory alone.
    CopyCa {
        /// It holds the whole of it.
        from: String,
        /// They lack it or a part of it.
        to: Vec<String>,
    },
    /// Copy the certificate of the CA and not its key.
    Trust {
        /// It has it.
        from: String,
        /// They lack it.
        to: Vec<String>,
    },
    /// Make private keys where there are none.
    MakeKeys(Vec<Leaf>),
    /// Let each host make a request with the key that it has, let it be signed, and put the certificate in its place in
    /// one go. The key stays, so that there is a working pair before and after, whenever it is cut off.
    IssueCertificates {
        /// It signs.
        by: String,
        /// These.
        leaves: Vec<Leaf>,
    },
}

/// Why it must not continue. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// One of them may have it.
    #[error("no host that answers holds the CA, and it may be on {}: make it reachable first", .0.join(", "))]
    StateUnknown(Vec<String>),
    /// A new one would not be trusted by what was signed with the old one.
    #[error(
        "no host holds the CA any more, but {host} has {what}: restore its directory from a copy, or remove what is left of it on all hosts to start again"
    )]
    Lost {
        /// Where something is.
        host: String,
        /// What it is.
        what: String,
    },
    /// Two clusters, or a host with a past.
    #[error("{host} has another CA than {other}: remove the one that is not this cluster's")]
    Differ {
        /// One of them.
        host: String,
        /// The other.
        other: String,
    },
    /// It may be that the cluster is the other one's.
    #[error("the {} certificate of {} was signed by another CA, which may be on {}: make it reachable first", leaf.name, leaf.host, unobserved.join(", "))]
    ForeignCa {
        /// It would be replaced.
        leaf: Leaf,
        /// They may hold its CA.
        unobserved: Vec<String>,
    },
    /// They are not a pair.
    #[error("on {0} the key of the CA does not belong to its certificate")]
    Torn(String),
    /// It may not sign.
    #[error("on {0} the CA certificate is not one of a CA")]
    NoCa(String),
    /// Nothing that it signed is valid.
    #[error(
        "the CA expired on {0}: raise its number in `rotations`, or set a new `ca.certificate`"
    )]
    Expired(Date),
    /// Clocks are wrong.
    #[error("the CA is not valid before {0}: are the clocks right?")]
    NotYetValid(Date),
    /// It is neither used nor overwritten.
    #[error("on {host} the {what} cannot be read: {why}")]
    Unreadable {
        /// There.
        host: String,
        /// What should be there.
        what: String,
        /// What is instead.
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
            Self::MakeCa { on } => write!(f, "make the CA on {on}"),
            Self::CopyCa { from, to } => {
                write!(f, "copy the CA from {from} to {}", to.join(", "))
            }
            Self::Trust { from, to } => {
                write!(f, "copy the CA certificate from {from} to {}", to.join(", "))
            }
            Self::MakeKeys(leaves) => write!(f, "make the keys {}", list(leaves)),
            Self::IssueCertificates { by, leaves } => {
                write!(f, "sign on {by} the certificates {}", list(leaves))
            }
        }
    }
}

/// As "server of a, peer of a".
fn list(leaves: &[Leaf]) -> String {
    let names: Vec<_> = leaves.iter().map(|it| format!("{} of {}", it.name, it.host)).collect();
    names.join(", ")
}
