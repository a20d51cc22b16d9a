//! The bundle that brings keys back: what is in it, how nodes keep it, and how its keys come to hosts.

use std::collections::{BTreeMap, BTreeSet};

use formats::recovery::Bundle;
use host::messages::{SealFilesRequest, SealedFile};
use host::{File, HostError, Locked};
use planner::kubernetes::{
    CaKind, Component, Desired, Encryption, Generations, Keyring, KeysId, Rewrite, StoredBundle,
};
use planner::name::Name;
use planner::pki::rotation::{Ca, MAIN};
use rcgen::{KeyPair, PublicKeyData as _};
use serde::{Deserialize, Serialize};
use sha256::Sha256;

use super::keys::{SECRETBOX, Shared, secret};
use super::layout::{HostLayout, user};
use super::rotation::{self, KEYRING};
use super::{ControlPlane, HostObservation, KIND};
use crate::actions::ca_rotation::{RING, Ring};
use crate::actions::host_state::Journal;
use crate::engine::most_severe;
use crate::engine::record::Claim;

/// The key of service accounts.
const ACCOUNTS: &str = "sa.key";

/// Keys from a bundle, as hosts are to have them.
#[derive(Clone, Debug)]
pub struct Recovery {
    keys: KeysId,
    bundle: Bundle,
    keyring: Option<Keyring>,
    ring: Ring,
}

/// Why a bundle does not fit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// Of something else.
    #[error("it is of the {kind} {name:?}")]
    Other {
        /// Of the object.
        kind: String,
        /// Of the object.
        name: String,
    },
    /// An administrator has made it by hand.
    #[error("its {0} is not what it should be")]
    Incomplete(String),
    /// Secrets could not be written as specified.
    #[error(
        "it holds no key for Secrets, so the control plane had `encryption_at_rest = \"none\"`"
    )]
    WithoutSecrets,
    /// It lacks a key.
    #[error(
        "it was sealed before `rotations.{0}` was {1}; use a later one, or lower that number and restore a snapshot of that time"
    )]
    Outdated(&'static str, u32),
    /// Secrets could not be read.
    #[error(
        "it holds a key for Secrets, so the control plane had `encryption_at_rest = \"secretbox\"`"
    )]
    WithSecrets,
}

/// Files of a bundle, below the directory of keys and certificates.
fn files(encryption: Encryption) -> Vec<String> {
    let ca = |it: CaKind| ["key", "crt"].map(|part| format!("{}/ca.{part}", it.file()));
    let mut files: Vec<_> = CaKind::OWN.into_iter().flat_map(ca).collect();
    files.push(ACCOUNTS.to_owned());
    if encryption != Encryption::None {
        files.push(SECRETBOX.to_owned());
    }
    files
}

impl Recovery {
    /// For this control plane.
    ///
    /// # Errors
    /// The bundle is of another one, or lacks something.
    pub fn new(bundle: Bundle, desired: &Desired) -> Result<Self, RecoveryError> {
        if bundle.kind != KIND || bundle.name != desired.name.as_str() {
            return Err(RecoveryError::Other { kind: bundle.kind, name: bundle.name });
        }
        match (bundle.files.contains_key(SECRETBOX), desired.encryption) {
            (false, Encryption::Secretbox | Encryption::Kms) => {
                return Err(RecoveryError::WithoutSecrets);
            }
            (true, Encryption::None) => return Err(RecoveryError::WithSecrets),
            _ => {}
        }
        let wrong = |it: &str| RecoveryError::Incomplete(it.to_owned());
        let text = |it: &str| bundle.files.get(it).ok_or_else(|| wrong(it));
        let digest = |it: &str| {
            let key = KeyPair::from_pem(text(it)?).map_err(|_| wrong(it))?;
            Ok(Sha256::digest(key.subject_public_key_info()))
        };
        let ring = bundle
            .files
            .get(RING)
            .map_or(Some(Ring::default()), |it| Ring::parse(it.as_bytes()))
            .ok_or_else(|| wrong(RING))?;
        let mut cas = BTreeMap::new();
        for which in CaKind::OWN {
            text(&format!("{}/ca.crt", which.file()))?;
            let present = digest(&format!("{}/ca.key", which.file()))?;
            cas.insert(which, ring.cas.get(which.file()).map_or(present, |it| it.identity));
        }
        let secret = match desired.encryption {
            Encryption::None => None,
            Encryption::Secretbox | Encryption::Kms => {
                let found = secret(text(SECRETBOX)?.as_bytes());
                Some(found.ok_or_else(|| wrong(SECRETBOX))?)
            }
        };
        let shared = Shared { cas, accounts: digest(ACCOUNTS)?, secret: secret.as_ref() };
        let keyring = bundle.files.get(KEYRING);
        let keyring =
            keyring.map(|it| rotation::parse(it.as_bytes()).ok_or_else(|| wrong(KEYRING)));
        let mut keyring = keyring.transpose()?;
        let newest = keyring.as_ref().map(|it| it.rotation.newest).unwrap_or_default();
        if let Some((key, wanted)) = newest.behind(desired.rotations) {
            return Err(RecoveryError::Outdated(key, wanted));
        }
        // The objects in etcd may be of any time.
        if let Some(it) = keyring.as_mut().filter(|it| it.rotation.rewrite != Rewrite::Needless) {
            it.rotation.rewrite = Rewrite::Pending;
        }
        Ok(Self { keys: shared.id(), bundle, keyring, ring })
    }

    /// None: no key was ever rotated.
    pub(super) fn keyring(&self) -> Option<&Keyring> {
        self.keyring.as_ref()
    }

    /// Stands for its keys.
    pub fn keys(&self) -> &KeysId {
        &self.keys
    }

    /// The certificate of the control plane's CA in PEM.
    pub fn ca(&self) -> String {
        let found = self.bundle.files.get(&format!("{}/ca.crt", CaKind::Cluster.file()));
        self.ring.cas.get(MAIN).map(Ca::published).or(found.cloned()).unwrap_or_default()
    }
}

/// A bundle next to the record of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Sealed {
    /// Stands for the keys in it.
    keys: String,
    /// Who can open it, in order.
    recipients: BTreeSet<String>,
    /// In the armour of age. Empty: there is none.
    text: String,
}

impl Journal for Sealed {
    fn name(claim: &Claim) -> String {
        format!("{}.recovery", crate::actions::record_name(claim))
    }
}

impl Sealed {
    fn new(
        desired: &Desired,
        keys: &KeysId,
        (newest, ring): (Generations, u64),
        text: String,
    ) -> Self {
        let recipients = desired.recipients.iter().map(ToString::to_string).collect();
        let keys = if newest == Generations::default() {
            keys.0.clone()
        } else {
            format!("{}+{}+{}", keys.0, newest.encryption_key, newest.service_account_key)
        };
        let keys = if ring == 0 { keys } else { format!("{keys}+ca{ring}") };
        Self { keys, recipients, text }
    }

    /// What the planner sees of it. What cannot be read is made again.
    pub(super) fn seen(
        found: Option<Self>,
        desired: &Desired,
        keys: Option<&KeysId>,
        newest: (Generations, u64),
    ) -> StoredBundle {
        let Some(found) = found else { return StoredBundle::Stale };
        if found.text.is_empty() {
            return StoredBundle::Absent;
        }
        let specified = keys.map(|it| Self::new(desired, it, newest, found.text.clone()));
        if specified.as_ref() == Some(&found) && !desired.recipients.is_empty() {
            return StoredBundle::Current(found.text);
        }
        StoredBundle::Stale
    }
}

impl HostObservation {
    /// The recovery bundle that the host keeps, where it is as specified.
    pub fn bundle(&self) -> Option<&str> {
        match &self.facts.bundle {
            StoredBundle::Current(text) if self.is_ours() => Some(text),
            _ => None,
        }
    }

    /// Whether the host has all keys of the control plane.
    pub fn has_keys(&self) -> bool {
        self.is_ours() && self.facts.keys.is_some()
    }
}

impl ControlPlane<'_> {
    /// Puts the keys of the bundle to where they belong. They travel as a file does.
    pub(super) async fn recover(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        let keys = Self::keys(hosts);
        self.make_directories(&keys).await?;
        let (layouts, recovery) = (&self.layouts, self.run_config.recovery.as_ref());
        let text = |file: &str| {
            let found = recovery.and_then(|it| it.bundle.files.get(file));
            found.map(|it| it.as_bytes().to_vec())
        };
        let put = self.fleet.some(&keys, async |key, host| {
            let layout = &layouts[&key];
            // First: a host that has the other keys counts as recovered.
            if let Some(it) = recovery.filter(|it| 0 < it.ring.revision) {
                host.put(it.ring.file(&self.run_config.cas().directory)).await?;
            }
            if let Some(keyring) = recovery.and_then(Recovery::keyring) {
                rotation::put(&host, layout, keyring).await?;
            }
            for which in CaKind::OWN {
                let part = |it: &str| text(&format!("{}/ca.{it}", which.file()));
                if let (Some(key), Some(certificate)) = (part("key"), part("crt")) {
                    put_ca(&host, layout, which, (key, certificate)).await?;
                }
            }
            let server = user(Component::ApiServer);
            for (file, user) in [(ACCOUNTS, server), (SECRETBOX, "")] {
                let Some(content) = text(file) else { continue };
                let (user, group) = (user.to_owned(), user.to_owned());
                let path = layout.pki(file);
                host.put(File { path, content, mode: 0o600, user, group }).await?;
            }
            Ok(())
        });
        most_severe(put.await).map(drop)
    }

    /// The bundle of that node on these too; without one, a new one, which the first of them seals.
    pub(super) async fn store_bundle(
        &mut self,
        from: Option<&Name>,
        hosts: &[Name],
    ) -> Result<(), HostError> {
        let source = from.or(hosts.first()).map(ToString::to_string).unwrap_or_default();
        let lost = || HostError::Failed {
            host: self.run_config.called.clone(),
            call: "keep a recovery bundle".to_owned(),
            reason: "the keys of it are gone".to_owned(),
        };
        let observation = self.observations.get(&source).ok_or_else(lost)?;
        let keys = observation.facts.keys.clone().ok_or_else(lost)?;
        let newest = (observation.facts.rotation.newest, observation.ca_rotation.ring.revision);
        let text = match observation.bundle().filter(|_| from.is_some()) {
            Some(text) => text.to_owned(),
            None => self.seal(&source).await?,
        };
        let sealed = Sealed::new(&self.run_config.desired, &keys, newest, text);
        let claim = &self.run_config.own.claim;
        let keys = Self::keys(hosts);
        let put = self.fleet.some(&keys, async |_, host| sealed.put(&host, claim).await);
        most_severe(put.await).map(drop)
    }

    /// No key leaves the host but in the bundle.
    async fn seal(&mut self, on: &str) -> Result<String, HostError> {
        let run_config = &self.run_config;
        let has_keyring =
            self.observations.get(on).is_some_and(|it| 0 < it.facts.rotation.revision);
        let has_ring = self.observations.get(on).is_some_and(|it| 0 < it.ca_rotation.ring.revision);
        let request = |layout: &HostLayout| SealFilesRequest {
            files: files(run_config.desired.encryption)
                .into_iter()
                .chain(has_keyring.then(|| KEYRING.to_owned()))
                .chain(has_ring.then(|| RING.to_owned()))
                .map(|name| SealedFile { path: layout.pki(&name).into(), name })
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

    pub(super) async fn forget_bundle(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        let name = Sealed::name(&self.run_config.own.claim);
        let keys = Self::keys(hosts);
        let removed = self.fleet.some(&keys, async |_, host| host.remove_record(&name).await);
        most_severe(removed.await).map(drop)
    }
}

/// A CA as a whole; the key goes first.
pub(super) async fn put_ca(
    host: &Locked,
    layout: &HostLayout,
    which: CaKind,
    (key, certificate): (Vec<u8>, Vec<u8>),
) -> Result<(), HostError> {
    let own = layout.ca(which);
    host.make_directory(&own, 0o755, ("", ""), false).await?;
    for (part, mode, content) in [("key", 0o600, key), ("crt", 0o644, certificate)] {
        let path = format!("{own}/ca.{part}");
        host.put(File { path, content, mode, ..File::default() }).await?;
    }
    Ok(())
}
