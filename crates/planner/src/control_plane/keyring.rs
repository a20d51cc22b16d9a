//! The keys that rotations generate, and the files that components read them from.
//!
//! A node keeps all these keys in one file, so that each phase is one write. Encryption keys are never deleted from that file, because
//! etcd snapshots need them.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::rotation::{KmsUse, Rotation};
use super::{Component, Desired, EncryptionKey};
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
        let (name, secret) = (EncryptionKey::name(generation), key.base64().to_owned());
        Self { provider: "secretbox".to_owned(), name, secret }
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
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keyring").field(&self.rotation).finish()
    }
}

impl Keyring {
    /// Returns the keyring before any rotation.
    pub fn new(first: Option<EncryptionKey>) -> Self {
        Self { first, ..Self::default() }
    }

    /// Returns all encryption keys with their generations, oldest first.
    pub fn all_encryption_keys(&self) -> impl Iterator<Item = (u32, &EncryptionKey)> {
        let later = self.encryption_keys.iter().map(|(number, key)| (*number, key));
        self.first.iter().map(|it| (1, it)).chain(later)
    }

    /// Deletes the service account keys whose tokens are no longer accepted.
    pub fn delete_retired_keys(&mut self) {
        let Rotation { trusts_previous, newest, .. } = self.rotation;
        self.account_keys.retain(|it, _| trusts_previous || *it == newest.service_account_key);
    }

    /// Lists the keys that Secrets may be encrypted with, by their fingerprints and with the active key first. The KMS plugin and
    /// inherited keys are listed by their names.
    pub fn fingerprints(&self) -> Vec<String> {
        let mut keys: Vec<_> = self.all_encryption_keys().collect();
        keys.sort_by_key(|it| it.0 != self.rotation.active.encryption_key);
        let mut all: Vec<_> = keys.iter().map(|it| it.1.fingerprint()).collect();
        all.extend(self.inherited.iter().map(|it| NamedKey::label(&it.provider, &it.name)));
        match self.rotation.kms {
            KmsUse::None => {}
            KmsUse::Reads => all.push(Kms::NAME.to_owned()),
            KmsUse::Writes => all.insert(0, Kms::NAME.to_owned()),
        }
        all
    }

    /// Renders the encryption configuration. Its first provider encrypts, and all providers decrypt. Returns `None` if the first key is
    /// missing.
    pub(super) fn encryption(&self, desired: &Desired) -> Option<String> {
        self.first.as_ref()?;
        let active = self.rotation.active.encryption_key;
        let mut keys: Vec<_> = self.all_encryption_keys().collect();
        keys.retain(|it| active <= it.0 || self.rotation.needs_rewrite(desired));
        keys.sort_by_key(|it| it.0 != active);
        let mut secretbox = "  - secretbox:\n      keys:\n".to_owned();
        for &(generation, key) in &keys {
            let (name, secret) = (EncryptionKey::name(generation), key.base64());
            // Writing to a string cannot fail.
            let _ = writeln!(secretbox, "      - name: {name}\n        secret: {secret}");
        }
        let mut inherited = String::new();
        for it in self.inherited.iter().filter(|_| keys.iter().any(|it| it.0 == 1)) {
            let keys = json!({ "keys": [{ "name": it.name, "secret": it.secret }] });
            let _ = writeln!(inherited, "  - {}: {keys}", it.provider);
        }
        let kms = desired.kms.as_ref().map(|Kms { socket, timeout }| {
            let (name, timeout) = (Kms::NAME, timeout.as_millis());
            format!("  - kms:\n      apiVersion: v2\n      name: {name}\n      endpoint: unix://{socket}\n      timeout: {timeout}ms\n")
        });
        let mut providers = [secretbox, kms.unwrap_or_default()];
        if self.rotation.kms == KmsUse::Writes {
            providers.reverse();
        }
        Some(format!(
            "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources:
  - secrets
  providers:
{}{inherited}  - identity: {{}}
",
            providers.concat()
        ))
    }

    /// Returns the names and contents of a component's service account key files in the PKI directory. There are none before the first
    /// rotation.
    pub(super) fn account_files(
        &self,
        desired: &Desired,
        component: Component,
    ) -> Vec<(&'static str, String)> {
        let names = AccountFiles::of(desired);
        let signer = self.account_keys.get(&self.rotation.active.service_account_key);
        let signer = signer.map(|it| it.private.clone()).unwrap_or_default();
        let trusted = self.account_keys.values().map(|it| it.public.as_str()).collect();
        match (component, desired.rotations.service_account_key) {
            (Component::Scheduler, _) | (_, 1) => Vec::new(),
            (Component::ApiServer, _) => vec![(names.trusted, trusted), (names.signer, signer)],
            (Component::ControllerManager, _) => vec![(names.manager, signer)],
        }
    }
}

/// The file names of the service account keys. `sa.key` never changes, because it identifies the nodes of one control plane.
pub(super) struct AccountFiles {
    pub(super) trusted: &'static str,
    pub(super) signer: &'static str,
    /// A copy that the controller manager may read.
    pub(super) manager: &'static str,
}

impl AccountFiles {
    pub(super) fn of(desired: &Desired) -> Self {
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
