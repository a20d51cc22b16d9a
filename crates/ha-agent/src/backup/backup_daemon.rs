//! The backup service. It sleeps until a slot (a scheduled backup time) is due, and takes the snapshot when it is this host's turn.
#![expect(clippy::disallowed_methods, reason = "sleeps by the clock, and reads its settings")]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use clients::etcd::CoverKey;
use formats::backup::{Schedule, Settings, SlotDecision, UnixSeconds, slot_decision};
use tokio::time::sleep;

use super::snapshot_dir::SnapshotDir;
use super::take::{Outcome, ask, blocking, take};
use super::upload::upload;
use crate::daemon::{self, log};
use crate::error::{AgentError, chain};
use crate::files::path_handle::{HostPath, Root};
use crate::options::BackupDaemon;
use crate::system::clock;

/// The maximum sleep. The clock is checked this often, because it may be adjusted or the machine suspended.
const MAX_SLEEP: Duration = Duration::from_secs(20);
/// The delay after a failure.
const PAUSE: Duration = Duration::from_secs(10);
/// The maximum delay between upload attempts. The delay doubles after each failure, because each attempt may transfer a whole snapshot
/// in vain.
const MAX_RETRY_DELAY: Duration = Duration::from_mins(2);

/// The state of the backup service.
struct BackupLoop<'a> {
    root: &'a Arc<Root>,
    settings: &'a Settings,
    schedule: &'a Schedule,
    /// The time up to which all slots have a snapshot, or need nothing more from this host.
    covered: Option<UnixSeconds>,
    /// The time of the next upload attempt, and the delay to apply if that attempt fails too.
    again: Option<(UnixSeconds, Duration)>,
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
        printed: String::new(),
    };
    // An interrupted snapshot leaves a temporary file, which the next snapshot removes.
    daemon::run(live(backup_loop))
}

async fn live(mut backup_loop: BackupLoop<'_>) {
    loop {
        let pause = match backup_loop.step().await {
            Ok(pause) => pause,
            Err(error) => {
                backup_loop.complain(&error);
                PAUSE
            }
        };
        sleep(pause).await;
    }
}

impl BackupLoop<'_> {
    /// Uploads pending snapshots and takes a snapshot if one is due. Returns the time to sleep until the next iteration.
    async fn step(&mut self) -> Result<Duration, AgentError> {
        let brought = self.upload().await;
        let due = match slot_decision(self.schedule, self.covered, None, clock::seconds()) {
            // etcd is not contacted while no slot can be due.
            SlotDecision::Wait(at) => at,
            SlotDecision::Take(_) => match self.take().await? {
                Some(at) => at,
                None => return Ok(Duration::ZERO),
            },
        };
        if brought.is_ok() {
            self.printed.clear();
        }
        let again = self.again.map_or(UnixSeconds::MAX, |it| it.0);
        let left = u64::try_from(due.min(again).saturating_sub(clock::seconds()));
        Ok(Duration::from_secs(left.unwrap_or_default())
            .clamp(Duration::from_millis(200), MAX_SLEEP))
    }

    /// Uploads pending snapshots to the store, unless the delay after a failed upload has not yet elapsed.
    async fn upload(&mut self) -> Result<(), ()> {
        let is_early = self.again.is_some_and(|it| clock::seconds() < it.0);
        if self.settings.store.is_none() || is_early {
            return if is_early { Err(()) } else { Ok(()) };
        }
        match upload(self.root, self.settings, self.schedule).await {
            Ok(_) => {
                self.again = None;
                Ok(())
            }
            Err(error) => {
                self.complain(&error);
                let pause = self.again.map_or(PAUSE, |it| it.1);
                let seconds = i64::try_from(pause.as_secs()).unwrap_or(UnixSeconds::MAX);
                let at = clock::seconds().saturating_add(seconds);
                self.again = Some((at, MAX_RETRY_DELAY.min(pause * 2)));
                Err(())
            }
        }
    }

    /// Takes the snapshot of the due slot if it is this host's turn. Returns the time at which to check again, or `None` once this host
    /// is done with the slot.
    async fn take(&mut self) -> Result<Option<UnixSeconds>, AgentError> {
        let voter = ask(self.root, self.settings).await?;
        let key = CoverKey::of(&self.settings.name);
        let explain =
            |it| crate::backup::snapshot::snapshot_error(&self.settings.member.endpoint, it);
        self.covered = self.covered.max(voter.api.cover(&key).await.map_err(explain)?.until);
        let own = voter.status.header.map(|it| it.member_id);
        let rank = (own != Some(voter.status.leader)).then_some(self.settings.member.rank);
        let slot = match slot_decision(self.schedule, self.covered, rank, clock::seconds()) {
            SlotDecision::Wait(at) => return Ok(Some(at)),
            SlotDecision::Take(slot) => slot,
        };
        drop(voter);
        if !self.has_waiting(slot).await? {
            match take(self.root, self.settings, self.schedule, Some(slot), None).await? {
                Outcome::Stored(it) => {
                    log(&format!(
                        "saved snapshot {}: {} bytes, revision {}",
                        it.name, it.size, it.revision
                    ));
                }
                Outcome::OnOtherHost => {
                    log("another host has already taken this scheduled snapshot");
                }
            }
        }
        // This host is done with the slot, even if the cluster has not recorded it as covered.
        self.covered = Some(slot);
        Ok(None)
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
