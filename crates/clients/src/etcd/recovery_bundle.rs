//! The etcd key with the sealed recovery bundle of a control plane. `formats::recovery::etcd_key` names it.

use async_recursion::async_recursion as boxed;
use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp};

use super::{Api, CallError, ask};

/// Result of a linearizable read of the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BundleEntry {
    /// The sealed bundle, or `None` if the key does not exist.
    pub text: Option<String>,
    /// The revision of the last write, or 0.
    changed: i64,
}

impl Api {
    /// Reads the recovery bundle under `key`.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn recovery_bundle(&self, key: &str) -> Result<BundleEntry, CallError> {
        let mut client = self.0.kv_client();
        let reply = ask("read the recovery bundle from etcd", client.get(key, None)).await?.0;
        let entry = reply.kvs.first().map(|it| BundleEntry {
            text: Some(String::from_utf8_lossy(&it.value).into_owned()),
            changed: it.mod_revision,
        });
        Ok(entry.unwrap_or_default())
    }

    /// Lists the etcd keys with the prefix `beginning`, without reading the bundles that they hold.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn recovery_bundle_keys(&self, beginning: &str) -> Result<Vec<String>, CallError> {
        let mut client = self.0.kv_client();
        let options = GetOptions::new().with_prefix().with_keys_only();
        let reply =
            ask("list the recovery bundles in etcd", client.get(beginning, Some(options))).await?;
        Ok(reply.kvs().iter().map(|it| String::from_utf8_lossy(it.key()).into_owned()).collect())
    }

    /// Stores a bundle under `key`, or removes the key if `text` is `None`. Does nothing if the key was written since `seen` was read,
    /// so a request that a slow member passes on late cannot overwrite a newer bundle.
    ///
    /// # Errors
    /// The call fails or times out, or etcd has no room. The key may have been written nevertheless.
    #[boxed]
    pub async fn set_recovery_bundle(
        &self,
        key: &str,
        seen: &BundleEntry,
        text: Option<String>,
    ) -> Result<(), CallError> {
        let unchanged = Compare::mod_revision(key, CompareOp::Equal, seen.changed);
        let change = match text {
            Some(text) => TxnOp::put(key, text, None),
            None => TxnOp::delete(key, None),
        };
        let txn = Txn::new().when([unchanged]).and_then([change]);
        ask("update the recovery bundle in etcd", self.0.kv_client().txn(txn)).await.map(drop)
    }
}
