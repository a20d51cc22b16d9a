//! The etcd keys by which hosts take turns at defragmentation. Each key has a lease, so none outlives its host for long.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use etcd_client::{Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp};

use super::{Api, CallError, ask};

/// Key prefix. Kubernetes keys begin with a slash, and hardly any key begins with a NUL byte.
const BELOW: &str = "\0terraform-provider-ha/defragmentation/";
/// The last segment of the lock's key. The other keys end with a member ID in hexadecimal.
const LOCK: &str = "lock";

/// The ID of an etcd lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseId(i64);

/// The progress of defragmentation in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Turns {
    /// The lease with which a host holds the lock.
    pub holder: Option<LeaseId>,
    /// The last slot in which each member had its turn, by member ID.
    pub done: BTreeMap<u64, i64>,
}

impl Api {
    /// Reads the lock and the turns that members have had, using a linearizable read.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn turns(&self) -> Result<Turns, CallError> {
        let mut client = self.0.kv_client();
        let found = client.get(BELOW, Some(GetOptions::new().with_prefix()));
        let found = ask("read the progress of defragmentation", found).await?;
        let lock = format!("{BELOW}{LOCK}");
        let holder = found.kvs().iter().find(|it| it.key() == lock.as_bytes());
        let done = found.kvs().iter().filter_map(|it| {
            let member = u64::from_str_radix(it.key_str().ok()?.strip_prefix(BELOW)?, 16).ok()?;
            Some((member, it.value_str().ok()?.parse::<i64>().ok()?))
        });
        Ok(Turns { holder: holder.map(|it| LeaseId(it.lease())), done: done.collect() })
    }

    /// Takes the lock for `seconds`, unless another host holds it. Returns the lease to renew and to revoke.
    ///
    /// # Errors
    /// The call fails or times out. If the lock was taken nevertheless, it expires.
    #[boxed]
    pub async fn take_turn(&self, seconds: i64) -> Result<Option<LeaseId>, CallError> {
        let (lease, key) = (self.grant(seconds).await?, format!("{BELOW}{LOCK}"));
        let is_free = Compare::create_revision(key.as_str(), CompareOp::Equal, 0);
        let put = TxnOp::put(key.as_str(), "", Some(PutOptions::new().with_lease(lease.0)));
        let txn = Txn::new().when([is_free]).and_then([put]);
        let reply = ask("take the defragmentation lock", self.0.kv_client().txn(txn)).await?;
        // An unused lease has no key, and expires without raising the revision.
        Ok(reply.succeeded().then_some(lease))
    }

    /// Records for `seconds` that a member has had its turn in `slot`.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn record_turn(&self, member: u64, slot: i64, seconds: i64) -> Result<(), CallError> {
        let options = PutOptions::new().with_lease(self.grant(seconds).await?.0);
        let mut client = self.0.kv_client();
        let put = client.put(format!("{BELOW}{member:x}"), slot.to_string(), Some(options));
        ask("record the progress of defragmentation", put).await.map(drop)
    }

    /// Restarts the time to live of a lease.
    ///
    /// # Errors
    /// The call fails or times out, or the lease has expired.
    #[boxed]
    pub async fn renew_lease(&self, lease: LeaseId) -> Result<(), CallError> {
        // Opening the stream sends one renewal and waits for its answer.
        ask("renew a lease", self.0.lease_client().keep_alive(lease.0)).await.map(drop)
    }

    /// Ends a lease, which deletes its keys.
    ///
    /// # Errors
    /// The call fails or times out, or the lease has expired.
    #[boxed]
    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<(), CallError> {
        ask("revoke a lease", self.0.lease_client().revoke(lease.0)).await.map(drop)
    }

    async fn grant(&self, seconds: i64) -> Result<LeaseId, CallError> {
        let granted = ask("create a lease", self.0.lease_client().grant(seconds, None)).await?;
        Ok(LeaseId(granted.id()))
    }
}
