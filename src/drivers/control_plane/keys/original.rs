//! The recovery bundles that a clone's etcd has from its original. Only their keys for Secrets are used, and only until the Secrets are
//! encrypted again (ADR 0041).

use clients::etcd::{Api, BundleEntry, CallError};
use formats::recovery::{Identity, etcd_key, etcd_keys_below, is_etcd_key, open};
use host::HostError;
use planner::control_plane::{Encryption, Keyring, KmsUse, NamedKey};

use super::rotation::{self, KEYRING};
use super::{SECRETBOX, secret};
use crate::drivers::control_plane::ControlPlane;

impl ControlPlane<'_> {
    /// Returns the keys with which the cloned Secrets may be encrypted.
    pub(super) async fn keys_of_original(&self) -> Result<Vec<NamedKey>, HostError> {
        let failed = |reason: String| HostError::Failed {
            host: self.run_config.called.clone(),
            call: "take the keys of the cloned Secrets".to_owned(),
            reason,
        };
        let desired = &self.run_config.desired;
        let prefix = desired.etcd_prefix.as_str();
        let bundles = self.ask_etcd(|api| async move { bundles(&api, prefix).await }).await;
        let mut keys = Vec::new();
        for text in bundles.map_err(failed)?.into_iter().filter_map(|(_, entry)| entry.text) {
            let keyring = self.open_keyring(&text).map_err(failed)?;
            if keyring.rotation.kms != KmsUse::None && desired.kms.is_none() {
                return Err(failed("the original uses a KMS plugin. Set `kms.socket` to a plugin with the same key".to_owned()));
            }
            keys.extend(keyring.decrypting_keys());
        }
        if !keys.is_empty() && desired.encryption == Encryption::None {
            return Err(failed("the original encrypts its Secrets, so its clone cannot have `encryption_at_rest = \"none\"`".to_owned()));
        }
        Ok(keys)
    }

    /// Returns the keyring in a sealed bundle, or the reason why it cannot be read.
    fn open_keyring(&self, text: &str) -> Result<Keyring, String> {
        let advice = "Set `recovery_identity` of the provider to the private key of one of the original's `recovery_recipients`";
        let identity = self.run_config.identity.as_ref();
        let identity = identity.ok_or_else(|| format!("the provider has no identity. {advice}"))?;
        let bundle = identity.expose().parse::<Identity>().and_then(|it| open(text, &it));
        let bundle = bundle.map_err(|why| format!("{why}. {advice}"))?;
        let keyring = match bundle.files.get(KEYRING) {
            Some(stored) => rotation::parse(stored.as_bytes())
                .ok_or("the keyring in the bundle is from a later version of the provider")?,
            None => Keyring::default(),
        };
        Ok(Keyring {
            first: bundle.files.get(SECRETBOX).and_then(|it| secret(it.as_bytes())),
            ..keyring
        })
    }

    /// Deletes the bundles of other control planes below this one's prefix. Its own bundle has replaced one of the same name.
    pub(super) async fn delete_bundles_of_original(&self) -> Result<(), HostError> {
        let desired = &self.run_config.desired;
        let prefix = desired.etcd_prefix.as_str();
        let own = &etcd_key(prefix, desired.name.as_str());
        let delete = |api: Api| async move {
            for (key, entry) in bundles(&api, prefix).await? {
                if key != *own {
                    api.set_recovery_bundle(&key, &entry, None).await?;
                }
            }
            Ok(())
        };
        self.ask_etcd(delete).await.map_err(|reason| HostError::Failed {
            host: self.run_config.called.clone(),
            call: "delete the recovery bundle of the original from etcd".to_owned(),
            reason,
        })
    }
}

/// Reads the bundles of all control planes whose objects are below `prefix`, with their keys in etcd.
async fn bundles(api: &Api, prefix: &str) -> Result<Vec<(String, BundleEntry)>, CallError> {
    let mut bundles = Vec::new();
    for key in api.recovery_bundle_keys(&etcd_keys_below(prefix)).await? {
        if is_etcd_key(key.as_bytes(), prefix) {
            let entry = api.recovery_bundle(&key).await?;
            bundles.push((key, entry));
        }
    }
    Ok(bundles)
}
