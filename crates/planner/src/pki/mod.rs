//! Planner for the certificates of a cluster: a CA that is kept on the cluster's hosts, and the leaf certificates that it signs there.
//!
//! [`Certificate`] is an existing certificate, [`Profile`] describes a desired one, and [`due`] tells why the existing one must be
//! reissued. [`next`] plans for all hosts of a cluster at once. It never sees a private key: keys are identified by the digest of their
//! public key. It knows no paths or services either, so the resource must reload the services that use a certificate.

mod blocks;
mod certificate;
pub mod chain;
mod next;
mod plan;
mod profile;
mod renewal_reason;
pub mod rotation;
#[cfg(test)]
mod tests;
pub mod transition;

pub use self::blocks::standard_pem;
pub use self::certificate::{Certificate, CertificateError, Digest, Usage};
pub use self::next::{drift, next};
pub use self::plan::{
    CaSpec, Desired, DesiredError, Found, Leaf, Observed, Pair, Refusal, Seen, Spec, Step,
};
pub use self::profile::{CertificateSpec, Profile, ProfileError};
pub use self::renewal_reason::{Reason, due};
