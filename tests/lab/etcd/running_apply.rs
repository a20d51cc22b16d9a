//! Helpers that catch an apply during a rolling restart of etcd.

use harness::lab::cluster::{ABC, Cluster};
use harness::processes::Running;
use harness::versions::ETCD;

use crate::running_apply::during;

/// Returns attributes with a different quota for each `number`, which restarts every member.
pub(crate) fn quota(number: usize) -> String {
    format!("deletion_protection = false\n  quota_backend_bytes = {}", (1 << 30) + number)
}

/// Starts a rolling restart, and returns once the first member has restarted.
#[track_caller]
pub(crate) fn during_a_roll(on: &Cluster, number: usize) -> Running {
    on.spec(ETCD, &ABC, &quota(number));
    during(&on.at, "restart etcd on")
}
