//! The etcd key that records the time of a backup's newest verified snapshot. Hosts read it before they take the next snapshot, because
//! they have no other way to communicate.

use async_recursion::async_recursion as boxed;
use etcd_client::{Compare, CompareOp, Txn, TxnOp};

use super::{Api, CallError, ask};

/// Key prefix. Kubernetes keys begin with a slash, and hardly any key begins with a NUL byte.
const BELOW: &str = "\0terraform-provider-ha/backup/";

/// The etcd key of one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoverKey(String);

impl CoverKey {
    /// Returns the key for the backup with this name.
    pub fn of(backup: &str) -> Self {
        Self(format!("{BELOW}{backup}"))
    }
}

/// Result of a linearizable read of a [`CoverKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cover {
    /// Latest time that a verified snapshot covers. `None` if there is no such snapshot.
    pub until: Option<i64>,
    /// Revision of the cluster at the time of the read.
    pub revision: u64,
    changed: i64,
}

impl Api {
    /// Reads the latest time that the backup covers.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn cover(&self, key: &CoverKey) -> Result<Cover, CallError> {
        let mut client = self.0.kv_client();
        let read = client.get(key.0.as_str(), None);
        let reply = ask("read the time of the last backup from etcd", read).await?.0;
        let revision = reply.header.map(|it| it.revision).unwrap_or_default();
        let found = reply.kvs.first();
        // An invalid timestamp counts as absent, so it will be overwritten.
        let until = found.and_then(|it| std::str::from_utf8(&it.value).ok()?.parse().ok());
        Ok(Cover {
            until,
            revision: u64::try_from(revision).unwrap_or_default(),
            changed: found.map(|it| it.mod_revision).unwrap_or_default(),
        })
    }

    /// Records that the backup covers the time `until`, unless another host has written the key since `seen` was read. Returns true if
    /// the key was written.
    ///
    /// # Errors
    /// The call fails or times out. The key may have been written nevertheless.
    #[boxed]
    pub async fn set_cover(
        &self,
        key: &CoverKey,
        seen: Cover,
        until: i64,
    ) -> Result<bool, CallError> {
        let unchanged = Compare::mod_revision(key.0.as_str(), CompareOp::Equal, seen.changed);
        let put = TxnOp::put(key.0.as_str(), until.to_string(), None);
        let txn = Txn::new().when([unchanged]).and_then([put]);
        let reply =
            ask("store the time of the last backup in etcd", self.0.kv_client().txn(txn)).await?;
        Ok(reply.succeeded())
    }
}
