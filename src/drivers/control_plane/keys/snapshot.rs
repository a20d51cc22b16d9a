//! The snapshots that follow a change of the recovery bundle. A run takes them once, at its end.

use std::collections::BTreeSet;

use host::HostError;
use planner::control_plane::ClusterWork;
use tokio::time::timeout_at;

use crate::drivers::backup::take_with_each_backup;
use crate::drivers::control_plane::{ControlPlane, HostObservation, PostponedWork};
use crate::engine::{FleetKey, Run};

/// The step that a plan lists for these snapshots.
pub const SNAPSHOT_STEP: &str =
    "take a snapshot with each backup of etcd: older snapshots lack the current recovery bundle";

fn needs_snapshot(node: &HostObservation) -> bool {
    node.host_state.postponed.contains_key(&ClusterWork::Snapshot)
}

impl ControlPlane<'_> {
    /// Records on the nodes that snapshots are due, so that the next run takes them if this one is interrupted.
    pub(super) async fn require_snapshot(&mut self) -> Result<(), HostError> {
        let nodes = self.observations.iter().filter(|(key, it)| !key.is_former() && it.is_ours());
        let keys: BTreeSet<FleetKey> =
            nodes.filter(|(_, it)| !needs_snapshot(it)).map(|(key, _)| key.clone()).collect();
        self.update_journal(&keys, |_, it| {
            it.postponed.insert(ClusterWork::Snapshot, "The apply has not finished".to_owned());
        })
        .await
    }

    /// Takes the snapshots that are due. A failure only postpones them. Call it once the planner is done.
    pub async fn take_due_snapshots(&mut self, run: &Run) {
        let is_due = self.observations.values().any(needs_snapshot);
        if !is_due || self.run_config.desired.recipients.is_empty() {
            return;
        }
        let taken = if self.postponed.contains_key(&ClusterWork::EtcdBundle) {
            Err("etcd does not have the bundle yet".to_owned())
        } else {
            let taking = take_with_each_backup(self.etcd, self.run_config.etcd.name.as_str());
            let taken = run.cancelled.run_until_cancelled(timeout_at(run.by, taking)).await;
            self.etcd.release().await;
            let interrupted = || Err("the apply was interrupted or ran out of time".to_owned());
            taken.and_then(Result::ok).unwrap_or_else(interrupted)
        };
        if let Err(cause) = taken {
            let cause = format!("A snapshot could not be taken: {cause}");
            self.postpone(PostponedWork::new(ClusterWork::Snapshot, cause));
        }
    }
}
