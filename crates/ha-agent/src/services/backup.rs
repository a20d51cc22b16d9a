//! The backup service. It sleeps until a slot (a scheduled backup time) is due, and takes the snapshot when it is this host's turn.
#![expect(clippy::disallowed_methods, reason = "sleeps by the clock, and reads its settings")]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use formats::backup::{
    Manifest, Schedule, Settings, SlotDecision, UnixSeconds, own_slot_decision, slot_decision,
};
use formats::service::AgentService;
use tokio::time::sleep;

use super::daemon;
use crate::error::{AgentError, chain};
use crate::host::backup::blocking;
use crate::host::backup::drill;
use crate::host::backup::member::{past, read_cover};
use crate::host::backup::report::Reporter;
use crate::host::backup::snapshot_dir::{is_on_every_member, list_directory, note_disk};
use crate::host::backup::store::Brought;
use crate::host::backup::take::{Outcome, take};
use crate::host::backup::upload::upload;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::log::log;
use crate::host::system::clock::{self, MAX_SLEEP};
use crate::options::BackupDaemon;

/// The delay after a failure.
const PAUSE: Duration = Duration::from_secs(10);
/// The maximum delay between upload attempts. The delay doubles after each failure, because each attempt may transfer a whole snapshot
/// in vain.
const MAX_RETRY_DELAY: Duration = Duration::from_mins(2);
/// The time in seconds for which etcd may be unavailable before that counts as a failure. A member needs less to start.
const MEMBER_GRACE: UnixSeconds = 60;

/// The state of the backup service.
struct BackupLoop<'a> {
    root: &'a Arc<Root>,
    settings: &'a Settings,
    schedule: &'a Schedule,
    /// The time up to which all slots have a snapshot, or need nothing more from this host.
    covered: Option<UnixSeconds>,
    /// The time at which the service has started.
    started: UnixSeconds,
    /// The next upload attempt, if the last one has failed.
    retry: Option<Retry>,
    /// The time in nanoseconds at which the snapshot began that is uploaded next.
    began: Option<i64>,
    /// The time since which etcd has not answered.
    unreachable_since: Option<UnixSeconds>,
    /// The last logged error, kept so that a repeated error is logged once.
    logged: String,
}

/// The next attempt after a failed upload.
#[derive(Clone, Copy)]
struct Retry {
    at: UnixSeconds,
    /// The delay to apply if this attempt fails too.
    next_delay: Duration,
}

impl Retry {
    /// Schedules the attempt after one that has just failed. `failed` is `None` if that was the first attempt.
    fn after(failed: Option<Self>) -> Self {
        let delay = failed.map_or(PAUSE, |retry| retry.next_delay);
        let seconds = i64::try_from(delay.as_secs()).unwrap_or(UnixSeconds::MAX);
        Self {
            at: clock::seconds().saturating_add(seconds),
            next_delay: MAX_RETRY_DELAY.min(delay * 2),
        }
    }
}

/// Runs the backup service until the process is terminated.
pub(crate) fn stay(args: &BackupDaemon) -> io::Result<()> {
    let root = Root::open(args.root.as_deref()).map_err(io::Error::other)?;
    let text = std::fs::read(&args.settings)?;
    let (settings, schedule) = Settings::parse(&text)
        .map_err(|error| io::Error::other(format!("invalid backup settings: {}", chain(&error))))?;
    let root = Arc::new(root);
    let backup_loop = BackupLoop {
        root: &root,
        settings: &settings,
        schedule: &schedule,
        covered: None,
        started: clock::seconds(),
        retry: None,
        began: None,
        unreachable_since: None,
        logged: String::new(),
    };
    // An interrupted snapshot leaves a temporary file, which the next snapshot removes.
    daemon::run(&AgentService::BACKUP, live(backup_loop))
}

async fn live(backup_loop: BackupLoop<'_>) {
    let reporter = backup_loop.reporter();
    reporter.service_started().await;
    // The two loops run concurrently, so that a long drill does not delay a snapshot.
    tokio::join!(Box::pin(take_snapshots(backup_loop)), Box::pin(drill::on_schedule(reporter)));
}

async fn take_snapshots(mut backup_loop: BackupLoop<'_>) {
    backup_loop.note_disk().await;
    loop {
        let pause = backup_loop.step().await;
        sleep(pause).await;
    }
}

impl<'a> BackupLoop<'a> {
    fn reporter(&self) -> Reporter<'a> {
        Reporter { root: self.root, settings: self.settings, schedule: self.schedule }
    }

    /// Uploads pending snapshots and takes a snapshot if one is due. Returns the time to sleep until the next iteration.
    async fn step(&mut self) -> Duration {
        let is_uploaded = Box::pin(self.upload()).await;
        let due = match slot_decision(self.schedule, self.covered, None, clock::seconds()) {
            SlotDecision::Wait(at) => {
                // etcd is not contacted while no slot can be due, except to see if a later snapshot has made a failure obsolete.
                if is_uploaded && self.reporter().activity().await.snapshot_failure.is_some() {
                    let _ = self.observe().await;
                }
                at
            }
            SlotDecision::Take(_) => match Box::pin(self.take()).await {
                Ok(Some(at)) => at,
                Ok(None) => return Duration::ZERO,
                Err(error) => {
                    self.log_once(&error);
                    return PAUSE;
                }
            },
        };
        if is_uploaded {
            self.logged.clear();
        }
        let wake_at = self.retry.map_or(due, |retry| due.min(retry.at));
        let left = u64::try_from(wake_at.saturating_sub(clock::seconds()));
        Duration::from_secs(left.unwrap_or_default()).clamp(Duration::from_millis(200), MAX_SLEEP)
    }

    /// Uploads pending snapshots to the store, unless the delay after a failed upload has not yet elapsed. Returns false if a failed
    /// upload is still outstanding.
    async fn upload(&mut self) -> bool {
        let began = self.began.take().unwrap_or_else(clock::now);
        let retry_at = past(self.retry.map(|retry| retry.at));
        if retry_at.is_some_and(|at| clock::seconds() < at) {
            return false;
        }
        if self.settings.store.is_none() {
            return true;
        }
        match upload(self.root, self.settings, self.schedule).await {
            Ok(uploaded) => {
                self.retry = None;
                match uploaded.into_iter().next() {
                    Some((newest, Brought::Stored(name))) => {
                        self.reporter().snapshot_stored(&Manifest { name, ..newest }, began).await;
                    }
                    Some((newest, Brought::OnOtherHost)) => {
                        self.reporter().snapshot_duplicated(newest.covers()).await;
                    }
                    None => {}
                }
                true
            }
            Err(error) => {
                self.log_once(&error);
                self.reporter().snapshot_failed(&chain(&error)).await;
                self.retry = Some(Retry::after(self.retry));
                false
            }
        }
    }

    /// Reads the time that the cluster's snapshots cover, and records it. Returns true if this host's member is the leader.
    async fn observe(&mut self) -> Result<bool, AgentError> {
        let (status, covered) = read_cover(self.root, self.settings).await?;
        self.unreachable_since = None;
        let kept = if is_on_every_member(self.root, self.settings).await? {
            // If the directory cannot be listed, the snapshot fails too, and reports the cause.
            let own = self.own_snapshots().await.unwrap_or_default();
            own.iter().filter_map(|manifest| past(Some(manifest.covers()))).max()
        } else {
            covered
        };
        self.covered = past(self.covered).max(kept);
        // While this host's uploads fail, the snapshots of other hosts do not make that failure obsolete.
        self.reporter().cluster_answered(covered, self.retry.is_some()).await;
        Ok(status.header.map(|header| header.member_id) == Some(status.leader))
    }

    /// Takes the snapshot of the due slot if it is this host's turn. Returns the time at which to check again, or `None` once this host
    /// is done with the slot.
    async fn take(&mut self) -> Result<Option<UnixSeconds>, AgentError> {
        let is_leader = match self.observe().await {
            Ok(is_leader) => is_leader,
            Err(error) => {
                let now = clock::seconds();
                let since = past(self.unreachable_since).unwrap_or(now);
                self.unreachable_since = Some(since);
                if since + MEMBER_GRACE <= now {
                    self.reporter().cluster_unreachable(&chain(&error)).await;
                }
                return Err(error);
            }
        };
        // A disk may have been mounted since the start.
        self.note_disk().await;
        let (rank, now) = (self.settings.member.rank, clock::seconds());
        let decision = if is_on_every_member(self.root, self.settings).await? {
            own_slot_decision(self.schedule, self.covered, rank, self.started, now)
        } else {
            slot_decision(self.schedule, self.covered, (!is_leader).then_some(rank), now)
        };
        let slot = match decision {
            SlotDecision::Wait(at) => return Ok(Some(at)),
            SlotDecision::Take(slot) => slot,
        };
        if let Err(error) = self.take_slot(slot).await {
            self.reporter().snapshot_failed(&chain(&error)).await;
            return Err(error);
        }
        // This host is done with the slot, even if the cluster has not recorded it as covered.
        self.covered = Some(slot);
        Ok(None)
    }

    async fn take_slot(&mut self, slot: UnixSeconds) -> Result<(), AgentError> {
        if self.awaits_upload(slot).await? {
            return Ok(());
        }
        let began = clock::now();
        let outcome = take(self.root, self.settings, self.schedule, Some(slot)).await?;
        let manifest = match outcome {
            Outcome::Stored(manifest) => manifest,
            Outcome::OnOtherHost => {
                log("another host has already taken this scheduled snapshot");
                self.reporter().snapshot_duplicated(slot).await;
                return Ok(());
            }
            Outcome::SetAside(error) => {
                self.log_once(&error);
                self.reporter().snapshot_failed(&chain(&error)).await;
                return Ok(());
            }
        };
        let Manifest { name, size, revision, .. } = &*manifest;
        log(&format!("saved snapshot {name}: {size} bytes, revision {revision}"));
        if self.settings.store.is_some() {
            self.began = Some(began);
        } else {
            self.reporter().snapshot_stored(&manifest, began).await;
        }
        Ok(())
    }

    /// Returns true if a snapshot of `slot` already awaits upload, having been taken before the service restarted.
    async fn awaits_upload(&self, slot: UnixSeconds) -> Result<bool, AgentError> {
        if self.settings.store.is_none() {
            return Ok(false);
        }
        Ok(self.own_snapshots().await?.iter().any(|manifest| manifest.slot == Some(slot)))
    }

    /// Lists the verified snapshots in this host's directory.
    async fn own_snapshots(&self) -> Result<Vec<Manifest>, AgentError> {
        let (root, settings) = (Arc::clone(self.root), self.settings.clone());
        let all =
            blocking(move || list_directory(&root, &settings.directory, settings.selection()));
        Ok(all.await?.into_iter().filter_map(|found| found.manifest.ok()).collect())
    }

    /// Records the disk of the directory. A host must know its disk before its first snapshot, which may be months away.
    async fn note_disk(&mut self) {
        let (root, directory) = (Arc::clone(self.root), self.settings.directory.clone());
        let noted = blocking(move || note_disk(&root, &HostPath::parse(directory.as_bytes())?));
        if let Err(error) = noted.await {
            self.log_once(&error);
        }
    }

    fn log_once(&mut self, error: &AgentError) {
        let text = chain(error);
        if text != self.logged {
            log(&text);
            self.logged = text;
        }
    }
}
