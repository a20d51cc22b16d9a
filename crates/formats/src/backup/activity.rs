//! The results of a host's latest snapshots and restore drills: written by the agent, read by the provider.

use serde::{Deserialize, Serialize};

use super::clock::is_future;
use super::schedule::UnixSeconds;

/// The latest results of one backup on one host. A success clears the failure of the same kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// Terraform ID of the cluster. Results of an earlier cluster with the same name are ignored.
    pub cluster_resource: String,
    /// The last snapshot that this host stored at its destination.
    pub snapshot: Option<Success>,
    /// The failure of the last attempt to take or upload a snapshot.
    pub snapshot_failure: Option<Failure>,
    /// True if that failure was only that etcd did not answer whether a snapshot is due. It then ends when etcd answers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_etcd: bool,
    /// The last drill that passed.
    pub drill: Option<Success>,
    /// The failure of the last drill.
    pub drill_failure: Option<Failure>,
    /// The latest time that a snapshot of any host covers, as far as this host knows.
    pub covered: Option<UnixSeconds>,
    /// The time up to which this host has handled the scheduled drills. `None` while no drills are configured.
    pub drilled_until: Option<UnixSeconds>,
    /// The fingerprint of the settings whose retention does not fit on the disk. `None` once the disk has room again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub short_history: Option<String>,
}

impl Activity {
    /// Drops or corrects the times that a clock has written while it was ahead. They would hide missed snapshots and drills.
    pub fn correct_future(&mut self, now: UnixSeconds) {
        self.covered.take_if(|it| is_future(*it, now));
        let successes = [&mut self.snapshot, &mut self.drill].into_iter().flatten();
        let failures = [&mut self.snapshot_failure, &mut self.drill_failure].into_iter().flatten();
        let times = successes.map(|it| &mut it.at).chain(failures.map(|it| &mut it.at));
        for time in times.chain(&mut self.drilled_until).filter(|it| is_future(**it, now)) {
            *time = now;
        }
    }

    /// Records that some host has a snapshot that covers the time `until`. An earlier failure of this host is then obsolete. A failure
    /// at that slot stays, so that a host that fails at every slot is noticed although others take its snapshots.
    pub fn cover(&mut self, until: UnixSeconds) {
        self.covered = self.covered.max(Some(until));
        self.snapshot_failure.take_if(|it| it.at < until);
    }
}

/// A snapshot that was stored, or a drill that passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Success {
    /// Name of the snapshot.
    pub snapshot: String,
    /// Time at which the work ended.
    pub at: UnixSeconds,
    /// Duration of the work.
    pub milliseconds: u64,
    /// Size of the stored file in bytes.
    pub size: u64,
}

/// A failed snapshot, upload or drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Time of the failure.
    pub at: UnixSeconds,
    /// The cause, on one line.
    pub reason: String,
}

/// Returns the path of the JSON file in which a host keeps the [`Activity`] of a backup.
pub fn activity_path(cluster: &str, backup: &str) -> String {
    format!("/var/lib/ha/backup-activity/{cluster}_{backup}.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clears_failure_after_later_slot() {
        let failure = Failure { at: 600, reason: "no space".to_owned() };
        let mut activity = Activity { snapshot_failure: Some(failure), ..Activity::default() };
        activity.cover(600);
        assert!(activity.snapshot_failure.is_some());
        activity.cover(1200);
        activity.cover(600);
        assert_eq!(activity, Activity { covered: Some(1200), ..Activity::default() });
    }
}
