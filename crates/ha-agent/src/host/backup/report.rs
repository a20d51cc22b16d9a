//! Reporting of results: the activity file that the provider reads, the metrics file, and the user's failure command.
//!
//! An error in reporting is logged, and never fails the snapshot or the drill.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use formats::backup::{
    Activity, Failure, Manifest, Schedule, Settings, Success, UnixSeconds, activity_path, metrics,
    metrics_path,
};
use rustix::fs::{FlockOperation, Mode, flock};

use super::blocking;
use super::history::Room;
use crate::error::{AgentError, chain};
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};
use crate::host::files::put::{Wanted, put};
use crate::host::files::{directory, observe};
use crate::host::log::log;
use crate::host::system::clock;
use crate::host::system::program::{self, Call};

const MAX_ACTIVITY_BYTES: u64 = 64 << 10;
const MAX_REASON_CHARACTERS: usize = 1000;
/// The timeout of the failure command.
const COMMAND_LIMIT: Duration = Duration::from_secs(30);

/// The reporter of one backup on this host.
#[derive(Clone, Copy)]
pub(crate) struct Reporter<'a> {
    pub(crate) root: &'a Arc<Root>,
    pub(crate) settings: &'a Settings,
    pub(crate) schedule: &'a Schedule,
}

impl Reporter<'_> {
    /// Returns the recorded activity, which is empty if it cannot be read.
    pub(crate) async fn activity(self) -> Activity {
        let root = Arc::clone(self.root);
        let settings = self.settings.clone();
        let load = move || Ok(read(&root.handle(&path_of(&settings)?)?, &settings));
        blocking(load).await.unwrap_or_default()
    }

    /// Writes the metrics, and starts or ends the schedule of drills.
    pub(crate) async fn service_started(self) {
        let has_drills = self.settings.drill.is_some();
        self.record(move |activity| {
            if has_drills {
                // A clock that was ahead must not suspend the drills.
                let now = clock::seconds();
                activity.drilled_until =
                    Some(activity.drilled_until.map_or(now, |done| done.min(now)));
            } else {
                activity.drill = None;
                activity.drill_failure = None;
                activity.drilled_until = None;
            }
        })
        .await;
    }

    /// Records a snapshot that has reached its destination. `began` is in nanoseconds.
    pub(crate) async fn snapshot_stored(self, manifest: &Manifest, began: i64) {
        let success = success(manifest, began);
        let covers = manifest.covers();
        self.record(move |activity| {
            activity.snapshot = Some(success);
            activity.snapshot_failure = None;
            activity.cover(covers);
        })
        .await;
    }

    /// Records whether the disk has room for the history that the retention asks for.
    pub(super) async fn history_trimmed(self, room: Room) {
        let short_history = match room {
            Room::Exhausted => Some(self.settings.fingerprint()),
            Room::Tight => return,
            Room::Ample => None,
        };
        self.record(move |activity| activity.short_history = short_history).await;
    }

    /// Records that this host's snapshot of `slot` succeeded, but that another host's snapshot was kept instead.
    pub(crate) async fn snapshot_duplicated(self, slot: UnixSeconds) {
        self.record(move |activity| {
            activity.snapshot_failure = None;
            activity.cover(slot);
        })
        .await;
    }

    /// Records a failed snapshot or upload. Runs the failure command unless a failure is on record already.
    pub(crate) async fn snapshot_failed(self, reason: &str) {
        self.record_failure(reason, false).await;
    }

    /// Records a failure, which ends as soon as etcd answers if `awaits_etcd` is true.
    async fn record_failure(self, reason: &str, awaits_etcd: bool) {
        let failure = failure(reason);
        let message = self.message("snapshot", &failure);
        let before = self
            .record(move |activity| {
                activity.snapshot_failure = Some(failure);
                activity.awaits_etcd = awaits_etcd;
            })
            .await;
        if before.snapshot_failure.is_none() {
            self.notify(&message).await;
        }
    }

    /// Records that etcd has been unavailable for some time while a snapshot may be due.
    pub(crate) async fn cluster_unreachable(self, reason: &str) {
        self.record_failure(&format!("cannot check whether a snapshot is due: {reason}"), true)
            .await;
    }

    /// Records the time that the snapshots of all hosts cover. With `keeps_failure`, a recorded failure stays in any case.
    pub(crate) async fn cluster_answered(self, covered: Option<UnixSeconds>, keeps_failure: bool) {
        self.record(move |activity| {
            if keeps_failure {
                activity.covered = activity.covered.max(covered);
                return;
            }
            if std::mem::take(&mut activity.awaits_etcd) {
                activity.snapshot_failure = None;
            }
            if let Some(covered) = covered {
                activity.cover(covered);
            }
        })
        .await;
    }

    /// Records a drill that passed. `began` is in nanoseconds.
    pub(super) async fn drill_passed(self, manifest: &Manifest, began: i64) {
        let success = success(manifest, began);
        log(&format!("restore drill of {} passed in {} ms", manifest.name, success.milliseconds));
        self.record(move |activity| {
            activity.drill = Some(success);
            activity.drill_failure = None;
        })
        .await;
    }

    /// Records a failed drill, and runs the failure command. A drill is not retried, so each failure is a new one.
    pub(super) async fn drill_failed(self, reason: &str) {
        let failure = failure(reason);
        let message = self.message("restore drill", &failure);
        log(&message);
        self.record(move |activity| activity.drill_failure = Some(failure)).await;
        self.notify(&message).await;
    }

    /// Records that this host has handled all drills that were scheduled up to `until`.
    pub(super) async fn drills_handled(self, until: UnixSeconds) {
        self.record(move |activity| activity.drilled_until = Some(until)).await;
    }

    fn message(self, work: &str, failure: &Failure) -> String {
        let Settings { name, cluster, member, .. } = self.settings;
        let cluster = &cluster.name;
        let member = &member.name;
        let reason = &failure.reason;
        format!("backup {name} of etcd {cluster}: {work} failed on {member}: {reason}")
    }

    /// Applies `change` to the recorded activity, and returns the activity as it was before.
    async fn record(self, change: impl FnOnce(&mut Activity) + Send + 'static) -> Activity {
        let root = Arc::clone(self.root);
        let settings = self.settings.clone();
        let schedule = self.schedule.clone();
        let change = |activity: &mut Activity| {
            activity.correct_future(clock::seconds());
            change(activity);
        };
        let before = blocking(move || update(&root, &settings, &schedule, change)).await;
        before.unwrap_or_else(|error| {
            log(&format!("cannot record the result of the backup: {}", chain(&error)));
            Activity::default()
        })
    }

    /// Runs the failure command, if there is one.
    async fn notify(self, message: &str) {
        let Some((name, arguments)) = self.settings.on_failure.split_first() else { return };
        let call = Call {
            program: name.into(),
            arguments: arguments
                .iter()
                .map(|argument| argument.replace("{message}", message).into())
                .collect(),
            input: Bytes::new(),
            limit: COMMAND_LIMIT,
            until: Bytes::new(),
            ending: None,
        };
        let ended =
            program::run(call).await.and_then(|ended| ended.success(&format!("run {name}")));
        if let Err(error) = ended {
            log(&format!("the on_failure command failed: {}", chain(&error)));
        }
    }
}

fn success(manifest: &Manifest, began: i64) -> Success {
    let milliseconds = u64::try_from((clock::now() - began) / 1_000_000).unwrap_or_default();
    let snapshot = manifest.name.clone();
    Success { snapshot, at: clock::seconds(), milliseconds, size: manifest.size }
}

fn failure(reason: &str) -> Failure {
    let one_line =
        reason.chars().map(|character| if character.is_control() { ' ' } else { character });
    Failure { at: clock::seconds(), reason: one_line.take(MAX_REASON_CHARACTERS).collect() }
}

fn path_of(settings: &Settings) -> Result<HostPath, AgentError> {
    HostPath::parse(activity_path(&settings.cluster.name, &settings.name).as_bytes())
}

/// Reads the activity file. A missing or damaged file, or that of an earlier cluster with the same name, counts as empty.
fn read(handle: &PathHandle, settings: &Settings) -> Activity {
    let resource = &settings.cluster.resource;
    let text =
        observe::read(handle, MAX_ACTIVITY_BYTES).map(|(_, content)| content).unwrap_or_default();
    match serde_json::from_slice::<Activity>(&text) {
        Ok(activity) if activity.cluster_resource == *resource => activity,
        _ => Activity { cluster_resource: resource.clone(), ..Activity::default() },
    }
}

/// Changes the activity file and rewrites the metrics. Returns the previous activity. Blocks while another writer holds the lock.
fn update(
    root: &Root,
    settings: &Settings,
    schedule: &Schedule,
    change: impl FnOnce(&mut Activity),
) -> Result<Activity, AgentError> {
    let path = path_of(settings)?;
    directory::make_above(root, &path)?;
    let handle = root.handle(&path)?;
    // The service and a client's backup call both write. The lock is on the directory, because the file is replaced.
    flock(handle.parent(), FlockOperation::LockExclusive).map_err(handle.failed("lock"))?;
    let before = read(&handle, settings);
    let mut activity = before.clone();
    change(&mut activity);
    // The metrics may be on another disk, so they are written even if the activity file cannot be.
    if let Err(error) = write_metrics(root, settings, schedule, &activity) {
        log(&format!("cannot write the metrics: {}", chain(&error)));
    }
    let content =
        serde_json::to_vec(&activity).map_err(AgentError::failed(format!("serialise {path}")))?;
    let mode = Mode::RUSR | Mode::WUSR;
    put(&handle, Wanted { content: &content, mode, owner: Owner::of_agent() })?;
    Ok(before)
}

fn write_metrics(
    root: &Root,
    settings: &Settings,
    schedule: &Schedule,
    activity: &Activity,
) -> Result<(), AgentError> {
    let Some(above) = &settings.metrics_directory else { return Ok(()) };
    let path = metrics_path(above, &settings.cluster.name, &settings.name);
    let path = HostPath::parse(path.as_bytes())?;
    directory::make_above(root, &path)?;
    let text = metrics(settings, schedule, activity, clock::seconds());
    let mode = Mode::from_raw_mode(0o644);
    put(&root.handle(&path)?, Wanted { content: text.as_bytes(), mode, owner: Owner::of_agent() })
        .map(drop)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::host::backup::snapshot_dir::tests::{Fixture, settings};

    #[tokio::test]
    async fn runs_command_once_for_each_failure() {
        let at = Fixture::new();
        let (mut settings, schedule) = settings();
        let pages = at.dir.path().join("pages");
        let command =
            ["/bin/sh", "-c", "echo \"$1\" >>\"$0\"", pages.to_str().unwrap(), "<{message}>"];
        settings.on_failure = command.map(str::to_owned).to_vec();
        settings.metrics_directory = Some("/metrics".to_owned());
        let reporter = Reporter { root: &at.root, settings: &settings, schedule: &schedule };
        let file = at.dir.path().join("metrics/ha_etcd_backup_p_n.prom");
        let is_failed = || {
            let text = fs::read_to_string(&file).unwrap();
            text.contains("ha_etcd_backup_failed{cluster=\"p\",backup=\"n\"} 1\n")
        };
        reporter.service_started().await;
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o644);
        reporter.snapshot_failed("no\n$(space)").await;
        reporter.snapshot_failed("a retry").await;
        assert!(is_failed());
        reporter.snapshot_stored(&Manifest::empty(), clock::now()).await;
        assert!(!is_failed());
        reporter.snapshot_failed("again").await;
        reporter.drill_failed("damaged").await;
        let expected = [
            "<backup n of etcd p: snapshot failed on a: no $(space)>",
            "<backup n of etcd p: snapshot failed on a: again>",
            "<backup n of etcd p: restore drill failed on a: damaged>",
        ];
        assert_eq!(fs::read_to_string(&pages).unwrap().lines().collect::<Vec<_>>(), expected);
    }

    #[tokio::test]
    async fn clears_obsolete_failures() {
        let at = Fixture::new();
        let (settings, schedule) = settings();
        let reporter = Reporter { root: &at.root, settings: &settings, schedule: &schedule };
        reporter.cluster_unreachable("refused").await;
        reporter.cluster_answered(None, false).await;
        assert_eq!(reporter.activity().await.snapshot_failure, None);
        reporter.snapshot_failed("no space").await;
        let later = Some(clock::seconds() + 60);
        for (covered, keeps_failure) in [(Some(1), false), (later, true)] {
            reporter.cluster_answered(covered, keeps_failure).await;
            assert!(reporter.activity().await.snapshot_failure.is_some());
        }
        reporter.cluster_answered(later, false).await;
        assert_eq!(reporter.activity().await.snapshot_failure, None);
        // These settings have no drills.
        reporter.drill_failed("damaged").await;
        reporter.service_started().await;
        assert_eq!(reporter.activity().await.drill_failure, None);
    }

    #[test]
    fn loses_no_concurrent_update() {
        let at = Fixture::new();
        let (mut settings, schedule) = settings();
        let count = |it: &mut Activity| it.covered = Some(it.covered.unwrap_or_default() + 1);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| update(&at.root, &settings, &schedule, count).unwrap());
            }
        });
        assert_eq!(update(&at.root, &settings, &schedule, count).unwrap().covered, Some(8));
        settings.cluster.resource = "another".to_owned();
        assert_eq!(update(&at.root, &settings, &schedule, count).unwrap().covered, None);
    }
}
