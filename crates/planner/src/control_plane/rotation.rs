//! Rotation of the encryption key and the service account key. Each phase changes the keyring on all nodes, and `change` then restarts
//! the components that read it. Two API servers are therefore at most one phase apart, and each can read what the other writes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::next::{PhaseResult, all_hosts, unobserved};
use super::view::View;
use super::{Desired, Encryption, Facts, Refusal, Step};
use crate::Next;

/// The generation of each kind of key. A new control plane starts with generation 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generations {
    /// The generation of the key that encrypts Secrets.
    pub encryption_key: u32,
    /// The generation of the key that signs service account tokens.
    pub service_account_key: u32,
}

impl Default for Generations {
    fn default() -> Self {
        Self { encryption_key: 1, service_account_key: 1 }
    }
}

impl Generations {
    /// Finds a key whose generation is lower than in `other`. Returns its attribute name and its generation in `other`.
    pub fn reconciled_with(self, other: Self) -> Option<(&'static str, u32)> {
        let all = [
            ("encryption_key", self.encryption_key, other.encryption_key),
            ("service_account_key", self.service_account_key, other.service_account_key),
        ];
        all.into_iter().find(|it| it.1 < it.2).map(|it| (it.0, it.2))
    }
}

/// The state of a keyring, without the keys. This is a stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// A counter that rises with each phase. 0 means that there is no keyring.
    pub revision: u64,
    /// The newest keys.
    pub newest: Generations,
    /// The keys that currently encrypt and sign.
    pub active: Generations,
    /// The role of the KMS plugin.
    pub kms: KmsUse,
    /// The progress of re-encrypting the Secrets.
    pub rewrite: Rewrite,
    /// True if tokens signed with older keys are accepted.
    pub trusts_previous: bool,
}

/// The role of the KMS plugin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KmsUse {
    /// The plugin is not needed.
    #[default]
    None,
    /// The plugin only decrypts Secrets that it encrypted earlier.
    Reads,
    /// The plugin encrypts new Secrets, instead of the active key.
    Writes,
}

/// The progress of re-encrypting all Secrets with the current key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rewrite {
    /// The encryption has never changed.
    #[default]
    Needless,
    /// Some Secrets may still be encrypted with an older key.
    Pending,
    /// All Secrets were re-encrypted in this generation of etcd. A restore may bring back older Secrets.
    Done(u64),
}

/// One change of the keyring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// All phases at once, before the first API server starts.
    Create,
    /// The new keys are accepted, but not yet used.
    Add,
    /// The new keys start to encrypt and sign.
    Switch,
    /// A node may have stored Secrets unencrypted, or etcd was replaced, so `Rewrite` becomes due.
    RequireRewrite,
    /// All Secrets are re-encrypted, and the older keys are removed from the encryption configuration.
    Rewrite,
    /// Tokens of older keys are refused.
    DropPrevious,
}

impl Rotation {
    /// Returns the state after all phases for this spec have finished.
    pub fn finished(desired: &Desired) -> Self {
        let mut it = Self::default();
        while let Some(phase) = it.next(desired) {
            it = it.after(phase, desired);
        }
        it
    }

    /// Returns true if Secrets may still be encrypted with any earlier key.
    pub fn needs_rewrite(self, desired: &Desired) -> bool {
        ![Rewrite::Needless, Rewrite::Done(desired.etcd.generation)].contains(&self.rewrite)
    }

    /// Returns a text that changes whenever the recovery bundle has to be sealed again. Nodes store it next to the bundle.
    pub fn bundle_mark(self) -> String {
        let Generations { encryption_key, service_account_key } = self.newest;
        let generations = format!("+{encryption_key}+{service_account_key}");
        let parts = [
            (self.newest != Generations::default(), generations.as_str()),
            (self.active != self.newest, "+inactive"),
            (self.kms == KmsUse::Writes, "+kms-writes"),
            (self.kms == KmsUse::Reads, "+kms-reads"),
            (1 < service_account_key && !self.trusts_previous, "+retired"),
        ];
        parts.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }

    /// Returns the rotation that API servers start with after a recovery from a bundle.
    ///
    /// The bundle may have been sealed in any phase. All API servers start together, so they skip the phases that only keep two
    /// of them compatible. `trusts_previous`: tokens of older keys may still be accepted.
    #[must_use]
    pub fn recovered(self, desired: &Desired, trusts_previous: bool) -> Self {
        let mut it = self.after(Phase::Switch, desired);
        it.trusts_previous &= trusts_previous;
        // The objects in etcd may be older or newer than the bundle.
        it.kms = match (&desired.kms, it.kms) {
            (None, _) => KmsUse::None,
            (Some(_), KmsUse::Writes) => KmsUse::Writes,
            (Some(_), _) => KmsUse::Reads,
        };
        if it.kms != KmsUse::None || it.rewrite != Rewrite::Needless {
            it.rewrite = Rewrite::Pending;
        }
        if (Self { revision: self.revision, ..it }) == self { self } else { it }
    }

    /// Returns the phase that is due, if any.
    pub fn next(self, desired: &Desired) -> Option<Phase> {
        let is_moving = (desired.encryption == Encryption::Kms) != (self.kms == KmsUse::Writes);
        let due = [
            (Phase::Add, self.newest.reconciled_with(desired.rotations).is_some()),
            (Phase::Switch, self.active != self.newest || is_moving),
            (Phase::Rewrite, self.needs_rewrite(desired)),
            (Phase::DropPrevious, self.trusts_previous && !desired.trusts_previous_account_key),
        ];
        due.into_iter().find_map(|(phase, is_due)| is_due.then_some(phase))
    }

    /// Returns the state after a phase.
    #[must_use]
    pub fn after(self, phase: Phase, desired: &Desired) -> Self {
        let mut it = self;
        match phase {
            Phase::Create => it = Self::finished(desired),
            Phase::Add => {
                it.newest = desired.rotations;
                it.trusts_previous |=
                    it.newest.service_account_key != self.newest.service_account_key;
            }
            Phase::Switch => {
                it.active = it.newest;
                it.kms = match (desired.encryption, it.kms) {
                    (Encryption::Kms, _) => KmsUse::Writes,
                    (_, KmsUse::None) => KmsUse::None,
                    _ => KmsUse::Reads,
                };
            }
            Phase::RequireRewrite => it.rewrite = Rewrite::Pending,
            Phase::Rewrite => {
                let kms = if it.kms == KmsUse::Reads { KmsUse::None } else { it.kms };
                (it.kms, it.rewrite) = (kms, Rewrite::Done(desired.etcd.generation));
            }
            Phase::DropPrevious => it.trusts_previous = false,
        }
        let encryption = |it: Self| (it.newest.encryption_key, it.kms == KmsUse::Writes);
        if phase != Phase::Create && encryption(it) != encryption(self) {
            it.rewrite = Rewrite::Pending;
        }
        Self { revision: self.revision + 1, ..it }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "create the encryption and service account keys",
            Self::Add => "add the new keys next to the previous ones",
            Self::Switch => "switch to the new keys",
            Self::RequireRewrite => "record that all Secrets must be encrypted again",
            Self::Rewrite => "encrypt all Secrets again, then stop using previous encryption keys",
            Self::DropPrevious => "stop accepting tokens of previous service account keys",
        })
    }
}

/// Copies the latest keyring to all nodes and adds the keys that the spec requires. This runs before any other file is written.
pub(super) fn prepare(view: &View) -> PhaseResult {
    let (desired, observed) = (view.desired, view.observed);
    let ours = || all_hosts(observed).map(|it| it.1).filter(|it| it.owner.is_us());
    let latest = Facts::with_latest_keyring(ours())?;
    let rotation = latest.rotation;
    if let Some((key, present)) = desired.rotations.reconciled_with(rotation.newest) {
        return Some(Next::Refuse(Refusal::OlderKey { key, present }));
    }
    if rotation.kms != KmsUse::None && desired.kms.is_none() {
        return Some(Next::Refuse(Refusal::NoKms));
    }
    let is_alike = |it: &Facts| it.owner.is_us() && it.keys == latest.keys;
    let hosts = view.names_of(|it| is_alike(it) && it.rotation != rotation);
    if !hosts.is_empty() {
        return Some(Next::Act(Step::ShareKeyring { hosts }));
    }
    let is_new = !observed.is_known && observed.recovery.is_none() && !ours().any(|it| it.is_begun);
    // A cluster that was created again from a snapshot may have the same generation as before, and Secrets of older keys.
    let is_due = |it: &Facts| {
        it.stores_plaintext
            || it.had_other_etcd && rotation.rewrite == Rewrite::Done(desired.etcd.generation)
    };
    match rotation.next(desired) {
        Some(_) if is_new => rotate(view, Phase::Create, is_alike),
        Some(Phase::Add) => rotate(view, Phase::Add, is_alike),
        // Reverting the file removes the only evidence, so the keyring records the rewrite first. An unreachable node must not
        // delay the revert: it gets the keyring when it returns.
        _ if rotation.rewrite != Rewrite::Pending && ours().any(is_due) => {
            let (phase, hosts) = (Phase::RequireRewrite, view.names_of(is_alike));
            (!hosts.is_empty()).then_some(Next::Act(Step::RotateKeys { phase, hosts }))
        }
        _ => None,
    }
}

/// Returns the next rotation phase. Call it only when all nodes are ready with their keyring and the recovery bundle is up to date.
pub(super) fn advance(view: &View) -> PhaseResult {
    let latest = Facts::with_latest_keyring(view.seen().map(|it| it.1))?;
    rotate(view, latest.rotation.next(view.desired)?, |it| it.keys == latest.keys)
}

/// Returns the step for a phase. Refuses if a node is unreachable, because that node could fall two phases behind.
fn rotate(view: &View, phase: Phase, takes_part: impl Fn(&Facts) -> bool) -> PhaseResult {
    let unreachable = unobserved(view.observed.nodes.iter());
    if !unreachable.is_empty() {
        return Some(Next::Refuse(Refusal::Unreachable(unreachable)));
    }
    let hosts = view.names_of(takes_part);
    (!hosts.is_empty()).then_some(Next::Act(Step::RotateKeys { phase, hosts }))
}
