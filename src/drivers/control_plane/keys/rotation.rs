//! The keyring on the nodes, and the phases of a key rotation.

use host::{File, HostError, Locked};
use planner::control_plane::{AccountKey, ClusterWork, Facts, Keyring, Phase};
use planner::name::Name;
use serde::{Deserialize, Serialize};

use super::{derive_public_key, generate_account_key, generate_encryption_key};
use crate::drivers::control_plane::{ControlPlane, HostLayout, PostponedWork};
use crate::engine::most_severe;

/// The name of the keyring file, in the `pki` directory and in a recovery bundle. Only the agent reads it.
pub(crate) const KEYRING: &str = "keyring.json";

/// The keyring file, tagged with its format version.
#[derive(Serialize, Deserialize)]
enum Stored {
    #[serde(rename = "v1")]
    V1(Keyring),
}

/// Parses a keyring file. Returns `None` if it is damaged or was written by a later provider version.
pub(crate) fn parse(content: &[u8]) -> Option<Keyring> {
    serde_json::from_slice(content).ok().map(|Stored::V1(it)| it)
}

/// Serialises a keyring file.
pub(crate) fn print(keyring: &Keyring) -> Result<String, serde_json::Error> {
    serde_json::to_string(&Stored::V1(keyring.clone()))
}

pub(crate) async fn put(
    host: &Locked,
    layout: &HostLayout,
    keyring: &Keyring,
) -> Result<(), HostError> {
    let content = print(keyring).map(String::into_bytes).map_err(|it| HostError::Failed {
        host: layout.host.clone(),
        call: format!("write {KEYRING}"),
        reason: it.to_string(),
    })?;
    host.put(File { path: layout.pki(KEYRING), content, mode: 0o600, ..File::default() })
        .await
        .map(drop)
}

impl ControlPlane<'_> {
    pub(crate) fn latest_keyring(&self) -> Result<Keyring, HostError> {
        let latest = Facts::with_latest_keyring(self.observations.values().map(|it| &it.facts));
        let found = self.observations.values().find(|it| Some(&it.facts) == latest);
        found
            .map(|it| it.keyring.clone())
            .ok_or_else(|| self.key_error("no reachable node has the keys".to_owned()))
    }

    pub(crate) async fn share_keyring(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        self.put_keyring(hosts, &self.latest_keyring()?).await
    }

    async fn put_keyring(&mut self, hosts: &[Name], keyring: &Keyring) -> Result<(), HostError> {
        let keys = Self::keys(hosts);
        let done = self
            .fleet
            .some(&keys, async |key, host| put(&host, &self.layouts[&key], keyring).await);
        most_severe(done.await).map(drop)
    }

    pub(crate) async fn rotate_keys(
        &mut self,
        phase: Phase,
        hosts: &[Name],
    ) -> Result<(), HostError> {
        let mut keyring = self.latest_keyring()?;
        let (before, fingerprints) = (keyring.rotation.newest, keyring.fingerprints());
        let had_borrowed = keyring.rotation.borrows;
        keyring.rotation = keyring.rotation.after(phase, &self.run_config.desired);
        let newest = keyring.rotation.newest;
        if before.encryption_key < newest.encryption_key {
            keyring.encryption_keys.insert(
                newest.encryption_key,
                generate_encryption_key().map_err(|it| self.key_error(it))?,
            );
        }
        if before.service_account_key < newest.service_account_key {
            if before.service_account_key == 1 {
                let first = self.service_account_key(&Self::keys(hosts)).await?;
                let public = derive_public_key(&first).map_err(|it| self.key_error(it))?;
                let private = String::from_utf8_lossy(&first).into_owned();
                keyring.account_keys.insert(1, AccountKey { private, public });
            }
            let key = generate_account_key().map_err(|it| self.key_error(it))?;
            let key = AccountKey { private: key.serialize_pem(), public: key.public_key_pem() };
            keyring.account_keys.insert(newest.service_account_key, key);
        }
        keyring.delete_retired_keys();
        if phase == Phase::Borrow {
            keyring.borrow(Box::pin(self.keys_of_original()).await?);
        }
        if let (Phase::Rewrite, Some(host)) = (phase, hosts.first()) {
            let left = Box::pin(self.rewrite_secrets(host)).await?;
            if !left.is_empty() {
                let work = ClusterWork::Rewrite;
                self.postpone(PostponedWork {
                    work,
                    summary: left.summary(),
                    details: left.lines(),
                });
                return Ok(());
            }
            self.has_rewritten = true;
            if had_borrowed {
                Box::pin(self.delete_bundles_of_original()).await?;
                keyring.borrow(Vec::new());
            }
        }
        self.put_keyring(hosts, &keyring).await?;
        // Snapshot manifests list the keys that are recorded on the etcd hosts, so update that record.
        if keyring.fingerprints() != fingerprints || phase == Phase::Rewrite {
            self.observe_hosts().await;
            self.report_to_etcd(keyring.first.as_ref()).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn reads_version_1() {
        let stored = br#"{"v1":{"rotation":{"revision":3,"newest":{"encryption_key":2,"service_account_key":2},
            "active":{"encryption_key":2,"service_account_key":2},"kms":"Reads","rewrite":{"Done":0},"trusts_previous":true},
            "encryption_keys":{"2":"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="},"account_keys":{"2":{"private":"a","public":"b"}}}}"#;
        let it = super::parse(stored).unwrap();
        assert_eq!(
            (it.rotation.revision, it.encryption_keys.len(), &*it.account_keys[&2].private),
            (3, 1, "a")
        );
    }
}
