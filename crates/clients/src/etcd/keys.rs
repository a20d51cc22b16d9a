//! Requests to the key-value store that change no key.

use async_recursion::async_recursion as boxed;
use etcd_client::{Compare, CompareOp, GetOptions, SortOrder, SortTarget, Txn, TxnOp};

use super::{Api, CallError, NO_KEY, ask};

impl Api {
    /// Appends a no-op entry to the Raft log by deleting a key that does not exist. The revision is unchanged.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn pass(&self) -> Result<(), CallError> {
        ask("commit a no-op Raft entry", self.0.kv_client().delete(NO_KEY, None)).await.map(drop)
    }

    /// Commits a transaction of `size` bytes that changes nothing. Like a write of Kubernetes, it passes the limits on requests and
    /// the Raft log, and shares its connection with a watch.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn try_write(&self, size: usize) -> Result<(), CallError> {
        // Only the write is judged. The watch has to occupy a stream meanwhile.
        let _watch = ask("open a test watch", self.0.watch_client().watch(NO_KEY, None)).await;
        let padding = Compare::value(NO_KEY, CompareOp::Equal, vec![0; size]);
        let transaction = Txn::new().when([padding]).or_else([TxnOp::delete(NO_KEY, None)]);
        ask("commit a test transaction", self.0.kv_client().txn(transaction)).await.map(drop)
    }

    /// Returns the value of a key, or `None` if it does not exist.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn value(&self, key: &str) -> Result<Option<Vec<u8>>, CallError> {
        let found = ask("read a key", self.0.kv_client().get(key, None)).await?;
        Ok(found.kvs().first().map(|it| it.value().to_vec()))
    }

    /// Returns true if any key exists below `path`, using a linearizable read.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn has_below(&self, path: &str) -> Result<bool, CallError> {
        let mut client = self.0.kv_client();
        let options = GetOptions::new().with_prefix().with_limit(1).with_count_only();
        let found = client.get(format!("{path}/"), Some(options));
        Ok(ask("check for existing keys", found).await?.count() != 0)
    }

    /// Returns the revision of the latest write to a key below `path`, or `None` if there is no such key. The member loads all these
    /// keys with their values to answer.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn last_write_below(&self, path: &str) -> Result<Option<i64>, CallError> {
        let mut client = self.0.kv_client();
        let newest = GetOptions::new().with_sort(SortTarget::Mod, SortOrder::Descend).with_limit(1);
        let found = client.get(format!("{path}/"), Some(newest.with_prefix()));
        Ok(ask("find the latest write", found)
            .await?
            .kvs()
            .first()
            .map(etcd_client::KeyValue::mod_revision))
    }
}
