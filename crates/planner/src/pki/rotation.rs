//! Replacement of a CA in phases (ADR 0025).
//!
//! Each phase writes one file on each host. The files that services read are derived from that file, and the next phase begins only when
//! all services run with them. Two hosts are therefore at most one phase apart.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha256::{Sha256, hex};
use time::OffsetDateTime;

use super::chain::Unusable;
use super::transition::{CaStatus, Summary, Transition};
use super::{Certificate, Digest};

/// Name of a resource's main CA, which is the one that clients trust.
pub const MAIN: &str = "ca";

/// Advice for the user when a CA fails verification.
pub const ANOTHER_CA: &str = "Set `ca.certificate` to another CA. If the rotation to this CA has begun, reverse it first: restore the previous value of `ca`, and set `trust_previous_ca = true`";

/// The desired state of one CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaSpec {
    /// The CA's number in `rotations`. The CA that a resource is created with has number 1.
    pub generation: u32,
    /// The CA that the user provides. Its key is empty if the hosts have the key.
    pub own: Option<Signer>,
    /// The CA certificate that this apply removes from the configuration. Only set if `own` is `None`.
    pub removed: Option<String>,
    /// True if the hosts must keep a key for the next CA, and a signing request for that key.
    pub wants_request: bool,
    /// True while the previous CA must stay trusted. False lets a rotation finish.
    pub trusts_previous: bool,
}

/// CA specs by the name of each CA's directory. A CA that is not in the map stays as it was created.
pub type CaSpecs = BTreeMap<&'static str, CaSpec>;

/// A private key with its certificate and chain, all in PEM. Part of a stored format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signer {
    /// The private key, in PKCS#8.
    pub key: String,
    /// The key's certificate, or its signing request.
    pub certificate: String,
    /// The certificates of the issuing CAs, up to the root.
    pub chain: String,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Signer(…)")
    }
}

/// The phases of a rotation, in order. The last completed phase is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// Both CAs are trusted.
    Trust,
    /// Clients get both CA certificates, and their own certificates are signed by the new CA.
    Publish,
    /// Hosts present certificates from the new CA.
    Switch,
    /// The rotation was reversed: the two CAs are swapped, and hosts present certificates from their original CA again.
    Reversed,
    /// The previous CA is deleted.
    Drop,
}

/// A CA and its predecessor. Part of a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ca {
    /// Digest of the public key of the resource's first CA. It identifies hosts that belong to the same cluster.
    pub identity: Digest,
    /// Rotation number of the newest CA.
    pub generation: u32,
    /// The last completed phase.
    pub phase: Phase,
    /// The CA that remains when the rotation has finished.
    pub newest: Signer,
    /// The CA that is being replaced. It is kept until the last phase.
    pub previous: Option<Signer>,
    /// The key and signing request for the next CA, and the digest of the public key.
    pub request: Option<(Signer, Digest)>,
}

/// A reason why the CAs cannot be changed as configured.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RotationError {
    /// The number in the configuration is lower than the number on the hosts.
    #[error(
        "a rotation number cannot be lowered: set `rotations.{attribute}` to {generation} or more"
    )]
    Lower {
        /// The attribute of `rotations`.
        attribute: String,
        /// The number on the hosts.
        generation: u32,
    },
    /// A new rotation would begin before the current one has finished, which would need three CAs.
    #[error(
        "a rotation is not finished, so another one cannot begin. To finish it, set `ca` and `rotations` back to the values of that rotation, and apply with `trust_previous_ca = false`. To reverse it instead, set `ca.certificate` to the previous CA"
    )]
    Unfinished,
    /// The CA that would remain has expired. The field is the CA's attribute in `rotations`.
    #[error(
        "the CA has expired: raise `rotations.{0}`, or set a new `ca.certificate` if it is your own CA, and apply with `trust_previous_ca = true`"
    )]
    Expired(String),
    /// The rotation cannot be reversed, because the previous CA has expired.
    #[error(
        "the previous CA has expired, so the rotation cannot be reversed: set `ca` back to its value during the rotation, or to a new CA"
    )]
    PreviousExpired,
    /// The new CA fails verification.
    #[error("{0}. {ANOTHER_CA}")]
    Unusable(Unusable),
    /// This host did not answer, and would miss a phase.
    #[error(
        "{0} is unreachable, and the CA rotation cannot continue without updating its certificates: start the host, or replace it"
    )]
    Unreachable(String),
    /// An API server still depends on the previous CA of etcd.
    #[error(
        "the control plane {name:?} still uses the previous CA of etcd on {node}: set `trust_previous_ca = true` for etcd, apply both etcd and the control plane, then set it to false again"
    )]
    ClientBehind {
        /// The key of the control plane node.
        name: String,
        /// The key of its node.
        node: String,
    },
    /// No node of this control plane, which uses the etcd cluster, is reachable.
    #[error(
        "the control plane {0:?} may still use the previous CA of etcd, and none of its nodes is reachable: make one reachable, or set `clients_trust_new_ca = true` if the control plane already has the new CA or no longer exists"
    )]
    ClientUnreachable(String),
    /// No host has the private key for `ca.certificate`.
    #[error(
        "the hosts have no private key for `ca.certificate`, because it was not issued for `ca_signing_request`: have that request signed, or set `ca.private_key_wo`"
    )]
    NoKey,
    /// The current time is outside the validity period of `ca.certificate`.
    #[error("`ca.certificate` has expired or is not valid yet")]
    NotValid,
    /// One of the two CAs has issued the other, so clients could not tell from the bundle which of them signs.
    #[error(
        "`ca.certificate` and the current CA are in the same certificate chain: first rotate to a CA that the hosts \
         generate, by removing `ca` and raising `rotations.ca`"
    )]
    SameChain,
}

impl RotationError {
    /// Returns the title of the error, which names the problem.
    pub fn title(&self) -> &'static str {
        match self {
            Self::Lower { .. } => "A rotation number was lowered",
            Self::Unfinished => "An earlier CA rotation is unfinished",
            Self::Expired(_) => "The CA has expired",
            Self::PreviousExpired => "The previous CA has expired",
            Self::Unusable(_) => "The new CA fails verification",
            Self::Unreachable(_) => "An unreachable host blocks the CA rotation",
            Self::ClientBehind { .. } => "A control plane still uses the previous etcd CA",
            Self::ClientUnreachable(_) => {
                "An unreachable control plane may still use the previous etcd CA"
            }
            Self::NoKey => "The new CA has no private key",
            Self::NotValid => "The new CA is outside its validity period",
            Self::SameChain => "The new CA is in the same chain as the current CA",
        }
    }
}

impl CaSpec {
    /// The spec of a CA that the configuration does not mention.
    pub const FIRST: Self = Self {
        generation: 1,
        own: None,
        removed: None,
        wants_request: false,
        trusts_previous: true,
    };

    /// Returns true if the spec asks for a rotation, a user-provided CA or a signing request.
    pub fn is_managed(&self) -> bool {
        self.generation != 1 || self.own.is_some() || self.wants_request
    }
}

impl Ca {
    /// Returns the status of the CA at the time `now`.
    pub fn status(&self, now: OffsetDateTime) -> CaStatus {
        let summary = |it: &Signer| match Certificate::parse(it.certificate.as_bytes()) {
            Ok(certificate) => Summary::new(&certificate, &self.identity, now),
            Err(_) => Summary::default(),
        };
        CaStatus {
            generation: self.generation,
            phase: self.phase,
            newest: summary(&self.newest),
            previous: self.previous.as_ref().map(summary),
        }
    }

    /// Returns true if the signing request and the chain match the spec. Both can be updated without a phase.
    pub fn has_details(&self, spec: &CaSpec) -> bool {
        self.request.is_some() == spec.wants_request
            && spec.own.as_ref().is_none_or(|it| it.chain == self.newest.chain)
    }

    /// Performs a transition. `new` is the new CA, if the transition introduces one.
    pub fn perform(&mut self, transition: Transition, spec: &CaSpec, new: Option<Signer>) {
        transition.reorder(&mut self.newest, &mut self.previous, new);
        self.phase = transition.phase();
        if transition.changes_newest() {
            self.generation = spec.generation;
        }
    }

    /// Returns the user-provided CA with its key, for a transition that introduces a CA. `None` means that the provider generates one.
    ///
    /// # Errors
    /// The user-provided CA is in the same chain as the current CA, is not valid now, or has no key.
    pub fn successor(
        &self,
        spec: &CaSpec,
        now: OffsetDateTime,
    ) -> Result<Option<Signer>, RotationError> {
        let Some(mut own) = spec.own.clone() else { return Ok(None) };
        let [certificate, _] = &issuers(&bundle([&own, &self.newest]))[..] else {
            return Err(RotationError::SameChain);
        };
        if !(certificate.not_before..certificate.not_after).contains(&now) {
            return Err(RotationError::NotValid);
        }
        if own.key.is_empty() {
            let request = self.request.as_ref().filter(|it| it.1 == certificate.public_key);
            own.key.clone_from(&request.ok_or(RotationError::NoKey)?.0.key);
        }
        Ok(Some(own))
    }

    /// Returns the CA that signs for a purpose that switches in `phase`: the previous CA before that phase, the newest CA from then on.
    pub fn signer_from(&self, phase: Phase) -> &Signer {
        self.previous.as_ref().filter(|_| self.phase < phase).unwrap_or(&self.newest)
    }

    /// Returns the CA bundle for verifying clients. It excludes the issuing CAs, because otherwise anyone with a certificate from a
    /// corporate root CA could log in.
    pub fn trusted(&self) -> String {
        [&self.newest].into_iter().chain(&self.previous).map(|it| it.certificate.as_str()).collect()
    }

    /// Returns both CAs with their chains, which OpenSSL needs to verify a server.
    pub fn chains(&self) -> String {
        bundle([&self.newest].into_iter().chain(&self.previous))
    }

    /// Returns the CA bundle that is handed out to clients.
    pub fn published(&self) -> String {
        if self.phase == Phase::Trust { bundle(&self.previous) } else { self.chains() }
    }
}

fn bundle<'a>(signers: impl IntoIterator<Item = &'a Signer>) -> String {
    signers.into_iter().flat_map(|it| [it.certificate.as_str(), &it.chain]).collect()
}

/// Returns a digest that changes whenever services must restart for a CA change. It covers their own CAs and `servers`, the CA bundle of
/// the servers that they connect to. It is empty if no CA was ever replaced.
pub fn restart_mark<'a>(cas: impl Iterator<Item = &'a Ca>, servers: &str) -> String {
    let is_first = |it: &&Ca| {
        issuers(&it.newest.certificate).iter().any(|newest| newest.public_key == it.identity)
    };
    let mut text: String = cas
        .filter(|it| it.phase == Phase::Reversed || !is_first(it))
        .map(|it| it.chains() + &it.signer_from(Phase::Switch).certificate)
        .collect();
    if 1 < issuers(servers).len() {
        text += servers;
    }
    if text.is_empty() { text } else { hex(&Sha256::digest(text)[..8]) }
}

/// Returns the certificates in a bundle that have not issued another one in it: a single CA, or the new and the previous CA during a
/// rotation.
pub fn issuers(bundle: &str) -> Vec<Certificate> {
    let all = Certificate::parse_all(bundle.as_bytes()).unwrap_or_default();
    let is_above = |ca: &&Certificate| {
        all.iter().any(|it| it.public_key != ca.public_key && it.is_signed_by(ca))
    };
    all.iter().filter(|it| !is_above(it)).cloned().collect()
}

/// Returns the directory on the hosts with the CA that must sign certificates for clients that have this bundle.
pub fn signer_directory(bundle: &str, directory: &str) -> String {
    if 1 < issuers(bundle).len() {
        formats::renewal::newest(directory)
    } else {
        directory.to_owned()
    }
}
