//! Until when the data of a cluster is in a backup: one key of our own in the cluster, for those who would take the next
//! snapshot. Hosts have no other way to each other.

use etcd_client::{Compare, CompareOp, Txn, TxnOp};

use super::{Api, CallError, ask};

/// Keys of Kubernetes begin with a slash, and hardly any key with a zero.
const BELOW: &str = "\0terraform-provider-ha/backup/";

/// The key of one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoverKey(String);

impl CoverKey {
    /// Of the backup that is called so.
    pub fn of(backup: &str) -> Self {
        Self(format!("{BELOW}{backup}"))
    }
}

/// What a linearizable read of it reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cover {
    /// The newest moment of which there is a verified snapshot. None: of none.
    pub until: Option<i64>,
    /// The last change of the cluster at that time.
    pub revision: u64,
    changed: i64,
}

impl Api {
    /// Until when there is a backup.
    ///
    /// # Errors
    /// As every call; also without a quorum.
    pub async fn cover(&self, key: &CoverKey) -> Result<Cover, CallError> {
        let mut client = self.0.kv_client();
        let read = client.get(key.0.as_str(), None);
        let reply = ask("report until when there is a backup", read).await?.0;
        let revision = reply.header.map(|it| it.revision).unwrap_or_default();
        let found = reply.kvs.first();
        // What is no moment is as if there were none: it is written again.
        let until = found.and_then(|it| std::str::from_utf8(&it.value).ok()?.parse().ok());
        Ok(Cover {
            until,
            revision: u64::try_from(revision).unwrap_or_default(),
            changed: found.map(|it| it.mod_revision).unwrap_or_default(),
        })
    }

    /// Reports that there is a backup until this moment, unless a host has reported it, or more, since `seen`. Whether no host has.
    ///
    /// # Errors
    /// As every call: then it may have been reported.
    pub async fn set_cover(
        &self,
        key: &CoverKey,
        seen: Cover,
        until: i64,
    ) -> Result<bool, CallError> {
        let unchanged = Compare::mod_revision(key.0.as_str(), CompareOp::Equal, seen.changed);
        let put = TxnOp::put(key.0.as_str(), until.to_string(), None);
        let txn = Txn::new().when([unchanged]).and_then([put]);
        let reply = ask("record until when there is a backup", self.0.kv_client().txn(txn)).await?;
        Ok(reply.succeeded())
    }
}
