//! One CA replaces another, in phases (ADR 0025).
//!
//! Each phase is one write of a file on each host. What services read follows from that file, and the next phase begins when all
//! of them run with it. So two hosts are one phase apart at most.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha256::{Sha256, hex};
use time::OffsetDateTime;

use super::chain::Unusable;
use super::transition::{CaStatus, Summary, Transition};
use super::{Certificate, Digest};

/// The CA that clients know, among those of a resource.
pub const MAIN: &str = "ca";

/// The next action for a CA that fails verification.
pub const ANOTHER_CA: &str = "Set `ca.certificate` to another CA. If the rotation to this CA has begun, reverse it first: set `ca` as it was before, and `trust_previous_ca = true`";

/// What one CA is to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaSpec {
    /// The one that a resource is created with is 1.
    pub generation: u32,
    /// That of the user. Its key is empty where the hosts have it.
    pub own: Option<Signer>,
    /// The certificate that this apply removes from the configuration, if `own` has none.
    pub removed: Option<String>,
    /// Whether hosts keep a key, and a signing request for it.
    pub wants_request: bool,
    /// False lets a rotation end.
    pub trusts_previous: bool,
}

/// By the names of their directories. One that is left out stays as it was created.
pub type CaSpecs = BTreeMap<&'static str, CaSpec>;

/// A key in PEM with what belongs to it. It is stored.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signer {
    /// PKCS#8.
    pub key: String,
    /// Its certificate, or its signing request.
    pub certificate: String,
    /// The CAs above it.
    pub chain: String,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Signer(…)")
    }
}

/// The phases in their order. The last one that was done is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// Both CAs are trusted.
    Trust,
    /// Clients get both, and get certificates of the new one.
    Publish,
    /// Hosts show certificates of the new one.
    Switch,
    /// The rotation was reversed: the two CAs have changed places, and hosts show certificates of the CA that they had before.
    Reversed,
    /// The previous one is deleted.
    Drop,
}

/// One CA and its predecessor. It is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ca {
    /// The key of the very first, by which hosts know that they belong together.
    pub identity: Digest,
    /// Of the newest.
    pub generation: u32,
    /// The last one that was done.
    pub phase: Phase,
    /// What remains in the end.
    pub newest: Signer,
    /// Until the last phase.
    pub previous: Option<Signer>,
    /// A key that waits for its certificate, and the digest of its public half.
    pub request: Option<(Signer, Digest)>,
}

/// Why a spec cannot be followed.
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
    /// Three CAs would be needed.
    #[error(
        "a rotation is not finished. Set `ca` and `rotations` as they were for it, and apply `trust_previous_ca = false` first. To reverse it instead, set `ca.certificate` to the previous CA"
    )]
    Unfinished,
    /// The CA that is to remain has expired. The value is its attribute of `rotations`.
    #[error(
        "the CA has expired: raise `rotations.{0}`, or set a new `ca.certificate` if it is your own CA, and apply with `trust_previous_ca = true`"
    )]
    Expired(String),
    /// A reversal is too late.
    #[error(
        "the previous CA has expired, so the rotation cannot be reversed: set `ca` as it was for the rotation, or to a new CA"
    )]
    PreviousExpired,
    /// The new CA fails verification.
    #[error("{0}. {ANOTHER_CA}")]
    Unusable(Unusable),
    /// A host did not answer.
    #[error("{0} is unreachable, and would return two phases behind: start it, or replace it")]
    Unreachable(String),
    /// An API server still depends on the previous CA of etcd.
    #[error(
        "the control plane {name:?} still uses the previous CA of etcd on {node}: set `trust_previous_ca = true` for etcd, apply both etcd and the control plane, then set it to false again"
    )]
    ClientBehind {
        /// The name of the control plane.
        name: String,
        /// The key of its node.
        node: String,
    },
    /// No node of a control plane that uses etcd answers.
    #[error(
        "the control plane {0:?} may still use the previous CA of etcd, and none of its nodes is reachable: make one reachable, or set `clients_trust_new_ca = true` if it has the new CA or no longer exists"
    )]
    ClientUnreachable(String),
    /// No host has its key.
    #[error(
        "`ca.certificate` was not issued for `ca_signing_request`: have that signed, or set `ca.private_key_wo`"
    )]
    NoKey,
    /// By the clock.
    #[error("`ca.certificate` has expired or is not valid yet")]
    NotValid,
    /// Clients could not determine which of them signs.
    #[error(
        "`ca.certificate` and the present CA are in one chain: first rotate to a CA that the hosts make"
    )]
    SameChain,
}

impl CaSpec {
    /// That of a CA that is left out.
    pub const FIRST: Self = Self {
        generation: 1,
        own: None,
        removed: None,
        wants_request: false,
        trusts_previous: true,
    };

    /// Whether it asks for more than the CA that a resource is created with.
    pub fn is_managed(&self) -> bool {
        self.generation != 1 || self.own.is_some() || self.wants_request
    }
}

impl Ca {
    /// Summarises the CA at this time.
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

    /// Returns true if the signing request and the chain are as specified. Neither needs a phase.
    pub fn has_details(&self, spec: &CaSpec) -> bool {
        self.request.is_some() == spec.wants_request
            && spec.own.as_ref().is_none_or(|it| it.chain == self.newest.chain)
    }

    /// Performs a transition. `new` is the CA that it introduces, if it introduces one.
    pub fn perform(&mut self, transition: Transition, spec: &CaSpec, new: Option<Signer>) {
        transition.reorder(&mut self.newest, &mut self.previous, new);
        self.phase = transition.phase();
        if transition.changes_newest() {
            self.generation = spec.generation;
        }
    }

    /// Returns the CA of the user with its key, for a transition that introduces a CA. `None` means that the provider generates one.
    ///
    /// # Errors
    /// The CA of the user cannot follow the present one.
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

    /// The previous one before this phase, the newest from then on.
    pub fn signer_from(&self, phase: Phase) -> &Signer {
        self.previous.as_ref().filter(|_| self.phase < phase).unwrap_or(&self.newest)
    }

    /// Whose clients are accepted. Never a CA above: everything that a company has signed could log in.
    pub fn trusted(&self) -> String {
        [&self.newest].into_iter().chain(&self.previous).map(|it| it.certificate.as_str()).collect()
    }

    /// Both with the CAs above, which OpenSSL needs to verify a server.
    pub fn chains(&self) -> String {
        bundle([&self.newest].into_iter().chain(&self.previous))
    }

    /// What clients get.
    pub fn published(&self) -> String {
        if self.phase == Phase::Trust { bundle(&self.previous) } else { self.chains() }
    }
}

fn bundle<'a>(signers: impl IntoIterator<Item = &'a Signer>) -> String {
    signers.into_iter().flat_map(|it| [it.certificate.as_str(), &it.chain]).collect()
}

/// Stands for what services have to restart for: their own CAs, and the bundle of those of `servers`. Empty where no CA was ever replaced.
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

/// Those of a bundle that are above no other: one, or during a rotation the new and the previous one.
pub fn issuers(bundle: &str) -> Vec<Certificate> {
    let all = Certificate::parse_all(bundle.as_bytes()).unwrap_or_default();
    let is_above = |ca: &&Certificate| {
        all.iter().any(|it| it.public_key != ca.public_key && it.is_signed_by(ca))
    };
    all.iter().filter(|it| !is_above(it)).cloned().collect()
}

/// Where hosts have the CA that signs for clients that have this bundle.
pub fn signer_directory(bundle: &str, directory: &str) -> String {
    if 1 < issuers(bundle).len() {
        formats::renewal::newest(directory)
    } else {
        directory.to_owned()
    }
}
