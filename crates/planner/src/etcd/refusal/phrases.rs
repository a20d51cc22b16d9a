//! The parts of messages that depend on the values of a refusal.

use std::net::IpAddr;

use crate::etcd::desired::{MAX_QUOTA, Name};

/// Lists members with their addresses.
pub(super) fn at_addresses(all: &[(Name, IpAddr)]) -> String {
    let one = |(name, address): &(Name, IpAddr)| format!("{name} at {address}");
    all.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Returns the advice for a database that is still full after compaction.
pub(super) fn space_remedy(quota: u64) -> &'static str {
    if quota < MAX_QUOTA { "raise the quota or delete keys" } else { "delete keys" }
}

/// Returns the advice to avoid a defragmentation by raising the quota, if that quota is allowed.
pub(super) fn quota_remedy(quota: u64) -> String {
    if MAX_QUOTA < quota {
        return String::new();
    }
    format!(", or raise `quota_backend_bytes` to at least {quota}")
}
