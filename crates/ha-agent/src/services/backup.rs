//! The backup service. It sleeps until a slot (a scheduled backup time) is due, and takes the snapshot when it is this host's turn.
#![expect(clippy::disallowed_methods, reason = "sleeps by the clock, and reads its settings")]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use formats::backup::{Manifest, Schedule, Settings, SlotDecision, UnixSeconds, slot_decision};
use formats::service::AgentService;
use tokio::time::sleep;

use super::daemon;
use crate::error::{AgentError, chain};
use crate::host::backup::drill;
use crate::host::backup::report::Reporter;
use crate::host::backup::snapshot_dir::SnapshotDir;
use crate::host::backup::store::Brought;
use crate::host::backup::take::{Outcome, blocking, past, read_cover, take};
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
    /// The time of the next upload attempt, and the delay to apply if that attempt fails too.
    again: Option<(UnixSeconds, Duration)>,
    /// The time in nanoseconds at which the snapshot began that is uploaded next.
    began: Option<i64>,
    /// The time since which etcd has not answered.
    unreachable_since: Option<UnixSeconds>,
    /// The last logged error, kept so that a repeated error is logged once.
    printed: String,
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
        again: None,
        began: None,
        unreachable_since: None,
        printed: String::new(),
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
        let brought = Box::pin(self.upload()).await;
        let due = match slot_decision(self.schedule, self.covered, None, clock::seconds()) {
            SlotDecision::Wait(at) => {
                // etcd is not contacted while no slot can be due, except to see if a later snapshot has made a failure obsolete.
                if brought.is_ok() && self.reporter().activity().await.snapshot_failure.is_some() {
                    let _ = self.observe().await;
                }
                at
            }
            SlotDecision::Take(_) => match Box::pin(self.take()).await {
                Ok(Some(at)) => at,
                Ok(None) => return Duration::ZERO,
                Err(error) => {
                    self.complain(&error);
                    return PAUSE;
                }
            },
        };
        if brought.is_ok() {
            self.printed.clear();
        }
        let again = self.again.map_or(UnixSeconds::MAX, |it| it.0);
        let left = u64::try_from(due.min(again).saturating_sub(clock::seconds()));
        Duration::from_secs(left.unwrap_or_default()).clamp(Duration::from_millis(200), MAX_SLEEP)
    }

    /// Uploads pending snapshots to the store, unless the delay after a failed upload has not yet elapsed.
    async fn upload(&mut self) -> Result<(), ()> {
        let began = self.began.take().unwrap_or_else(clock::now);
        let is_early = past(self.again.map(|it| it.0)).is_some_and(|it| clock::seconds() < it);
        if self.settings.store.is_none() || is_early {
            return if is_early { Err(()) } else { Ok(()) };
        }
        match upload(self.root, self.settings, self.schedule).await {
            Ok(uploaded) => {
                self.again = None;
                match uploaded.into_iter().next() {
                    Some((newest, Brought::Stored(name))) => {
                        self.reporter().snapshot_stored(&Manifest { name, ..newest }, began).await;
                    }
                    Some((newest, Brought::OnOtherHost)) => {
                        self.reporter().snapshot_duplicated(newest.covers()).await;
                    }
                    None => {}
                }
                Ok(())
            }
            Err(error) => {
                self.complain(&error);
                self.reporter().snapshot_failed(&chain(&error)).await;
                let pause = self.again.map_or(PAUSE, |it| it.1);
                let seconds = i64::try_from(pause.as_secs()).unwrap_or(UnixSeconds::MAX);
                let at = clock::seconds().saturating_add(seconds);
                self.again = Some((at, MAX_RETRY_DELAY.min(pause * 2)));
                Err(())
            }
        }
    }

    /// Reads the time that the cluster's snapshots cover, and records it. Returns true if this host's member is the leader.
    async fn observe(&mut self) -> Result<bool, AgentError> {
        let (status, covered) = read_cover(self.root, self.settings).await?;
        self.unreachable_since = None;
        self.covered = past(self.covered).max(covered);
        // While this host's uploads fail, the snapshots of other hosts do not make that failure obsolete.
        self.reporter().cluster_answered(covered, self.again.is_some()).await;
        Ok(status.header.map(|it| it.member_id) == Some(status.leader))
    }

    /// Takes the snapshot of the due slot if it is this host's turn. Returns the time at which to check again, or `None` once this host
    /// is done with the slot.
    async fn take(&mut self) -> Result<Option<UnixSeconds>, AgentError> {
        let is_leader = match self.observe().await {
            Ok(is_leader) => is_leader,
            Err(error) => {
                let now = clock::seconds();
                self.unreachable_since = past(self.unreachable_since);
                if *self.unreachable_since.get_or_insert(now) + MEMBER_GRACE <= now {
                    self.reporter().cluster_unreachable(&chain(&error)).await;
                }
                return Err(error);
            }
        };
        let rank = (!is_leader).then_some(self.settings.member.rank);
        let slot = match slot_decision(self.schedule, self.covered, rank, clock::seconds()) {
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
        if self.has_waiting(slot).await? {
            return Ok(());
        }
        let began = clock::now();
        let Outcome::Stored(it) = take(self.root, self.settings, self.schedule, Some(slot)).await?
        else {
            log("another host has already taken this scheduled snapshot");
            self.reporter().snapshot_duplicated(slot).await;
            return Ok(());
        };
        log(&format!("saved snapshot {}: {} bytes, revision {}", it.name, it.size, it.revision));
        if self.settings.store.is_some() {
            self.began = Some(began);
        } else {
            self.reporter().snapshot_stored(&it, began).await;
        }
        Ok(())
    }

    /// Returns true if a snapshot of the slot `of` already awaits upload, having been taken before the service restarted.
    async fn has_waiting(&self, of: UnixSeconds) -> Result<bool, AgentError> {
        if self.settings.store.is_none() {
            return Ok(false);
        }
        let (root, path) =
            (Arc::clone(self.root), HostPath::parse(self.settings.directory.as_bytes())?);
        let settings = self.settings.clone();
        blocking(move || {
            let Some(on_disk) = SnapshotDir::open(&root, &path)? else { return Ok(false) };
            let all = on_disk.list(&root, settings.selection())?;
            Ok(all.iter().any(|found| found.manifest.as_ref().is_ok_and(|it| it.slot == Some(of))))
        })
        .await
    }

    fn complain(&mut self, error: &AgentError) {
        let text = chain(error);
        if text != self.printed {
            log(&text);
            self.printed = text;
        }
    }
}
