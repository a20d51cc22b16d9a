//! One CA replaces another, in phases (ADR 0025).
//!
//! Each phase is one write of a file on each host. What services read follows from that file, and the next phase begins when all
//! of them run with it. So two hosts are one phase apart at most.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha256::{Sha256, hex};
use time::OffsetDateTime;

use super::{Certificate, Digest};

/// The CA that clients know, among those of a resource.
pub const MAIN: &str = "ca";

/// What one CA is to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaSpec {
    /// The one that a resource is created with is 1.
    pub generation: u32,
    /// That of the user. Its key is empty where the hosts have it.
    pub own: Option<Signer>,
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
    /// The previous one is deleted.
    Drop,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Trust => {
                "trust the new CA next to the previous one, restarting one host at a time"
            }
            Self::Publish => "sign for clients with the new CA",
            Self::Switch => "give all hosts certificates of the new CA, restarting one at a time",
            Self::Drop => "delete the previous CA, restarting one host at a time",
        })
    }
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
    /// Its key is gone, or clients have left it.
    #[error("an earlier CA cannot come back: set its number in `rotations` to {0} or more")]
    Lower(u32),
    /// Three CAs would be needed.
    #[error(
        "a rotation is not finished. Set `ca` and `rotations` as they were for it, and apply `trust_previous_ca = false` first"
    )]
    Unfinished,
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
    pub const FIRST: Self =
        Self { generation: 1, own: None, wants_request: false, trusts_previous: true };

    /// Whether it asks for more than the CA that a resource is created with.
    pub fn is_managed(&self) -> bool {
        self.generation != 1 || self.own.is_some() || self.wants_request
    }
}

impl Ca {
    fn is_outdated(&self, spec: &CaSpec) -> bool {
        spec.own.as_ref().map_or(self.generation < spec.generation, |it| {
            it.certificate != self.newest.certificate
        })
    }

    /// The phase that is due.
    pub fn next(&self, spec: &CaSpec) -> Option<Phase> {
        match self.phase {
            Phase::Drop => self.is_outdated(spec).then_some(Phase::Trust),
            Phase::Trust => Some(Phase::Publish),
            Phase::Publish => (!spec.trusts_previous).then_some(Phase::Switch),
            Phase::Switch => Some(Phase::Drop),
        }
    }

    /// Whether nothing is left to do for now.
    pub fn matches_spec(&self, spec: &CaSpec) -> bool {
        self.next(spec).is_none()
            && self.request.is_some() == spec.wants_request
            && spec.own.as_ref().is_none_or(|it| it.chain == self.newest.chain)
    }

    /// The CA of the user with its key, if one is to come.
    ///
    /// # Errors
    /// No phase leads from here to the spec.
    pub fn check(
        &self,
        spec: &CaSpec,
        now: OffsetDateTime,
    ) -> Result<Option<Signer>, RotationError> {
        if spec.generation < self.generation {
            return Err(RotationError::Lower(self.generation));
        }
        if self.previous.is_some() && (self.is_outdated(spec) || !spec.is_managed()) {
            return Err(RotationError::Unfinished);
        }
        let Some(mut own) = spec.own.clone().filter(|_| self.is_outdated(spec)) else {
            return Ok(None);
        };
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
        .filter(|it| !is_first(it))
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
