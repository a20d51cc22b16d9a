//! The sealed recovery bundle that each node keeps next to its record.

use std::collections::BTreeSet;

use host::HostError;
use host::messages::{SealFilesRequest, SealedFile};
use planner::control_plane::{CaKind, Desired, Encryption, KeysId, Rotation, StoredBundle};
use planner::name::Name;
use serde::{Deserialize, Serialize};

use super::SECRETBOX;
use super::recovery::ACCOUNTS;
use super::rotation::KEYRING;
use crate::drivers::ca_rotation::ROTATION_FILE;
use crate::drivers::control_plane::layout::HostLayout;
use crate::drivers::control_plane::{ControlPlane, HostObservation, KIND};
use crate::drivers::journal::Journal;
use crate::engine::most_severe;
use crate::engine::record::Claim;

/// Lists the files that every bundle contains, relative to the `pki` directory.
pub(crate) fn files(encryption: Encryption) -> Vec<String> {
    let ca = |it: CaKind| ["key", "crt"].map(|part| format!("{}/ca.{part}", it.file()));
    let mut files: Vec<_> = CaKind::OWN.into_iter().flat_map(ca).collect();
    files.push(ACCOUNTS.to_owned());
    if encryption != Encryption::None {
        files.push(SECRETBOX.to_owned());
    }
    files
}

/// A sealed bundle as it is stored on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Sealed {
    /// The fingerprint of the keys and rotation phases in the bundle.
    keys: String,
    /// The age recipients that can decrypt the bundle.
    recipients: BTreeSet<String>,
    /// The ASCII-armoured age file. Empty if the node has no bundle.
    text: String,
}

impl Journal for Sealed {
    fn name(claim: &Claim) -> String {
        format!("{}.recovery", crate::drivers::record_name(claim))
    }
}

impl Sealed {
    fn new(
        desired: &Desired,
        keys: &KeysId,
        (rotation, ring): (Rotation, u64),
        text: String,
    ) -> Self {
        let recipients = desired.recipients.iter().map(ToString::to_string).collect();
        let keys = format!("{}{}", keys.0, rotation.bundle_mark());
        let keys = if ring == 0 { keys } else { format!("{keys}+ca{ring}") };
        Self { keys, recipients, text }
    }

    /// Classifies a stored bundle for the planner. An unreadable bundle (`found` is `None`) is stale, so it is sealed again.
    pub(crate) fn seen(
        found: Option<Self>,
        desired: &Desired,
        keys: Option<&KeysId>,
        phases: (Rotation, u64),
    ) -> StoredBundle {
        let Some(found) = found else { return StoredBundle::Stale };
        if found.text.is_empty() {
            return StoredBundle::Absent;
        }
        let Some(keys) = keys else { return StoredBundle::Stale };
        let specified = Self::new(desired, keys, phases, String::new());
        if found.recipients != specified.recipients || desired.recipients.is_empty() {
            StoredBundle::Stale
        } else if found.keys == specified.keys {
            StoredBundle::Current(found.text)
        } else if found.keys.starts_with(&keys.0) {
            StoredBundle::Earlier(found.text)
        } else {
            StoredBundle::Stale
        }
    }
}

impl HostObservation {
    /// Returns the host's recovery bundle if it is up to date.
    pub fn bundle(&self) -> Option<&str> {
        match &self.facts.bundle {
            StoredBundle::Current(text) if self.is_ours() => Some(text),
            _ => None,
        }
    }

    /// Returns the state of the recovery bundle on the host.
    pub fn stored_bundle(&self) -> &StoredBundle {
        if self.is_ours() { &self.facts.bundle } else { &StoredBundle::Absent }
    }

    /// Returns true if the host has all keys of the control plane.
    pub fn has_keys(&self) -> bool {
        self.is_ours() && self.facts.keys.is_some()
    }
}

impl ControlPlane<'_> {
    /// Copies the bundle of the node `from` to `hosts`. Without `from`, the first of `hosts` seals a new bundle.
    pub(crate) async fn store_bundle(
        &mut self,
        from: Option<&Name>,
        hosts: &[Name],
    ) -> Result<(), HostError> {
        let source = from.or(hosts.first()).map(ToString::to_string).unwrap_or_default();
        let lost = || HostError::Failed {
            host: self.run_config.called.clone(),
            call: "store the recovery bundle".to_owned(),
            reason: format!("node {source} is unreachable or no longer has the keys"),
        };
        let observation = self.observations.get(&source).ok_or_else(lost)?;
        let keys = observation.facts.keys.clone().ok_or_else(lost)?;
        let phases = (observation.facts.rotation, observation.ca_rotation.ring.revision);
        let copied = observation.bundle().filter(|_| from.is_some());
        let text = if let Some(text) = copied {
            text.to_owned()
        } else {
            self.require_snapshot().await?;
            self.seal(&source).await?
        };
        let sealed = Sealed::new(&self.run_config.desired, &keys, phases, text);
        let claim = &self.run_config.own.claim;
        let keys = Self::keys(hosts);
        let put = self.fleet.some(&keys, async |_, host| sealed.put(&host, claim).await);
        most_severe(put.await).map(drop)
    }

    /// Seals a bundle on the host `on`. The keys leave the host only in encrypted form.
    async fn seal(&mut self, on: &str) -> Result<String, HostError> {
        let run_config = &self.run_config;
        let has_keyring =
            self.observations.get(on).is_some_and(|it| 0 < it.facts.rotation.revision);
        let has_ring = self.observations.get(on).is_some_and(|it| 0 < it.ca_rotation.ring.revision);
        let request = |layout: &HostLayout| SealFilesRequest {
            files: files(run_config.desired.encryption)
                .into_iter()
                .chain(has_keyring.then(|| KEYRING.to_owned()))
                .chain(has_ring.then(|| ROTATION_FILE.to_owned()))
                .map(|name| SealedFile {
                    path: layout.pki(&name).into(),
                    name,
                    text: String::new(),
                })
                .collect(),
            recipients: run_config.desired.recipients.iter().map(ToString::to_string).collect(),
            kind: KIND.to_owned(),
            name: run_config.desired.name.to_string(),
            id: run_config.own.id.clone(),
        };
        let layouts = &self.layouts;
        let sealed =
            self.fleet.one(on, async |key, host| host.seal_files(request(&layouts[&key])).await);
        sealed.await.map(Option::unwrap_or_default)
    }

    pub(crate) async fn forget_bundle(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        let name = Sealed::name(&self.run_config.own.claim);
        let keys = Self::keys(hosts);
        let removed = self.fleet.some(&keys, async |_, host| host.remove_record(&name).await);
        most_severe(removed.await).map(drop)
    }
}
