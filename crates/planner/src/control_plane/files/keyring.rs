//! The keys that rotations generate, and the files that components read them from.
//!
//! A node keeps all these keys in one file, so that each phase is one write. Encryption keys are never deleted from that file, because
//! etcd snapshots need them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use sha256::{Sha256, hex};

use crate::control_plane::phases::key_rotation::{KmsUse, Rotation};
use crate::control_plane::{Component, Desired, EncryptionFile, EncryptionKey};
use crate::name::DirPath;

/// A KMS v2 plugin that runs on each node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kms {
    /// The path of the plugin's Unix socket.
    pub socket: DirPath,
    /// The timeout of one call.
    pub timeout: Duration,
}

impl Kms {
    /// The plugin's name in the encryption configuration. It must never change: every Secret in etcd is prefixed with it.
    pub const NAME: &'static str = "ha-kms";

    /// Renders the plugin as a provider of the encryption configuration.
    fn provider(&self) -> String {
        let name = Self::NAME;
        let socket = &self.socket;
        let timeout = self.timeout.as_millis();
        format!(
            "  - kms:\n      apiVersion: v2\n      name: {name}\n      endpoint: unix://{socket}\n      timeout: {timeout}ms\n"
        )
    }
}

/// A key pair for service account tokens, in PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountKey {
    pub private: String,
    pub public: String,
}

/// A key as an encryption configuration lists it. This is a stored format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedKey {
    /// The cipher: `secretbox`, `aescbc` or `aesgcm`.
    pub provider: String,
    pub name: String,
    /// The key in base64.
    pub secret: String,
}

impl NamedKey {
    /// Returns the entry of one of the control plane's own keys.
    pub fn own(generation: u32, key: &EncryptionKey) -> Self {
        Self {
            provider: "secretbox".to_owned(),
            name: EncryptionKey::name(generation),
            secret: key.base64().to_owned(),
        }
    }

    /// Returns the text that stands for a borrowed key. Its name is of no use, because all control planes name their keys alike.
    fn digest(&self) -> String {
        Self::label("borrowed", &hex(&Sha256::digest(&self.secret)[..16]))
    }

    /// Returns the text that stands for an inherited key in a comma-separated list of fingerprints.
    pub fn label(provider: &str, name: &str) -> String {
        format!("{provider}:{}", name.replace(',', "_"))
    }
}

impl fmt::Debug for NamedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} key {:?}", self.provider, self.name)
    }
}

/// The keys of a control plane, by generation. This is a stored format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyring {
    /// The encryption key that the control plane was created with. It is stored in a separate file.
    #[serde(skip)]
    pub first: Option<EncryptionKey>,
    /// An identifier of the node's CAs, which are also stored separately. Empty for the original CAs.
    #[serde(skip)]
    pub ca_mark: String,
    /// True if the node has the files with which the controller manager signs during and after a CA rotation.
    #[serde(skip)]
    pub has_signer: bool,
    /// The state of the rotation, which determines the use of each key.
    pub rotation: Rotation,
    /// The encryption keys after the first one.
    pub encryption_keys: BTreeMap<u32, EncryptionKey>,
    /// All service account keys whose tokens are accepted. Empty if the original key has never been rotated.
    pub account_keys: BTreeMap<u32, AccountKey>,
    /// The encryption keys of the kubeadm cluster that this control plane took over. They only decrypt, and API servers load them
    /// whenever they load the first key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<NamedKey>,
    /// The encryption keys of the cluster that this one is a clone of. They only decrypt, and are deleted once no Secret needs them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub borrowed: Vec<NamedKey>,
    /// The digests of the borrowed keys that were deleted. An API server's configuration has such a key until its restart.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub returned: BTreeSet<String>,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keyring").field(&self.rotation).finish()
    }
}

impl Desired {
    /// Returns the spec for a node with this keyring. A node keeps its signer when `ca` is removed from the configuration, because
    /// `ca.crt` may then hold two certificates, or one that does not match the original key.
    pub fn with_signer_of(&self, keyring: &Keyring) -> Cow<'_, Self> {
        if self.manages_ca || !keyring.has_signer {
            return Cow::Borrowed(self);
        }
        Cow::Owned(self.edited(|spec| spec.manages_ca = true))
    }
}

impl Keyring {
    /// Returns the keyring before any rotation.
    pub fn new(first: Option<EncryptionKey>) -> Self {
        Self { first, ..Self::default() }
    }

    /// Returns all encryption keys with their generations, oldest first.
    pub fn all_encryption_keys(&self) -> impl Iterator<Item = (u32, &EncryptionKey)> {
        let later = self.encryption_keys.iter().map(|(generation, key)| (*generation, key));
        self.first.iter().map(|key| (1, key)).chain(later)
    }

    /// Returns all encryption keys with their generations: the active key, and then the others from the oldest.
    fn keys_with_active_first(&self) -> Vec<(u32, &EncryptionKey)> {
        let mut keys: Vec<_> = self.all_encryption_keys().collect();
        keys.sort_by_key(|(generation, _)| *generation != self.rotation.active.encryption_key);
        keys
    }

    /// Returns all keys that may decrypt a Secret.
    pub fn decrypting_keys(&self) -> Vec<NamedKey> {
        let own =
            self.all_encryption_keys().map(|(generation, key)| NamedKey::own(generation, key));
        own.chain(self.borrowed.clone()).chain(self.inherited.clone()).collect()
    }

    /// Replaces the borrowed keys.
    pub fn borrow(&mut self, keys: Vec<NamedKey>) {
        self.returned.extend(self.borrowed.iter().map(NamedKey::digest));
        self.borrowed = keys;
    }

    /// Lists the keys in an encryption configuration that were borrowed earlier.
    pub fn returned_in(&self, file: &EncryptionFile) -> Vec<NamedKey> {
        file.keys.iter().filter(|key| self.returned.contains(&key.digest())).cloned().collect()
    }

    /// Deletes the service account keys whose tokens are no longer accepted.
    pub fn delete_retired_keys(&mut self) {
        let Rotation { trusts_previous, newest, .. } = self.rotation;
        self.account_keys
            .retain(|generation, _| trusts_previous || *generation == newest.service_account_key);
    }

    /// Lists the keys that Secrets may be encrypted with, by their fingerprints and with the active key first. The KMS plugin and
    /// inherited keys are listed by their names.
    pub fn fingerprints(&self) -> Vec<String> {
        let own = self.keys_with_active_first().into_iter().map(|(_, key)| key.fingerprint());
        let inherited = self.inherited.iter().map(|key| NamedKey::label(&key.provider, &key.name));
        let mut all: Vec<_> = own.chain(inherited).collect();
        all.extend(self.borrowed.iter().map(NamedKey::digest));
        match self.rotation.kms {
            KmsUse::None => {}
            KmsUse::Reads => all.push(Kms::NAME.to_owned()),
            KmsUse::Writes => all.insert(0, Kms::NAME.to_owned()),
        }
        all
    }

    /// Returns the keys that an API server needs, the active key first.
    fn loaded_keys(&self, desired: &Desired) -> Vec<(u32, &EncryptionKey)> {
        let mut keys = self.keys_with_active_first();
        if !self.rotation.needs_rewrite(desired) {
            // No Secret is encrypted with a key that is older than the active one.
            keys.retain(|(generation, _)| self.rotation.active.encryption_key <= *generation);
        }
        keys
    }

    /// Lists the providers of the encryption configuration in their order, by the names that [`Self::fingerprints`] uses.
    pub(crate) fn encryption_providers(&self, desired: &Desired) -> Vec<String> {
        let keys = self.loaded_keys(desired);
        let mut names: Vec<_> = keys.iter().map(|(_, key)| key.fingerprint()).collect();
        if desired.kms.is_some() {
            let position = if self.rotation.encrypts_with_kms() { 0 } else { names.len() };
            names.insert(position, Kms::NAME.to_owned());
        }
        names.extend(self.borrowed.iter().map(NamedKey::digest));
        if keys.iter().any(|(generation, _)| *generation == 1) {
            names.extend(self.inherited.iter().map(|it| NamedKey::label(&it.provider, &it.name)));
        }
        names
    }

    /// Renders the encryption configuration. Its first provider encrypts, and all providers decrypt. Returns `None` if the first key is
    /// missing.
    pub(crate) fn encryption(&self, desired: &Desired) -> Option<String> {
        self.first.as_ref()?;
        let keys = self.loaded_keys(desired);
        let secretbox = secretbox_provider(&keys);
        let kms = desired.kms.as_ref().map(Kms::provider).unwrap_or_default();
        let own =
            if self.rotation.encrypts_with_kms() { [kms, secretbox] } else { [secretbox, kms] };
        let has_first_key = keys.iter().any(|(generation, _)| *generation == 1);
        let borrowed = decrypting_providers(&self.borrowed);
        let inherited =
            if has_first_key { decrypting_providers(&self.inherited) } else { String::new() };
        Some(format!(
            "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources:
  - secrets
  providers:
{}{borrowed}{inherited}  - identity: {{}}
",
            own.concat()
        ))
    }

    /// Returns true if the desired encryption configuration may decrypt Secrets that `present` cannot. A key that has never been active
    /// does not count.
    pub fn decrypts_more_than(&self, present: &EncryptionFile, desired: &Desired) -> bool {
        let wanted = self.encryption(desired).unwrap_or_default();
        let Ok(wanted) = EncryptionFile::parse(wanted.as_bytes()) else { return false };
        let unused: Vec<_> = self
            .all_encryption_keys()
            .filter(|(generation, _)| self.rotation.active.encryption_key < *generation)
            .map(|(generation, key)| NamedKey::own(generation, key))
            .collect();
        let adds_key =
            wanted.keys.iter().any(|it| !present.keys.contains(it) && !unused.contains(it));
        let adds_kms = wanted.has_kms && !present.has_kms;
        adds_key || adds_kms
    }

    /// Returns the names and contents of a component's service account key files in the PKI directory. There are none before the first
    /// rotation.
    pub(crate) fn account_files(
        &self,
        desired: &Desired,
        component: Component,
    ) -> Vec<(&'static str, String)> {
        if desired.rotations.service_account_key == 1 {
            return Vec::new();
        }
        let names = AccountFiles::of(desired);
        let active = self.account_keys.get(&self.rotation.active.service_account_key);
        let signer = active.map(|key| key.private.clone()).unwrap_or_default();
        let trusted = self.account_keys.values().map(|key| key.public.as_str()).collect();
        match component {
            Component::ApiServer => vec![(names.trusted, trusted), (names.signer, signer)],
            Component::ControllerManager => vec![(names.manager, signer)],
            Component::Scheduler => Vec::new(),
        }
    }
}

/// Renders each key as a provider of the encryption configuration. An API server tries all providers that have a key of the right name.
fn decrypting_providers(keys: &[NamedKey]) -> String {
    let mut text = String::new();
    for key in keys {
        let keys = json!({ "keys": [{ "name": key.name, "secret": key.secret }] });
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  - {}: {keys}", key.provider);
    }
    text
}

/// Renders the control plane's own keys as a provider of the encryption configuration.
fn secretbox_provider(keys: &[(u32, &EncryptionKey)]) -> String {
    let mut text = "  - secretbox:\n      keys:\n".to_owned();
    for &(generation, key) in keys {
        let name = EncryptionKey::name(generation);
        let secret = key.base64();
        // Writing to a string cannot fail.
        let _ = writeln!(text, "      - name: {name}\n        secret: {secret}");
    }
    text
}

/// The file names of the service account keys. `sa.key` never changes, because it identifies the nodes of one control plane.
pub(crate) struct AccountFiles {
    pub(crate) trusted: &'static str,
    pub(crate) signer: &'static str,
    /// A copy that the controller manager may read.
    pub(crate) manager: &'static str,
}

impl AccountFiles {
    pub(crate) fn of(desired: &Desired) -> Self {
        if desired.rotations.service_account_key == 1 {
            return Self {
                trusted: "sa.pub",
                signer: "sa.key",
                manager: "controller-manager/sa.key",
            };
        }
        Self {
            trusted: "sa-trusted.pub",
            signer: "sa-active.key",
            manager: "sa-controller-manager.key",
        }
    }
}
