//! Rotation of the encryption key and the service account key. Each phase changes the keyring on all nodes, and a rolling update then restarts
//! the components that read it. Two API servers are therefore at most one phase apart, and each can read what the other writes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{PhaseResult, all_hosts, unobserved};
use crate::Next;
use crate::control_plane::observed::view::View;
use crate::control_plane::{ClusterWork, Desired, Encryption, Facts, Refusal, Step};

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
        if self.encryption_key < other.encryption_key {
            Some(("encryption_key", other.encryption_key))
        } else if self.service_account_key < other.service_account_key {
            Some(("service_account_key", other.service_account_key))
        } else {
            None
        }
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
    /// The number of the last restore that made the cluster a clone, once the keys of its original were borrowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloned: Option<u64>,
    /// True while Secrets may be encrypted with those keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub borrows: bool,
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
    /// The keys of the cluster that etcd is a clone of decrypt its Secrets, until `Rewrite`.
    Borrow,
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
        let mut rotation = Self::default();
        while let Some(phase) = rotation.next(desired) {
            rotation = rotation.after(phase, desired);
        }
        rotation
    }

    /// Returns true if Secrets may still be encrypted with any earlier key.
    pub fn needs_rewrite(self, desired: &Desired) -> bool {
        ![Rewrite::Needless, Rewrite::Done(desired.etcd.generation)].contains(&self.rewrite)
    }

    /// Returns a text that changes whenever the recovery bundle has to be sealed again. Nodes store it next to the bundle.
    pub fn bundle_mark(self) -> String {
        let Generations { encryption_key, service_account_key } = self.newest;
        let mut mark = if self.newest == Generations::default() {
            String::new()
        } else {
            format!("+{encryption_key}+{service_account_key}")
        };
        if self.active != self.newest {
            mark.push_str("+inactive");
        }
        match self.kms {
            KmsUse::None => {}
            KmsUse::Reads => mark.push_str("+kms-reads"),
            KmsUse::Writes => mark.push_str("+kms-writes"),
        }
        if 1 < service_account_key && !self.trusts_previous {
            mark.push_str("+retired");
        }
        mark.extend(self.cloned.map(|number| format!("+clone{number}")));
        if self.borrows {
            mark.push_str("+borrowed");
        }
        mark
    }

    /// Returns the rotation that API servers start with after a recovery from a bundle.
    ///
    /// The bundle may have been sealed in any phase. All API servers start together, so they skip the phases that only keep two
    /// of them compatible. `trusts_previous`: tokens of older keys may still be accepted.
    #[must_use]
    pub fn recovered(self, desired: &Desired, trusts_previous: bool) -> Self {
        let mut recovered = self.after(Phase::Switch, desired);
        recovered.trusts_previous &= trusts_previous;
        // The objects in etcd may be older or newer than the bundle.
        if desired.kms.is_none() {
            recovered.kms = KmsUse::None;
        } else if recovered.kms == KmsUse::None {
            recovered.kms = KmsUse::Reads;
        }
        if recovered.kms != KmsUse::None || recovered.rewrite != Rewrite::Needless {
            recovered.rewrite = Rewrite::Pending;
        }
        let differs_only_in_revision = Self { revision: self.revision, ..recovered } == self;
        if differs_only_in_revision { self } else { recovered }
    }

    /// Returns the phase that is due, if any.
    pub fn next(self, desired: &Desired) -> Option<Phase> {
        let wants_kms = desired.encryption == Encryption::Kms;
        if self.newest.reconciled_with(desired.rotations).is_some() {
            Some(Phase::Add)
        } else if self.active != self.newest || wants_kms != self.encrypts_with_kms() {
            Some(Phase::Switch)
        } else if self.needs_rewrite(desired) {
            Some(Phase::Rewrite)
        } else {
            self.next_after_rewrite(desired)
        }
    }

    /// Returns the phase that follows the rewrite, and does not depend on it.
    fn next_after_rewrite(self, desired: &Desired) -> Option<Phase> {
        let drops_previous = self.trusts_previous && !desired.trusts_previous_account_key;
        drops_previous.then_some(Phase::DropPrevious)
    }

    /// Returns the state after a phase.
    #[must_use]
    pub fn after(self, phase: Phase, desired: &Desired) -> Self {
        let mut after = self;
        match phase {
            Phase::Create => after = Self::finished(desired),
            Phase::Add => {
                after.newest = desired.rotations;
                if after.newest.service_account_key != self.newest.service_account_key {
                    after.trusts_previous = true;
                }
            }
            Phase::Borrow => {
                after.cloned = desired.etcd.clone;
                after.borrows = true;
                after.rewrite = Rewrite::Pending;
                if desired.kms.is_some() && self.kms == KmsUse::None {
                    after.kms = KmsUse::Reads;
                }
            }
            Phase::Switch => {
                after.active = self.newest;
                if desired.encryption == Encryption::Kms {
                    after.kms = KmsUse::Writes;
                } else if self.encrypts_with_kms() {
                    after.kms = KmsUse::Reads;
                }
            }
            Phase::RequireRewrite => after.rewrite = Rewrite::Pending,
            Phase::Rewrite => {
                after.rewrite = Rewrite::Done(desired.etcd.generation);
                after.borrows = false;
                if self.kms == KmsUse::Reads {
                    after.kms = KmsUse::None;
                }
            }
            Phase::DropPrevious => after.trusts_previous = false,
        }
        let changes_encryption = after.newest.encryption_key != self.newest.encryption_key
            || after.encrypts_with_kms() != self.encrypts_with_kms();
        if phase != Phase::Create && changes_encryption {
            after.rewrite = Rewrite::Pending;
        }
        Self { revision: self.revision + 1, ..after }
    }

    /// Returns true if the KMS plugin encrypts new Secrets.
    pub(crate) fn encrypts_with_kms(self) -> bool {
        self.kms == KmsUse::Writes
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "create the encryption and service account keys",
            Self::Add => "add the new keys next to the previous ones",
            Self::Borrow => {
                "take the keys of the cloned Secrets from the recovery bundle of the original"
            }
            Self::Switch => "switch to the new keys",
            Self::RequireRewrite => "record that all Secrets must be encrypted again",
            Self::Rewrite => "encrypt all Secrets again, then stop using previous encryption keys",
            Self::DropPrevious => "stop accepting tokens of previous service account keys",
        })
    }
}

/// Copies the latest keyring to all nodes and adds the keys that the spec requires. This runs before any other file is written.
pub(crate) fn prepare(view: &View) -> PhaseResult {
    let View { desired, observed, .. } = *view;
    let ours = || all_hosts(observed).map(|(_, facts)| facts).filter(|facts| facts.owner.is_us());
    let latest = Facts::with_latest_keyring(ours())?;
    let rotation = latest.rotation;
    if let Some((key, present)) = desired.rotations.reconciled_with(rotation.newest) {
        return Some(Next::Refuse(Refusal::OlderKey { key, present }));
    }
    if rotation.kms != KmsUse::None && desired.kms.is_none() {
        return Some(Next::Refuse(Refusal::NoKms));
    }
    let has_same_keys = |facts: &Facts| facts.owner.is_us() && facts.keys == latest.keys;
    let behind = view.names_of(|facts| has_same_keys(facts) && facts.rotation != rotation);
    if !behind.is_empty() {
        return Some(Next::Act(Step::ShareKeyring { hosts: behind }));
    }
    let is_new =
        !observed.is_known && observed.recovery.is_none() && !ours().any(|facts| facts.is_begun);
    match rotation.next(desired) {
        Some(_) if is_new && !rotation.borrows => {
            return rotate(view, Phase::Create, has_same_keys);
        }
        Some(Phase::Add) => return rotate(view, Phase::Add, has_same_keys),
        _ => {}
    }
    if desired.etcd.clone.is_some() && desired.etcd.clone != rotation.cloned {
        return rotate(view, Phase::Borrow, has_same_keys);
    }
    // A cluster that was created again from a snapshot may have the same generation as before, and Secrets of older keys.
    let is_rewritten = rotation.rewrite == Rewrite::Done(desired.etcd.generation);
    let needs_rewrite =
        ours().any(|facts| facts.stores_plaintext || (facts.had_other_etcd && is_rewritten));
    if !needs_rewrite || rotation.rewrite == Rewrite::Pending {
        return None;
    }
    // Reverting the file removes the only evidence, so the keyring records the rewrite first. An unreachable node must not delay the
    // revert: it gets the keyring when it returns.
    let hosts = view.names_of(has_same_keys);
    (!hosts.is_empty())
        .then_some(Next::Act(Step::RotateKeys { phase: Phase::RequireRewrite, hosts }))
}

/// Returns the next rotation phase. Call it only when all nodes are ready with their keyring and the recovery bundle is up to date.
pub(crate) fn advance(view: &View) -> PhaseResult {
    let latest = Facts::with_latest_keyring(view.seen().map(|(_, facts)| facts))?;
    let mut phase = latest.rotation.next(view.desired)?;
    // A snapshot with Secrets of the new key must also contain that key.
    let needs_bundle = !view.desired.recipients.is_empty();
    if phase == Phase::Switch && needs_bundle && view.has_postponed(ClusterWork::EtcdBundle) {
        return None;
    }
    // A node that does not answer may still write with the previous key.
    let has_silent_node = !unobserved(view.observed.nodes.iter()).is_empty();
    let rewrite_waits = has_silent_node || view.has_postponed(ClusterWork::Rewrite);
    if phase == Phase::Rewrite && rewrite_waits {
        phase = latest.rotation.next_after_rewrite(view.desired)?;
    }
    rotate(view, phase, |facts| facts.keys == latest.keys)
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
