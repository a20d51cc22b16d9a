//! Recovery from a bundle: validation against the configuration, and restoration of the keys on the nodes.

use std::collections::BTreeMap;

use formats::recovery::Bundle;
use host::{File, HostError, Locked};
use planner::control_plane::{CaKind, Component, Desired, Encryption, Keyring, KeysId, KmsUse};
use planner::name::Name;
use planner::pki::rotation::{Ca, CaSpec, CaSpecs, MAIN, Phase, issuers};
use rcgen::{KeyPair, PublicKeyData as _};
use sha256::Sha256;

use super::rotation::{self, KEYRING};
use super::{SECRETBOX, Shared, secret};
use crate::drivers::ca_rotation::{ROTATION_FILE, RotationFile};
use crate::drivers::control_plane::layout::{HostLayout, user};
use crate::drivers::control_plane::{ControlPlane, KIND};
use crate::engine::most_severe;

/// The file with the private service account key.
pub(crate) const ACCOUNTS: &str = "sa.key";

/// The control plane as the state records it. It shows which rotations ended after a bundle was sealed.
#[derive(Clone, Debug)]
pub struct LastApplied {
    /// The spec of the last successful apply.
    pub desired: Desired,
    /// The CA settings of that apply.
    pub cas: CaSpecs,
    /// The CAs that clients were given, the newest first. Empty if they are not known.
    pub ca_certificate: String,
    /// The bundle in the state, if the identity opens it.
    pub bundle: Option<Bundle>,
}

impl LastApplied {
    fn file(&self, name: &str) -> Option<&[u8]> {
        self.bundle.as_ref()?.files.get(name).map(String::as_bytes)
    }

    /// Returns true if the service account keys before this generation have been retired.
    fn has_retired_keys_before(&self, generation: u32) -> bool {
        let sealed = self.file(KEYRING).and_then(rotation::parse).map(|it| it.rotation);
        let applied = (self.desired.rotations, self.desired.trusts_previous_account_key);
        let mut known =
            sealed.map(|it| (it.newest, it.trusts_previous)).into_iter().chain([applied]);
        known.any(|(newest, trusts)| !trusts && generation <= newest.service_account_key)
    }

    /// Returns true if the rotation to the newest certificate of this CA has ended. `trust_previous_ca` may be true again.
    fn has_ended(&self, name: &str, ca: &Ca) -> bool {
        let ring = self.file(ROTATION_FILE).and_then(RotationFile::parse).unwrap_or_default();
        if ring.cas.get(name).is_some_and(|it| it.newest == ca.newest && it.previous.is_none()) {
            return true;
        }
        if name == MAIN {
            return issuers(&self.ca_certificate) == issuers(&ca.newest.certificate);
        }
        self.cas.get(name).is_some_and(|it| !it.trusts_previous && ca.generation <= it.generation)
    }
}

/// The validated keys from a recovery bundle, ready to be written to the hosts.
#[derive(Clone, Debug)]
pub struct Recovery {
    keys: KeysId,
    bundle: Bundle,
    keyring: Keyring,
    ring: RotationFile,
    lacks_kms: bool,
}

/// A reason why a recovery bundle does not match the control plane.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The bundle belongs to another resource.
    #[error("the bundle belongs to the {kind} {name:?}")]
    Other {
        /// The kind of that resource.
        kind: String,
        /// The name of that resource.
        name: String,
    },
    /// The control plane is a clone, and the bundle is not its own.
    #[error(
        "the bundle was not sealed by this clone, and would give it the CAs of another cluster"
    )]
    Original,
    /// A file is missing from the bundle or malformed, for example because the bundle was assembled by hand.
    #[error("the file {0} in the bundle is missing or malformed")]
    Incomplete(String),
    /// The configuration encrypts Secrets, but the bundle has no encryption key.
    #[error(
        "the bundle has no encryption key for Secrets, so it was sealed with `encryption_at_rest = \"none\"`"
    )]
    WithoutSecrets,
    /// The bundle lacks the key of a later rotation.
    #[error(
        "the bundle was sealed before `rotations.{0}` was raised to {1}. Use a later bundle, or lower that number and restore an etcd snapshot from that time"
    )]
    Outdated(&'static str, u32),
    /// The configuration is older than the bundle.
    #[error(
        "the bundle was sealed when `rotations.{0}` was {1}, but the configuration has a lower number"
    )]
    Newer(String, u32),
    /// A recovery would generate a CA that no client trusts.
    #[error(
        "the bundle was sealed before `rotations.{0}` was raised to {1}, so it lacks the CA that clients trust"
    )]
    OutdatedCa(String, u32),
    /// The CA in the bundle differs from the CA in this attribute.
    #[error("the CA in the bundle differs from the `{0}` of this control plane")]
    OtherCa(&'static str),
    /// The bundle has an encryption key, but the configuration disables encryption, so Secrets would be unreadable.
    #[error(
        "the recovery bundle has an encryption key for Secrets, but `encryption_at_rest` is `\"none\"`"
    )]
    WithSecrets,
}

impl Recovery {
    /// Checks the bundle, and skips the phases of rotations that have passed since it was sealed. Nodes therefore never start
    /// with a retired key. `last` is None if there is no state.
    ///
    /// # Errors
    /// Fails if the bundle belongs to another control plane, is incomplete, or does not match the configuration.
    pub fn new(
        bundle: Bundle,
        desired: &Desired,
        specs: &CaSpecs,
        last: Option<&LastApplied>,
    ) -> Result<Self, RecoveryError> {
        // With a state, the comparison of the CAs refuses the bundle of a clone's original.
        if desired.etcd.clone.is_some() && last.is_none() {
            let keyring = bundle.files.get(KEYRING).and_then(|it| rotation::parse(it.as_bytes()));
            if keyring.and_then(|it| it.rotation.cloned) != desired.etcd.clone {
                return Err(RecoveryError::Original);
            }
        }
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
        let mut ring = bundle
            .files
            .get(ROTATION_FILE)
            .map_or(Some(RotationFile::default()), |it| RotationFile::parse(it.as_bytes()))
            .ok_or_else(|| wrong(ROTATION_FILE))?;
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
        let keyring = keyring.transpose()?.unwrap_or_default();
        let lacks_kms = keyring.rotation.kms != KmsUse::None && desired.kms.is_none();
        let keyring = recovered_keyring(keyring, desired, last)?;
        check_cas(&ring, text(&format!("{MAIN}/ca.crt"))?, specs, last)?;
        drop_retired_cas(&mut ring, specs, last);
        Ok(Self { keys: shared.id(), bundle, keyring, ring, lacks_kms })
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns true if Secrets needed the KMS plugin when the bundle was sealed, and the configuration has none.
    pub fn lacks_kms(&self) -> bool {
        self.lacks_kms
    }

    /// Returns the fingerprint of the bundle's keys.
    pub fn keys(&self) -> &KeysId {
        &self.keys
    }

    /// Returns the key and the certificate of the CA that signs the certificates of hosts.
    fn signer(&self, which: CaKind) -> Option<(Vec<u8>, Vec<u8>)> {
        if let Some(ca) = self.ring.cas.get(which.file()) {
            let signer = ca.signer_from(Phase::Switch).clone();
            return Some((signer.key.into_bytes(), signer.certificate.into_bytes()));
        }
        let part = |it: &str| self.bundle.files.get(&format!("{}/ca.{it}", which.file())).cloned();
        Some((part("key")?.into_bytes(), part("crt")?.into_bytes()))
    }
}

fn recovered_keyring(
    mut keyring: Keyring,
    desired: &Desired,
    last: Option<&LastApplied>,
) -> Result<Keyring, RecoveryError> {
    let newest = keyring.rotation.newest;
    if let Some((key, wanted)) = newest.reconciled_with(desired.rotations) {
        return Err(RecoveryError::Outdated(key, wanted));
    }
    if let Some((key, sealed)) = desired.rotations.reconciled_with(newest) {
        return Err(RecoveryError::Newer(key.to_owned(), sealed));
    }
    let was_retired = last.is_some_and(|it| it.has_retired_keys_before(newest.service_account_key));
    let trusts_previous = desired.trusts_previous_account_key && !was_retired;
    keyring.rotation = keyring.rotation.recovered(desired, trusts_previous);
    keyring.delete_retired_keys();
    Ok(keyring)
}

/// Checks that the bundle has the configured CAs, or the CAs of the last apply, from which a rotation can begin. `first` is the
/// certificate of the main CA, which is used if the bundle's ring lacks that CA.
fn check_cas(
    ring: &RotationFile,
    first: &str,
    specs: &CaSpecs,
    last: Option<&LastApplied>,
) -> Result<(), RecoveryError> {
    let main = ring.cas.get(MAIN);
    if let Some(given) = last.map(|it| it.ca_certificate.trim()).filter(|it| !it.is_empty()) {
        let trusted = main.map_or_else(|| first.to_owned(), Ca::trusted);
        let has_newest = issuers(given).first().is_some_and(|it| issuers(&trusted).contains(it));
        // The rotation in the bundle may have been reversed since. To end it would then delete the CA that clients trust.
        let ends = specs.get(MAIN).is_some_and(|it| !it.trusts_previous);
        let remains = issuers(main.map_or(first, |it| &it.newest.certificate));
        let would_lock_out = ends && !remains.iter().all(|it| issuers(given).contains(it));
        if would_lock_out || !has_newest && given != trusted.trim() {
            return Err(RecoveryError::OtherCa("ca_certificate"));
        }
    }
    for (name, spec) in specs {
        let generation = ring.cas.get(*name).map_or(1, |it| it.generation);
        let attribute = name.replace('-', "_");
        if spec.generation < generation {
            return Err(RecoveryError::Newer(attribute, generation));
        }
        // A user-supplied CA is replacing the first CA, without a higher generation.
        let is_moving_to_own = ring.cas.get(*name).is_some_and(|ca| {
            ca.generation == 1
                && ca.previous.is_some()
                && issuers(&ca.newest.certificate).iter().all(|it| it.public_key != ca.identity)
        });
        let has = |wanted: &CaSpec| match &wanted.own {
            Some(own) => own.certificate == main.map_or(first, |it| &it.newest.certificate),
            None => wanted.generation <= generation && !is_moving_to_own,
        };
        if !has(spec) && !last.and_then(|it| it.cas.get(name)).is_some_and(has) {
            return Err(if spec.own.is_none() && generation < spec.generation {
                RecoveryError::OutdatedCa(attribute, spec.generation)
            } else {
                RecoveryError::OtherCa("ca.certificate")
            });
        }
    }
    Ok(())
}

/// Ends the open CA rotations of a bundle if the configuration ends them, or the state shows that they have ended.
fn drop_retired_cas(ring: &mut RotationFile, specs: &CaSpecs, last: Option<&LastApplied>) {
    for (name, ca) in ring.cas.iter_mut().filter(|it| it.1.previous.is_some()) {
        let ends = specs.get(name.as_str()).is_some_and(|it| !it.trusts_previous);
        if ends || last.is_some_and(|it| it.has_ended(name, ca)) {
            (ca.phase, ca.previous) = (Phase::Drop, None);
            ring.revision += 1;
        }
    }
}

impl ControlPlane<'_> {
    /// Writes the keys from the bundle to the hosts, as ordinary files.
    pub(crate) async fn recover(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        let keys = Self::keys(hosts);
        self.make_directories(&keys).await?;
        let (layouts, recovery) = (&self.layouts, self.run_config.recovery.as_ref());
        let text = |file: &str| {
            let found = recovery.and_then(|it| it.bundle.files.get(file));
            found.map(|it| it.as_bytes().to_vec())
        };
        let put = self.fleet.some(&keys, async |key, host| {
            let layout = &layouts[&key];
            // Write the rotation state first, because a host that has the other keys counts as recovered.
            if let Some(it) = recovery.filter(|it| 0 < it.ring.revision) {
                host.put(it.ring.file(&self.run_config.cas().directory)).await?;
            }
            if let Some(keyring) =
                recovery.map(Recovery::keyring).filter(|it| 0 < it.rotation.revision)
            {
                rotation::put(&host, layout, keyring).await?;
            }
            for which in CaKind::OWN {
                if let Some(signer) = recovery.and_then(|it| it.signer(which)) {
                    put_ca(&host, layout, which, signer).await?;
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
}

/// Writes the private key and then the certificate of a CA.
pub(crate) async fn put_ca(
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
