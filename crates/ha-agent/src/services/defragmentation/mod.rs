//! The service that defragments this host's etcd member, on a schedule and when its database nears or reaches the quota (ADR 0027).
//! `formats::defragmentation` makes the decisions.

mod activity;
mod cluster;
mod member;
mod recovery;
mod turn;

use std::io;
use std::path::Path;
use std::time::Duration;

use formats::backup::{Schedule, UnixSeconds};
use formats::defragmentation::{Occasion, Settings, WINDOW};
use formats::service::AgentService;
use tokio::time::sleep;

use self::cluster::{own_status, status};
use self::member::Log;
use self::turn::{Outcome, Turn};
use super::daemon::{self, Logged, log_once};
use crate::error::{AgentError, chain};
use crate::host::files::path_handle::Root;
use crate::host::system::clock;

/// The maximum sleep in seconds. The clock is checked this often, because it may be adjusted or the machine suspended.
const MAX_SLEEP: UnixSeconds = 20;
/// The delay between two decisions while work is due.
const PAUSE: Duration = Duration::from_secs(2);
/// The delay between two checks of the member's size and alarms.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the defragmentation service until the process is terminated.
pub(crate) fn run(settings: &Settings, root: Option<&Path>) -> io::Result<()> {
    let root = Root::open(root).map_err(io::Error::other)?;
    let policy = &settings.policy;
    let schedule = policy.schedule.as_ref().map(|it| Schedule::new(it, &policy.time_zone));
    let schedule = schedule.transpose().map_err(io::Error::other)?;
    let scheduled = async {
        if let Some(schedule) = &schedule {
            Box::pin(follow(&root, settings, schedule)).await;
        }
    };
    let automatic = async {
        if policy.automatic {
            Box::pin(watch_quota(&root, settings)).await;
        }
    };
    // A slot may wait for the end of an alarm, so both run at once. The host's locks keep their actions apart.
    daemon::run(&AgentService::DEFRAGMENTATION, async {
        tokio::join!(scheduled, automatic);
    })
}

async fn follow(root: &Root, settings: &Settings, schedule: &Schedule) {
    let due = || {
        let now = clock::seconds();
        schedule.last(now).filter(|slot| now - slot < WINDOW)
    };
    let mut finished = None;
    loop {
        if let Some(slot) = due().filter(|it| finished != Some(*it)) {
            let mut turn = Turn::in_slot(root, settings, slot);
            let mut outcome = Outcome::Pending;
            while outcome == Outcome::Pending && due() == Some(slot) {
                outcome = turn.attempt().await;
                sleep(PAUSE).await;
            }
            if outcome == Outcome::Pending {
                turn.log.note("skipped: the member did not get its turn in time");
            }
            finished = Some(slot);
            continue;
        }
        let now = clock::seconds();
        let left = schedule.next(now).map_or(MAX_SLEEP, |it| (it - now).clamp(1, MAX_SLEEP));
        sleep(Duration::from_secs(left.unsigned_abs())).await;
    }
}

/// Frees space whenever the member's database nears or reaches the quota.
async fn watch_quota(root: &Root, settings: &Settings) {
    let mut turn = Turn::near_quota(root, settings);
    let (mut log, mut errors) = (Log::new("NOSPACE".to_owned()), Logged::default());
    loop {
        let checked = Box::pin(check_quota(root, settings, &mut turn, &mut log)).await;
        log_once(&mut errors, checked.as_ref().err().map(|it| chain(it)));
        sleep(checked.unwrap_or(CHECK_INTERVAL)).await;
    }
}

/// Takes the step that the member's status calls for, if any. Returns the delay before the next check.
async fn check_quota(
    root: &Root,
    settings: &Settings,
    turn: &mut Turn<'_>,
    log: &mut Log,
) -> Result<Duration, AgentError> {
    let reported = own_status(root, settings).await?;
    // A member lists the alarms of the whole cluster among its errors (`Status` in server/etcdserver/api/v3rpc/maintenance.go).
    if reported.errors.iter().any(|it| it.contains("NOSPACE")) {
        Box::pin(recovery::advance(root, settings, log)).await?;
        return Ok(PAUSE);
    }
    activity::record(root, settings, |it| it.hindrance = None)?;
    if !Occasion::NearQuota(settings.quota).applies_to(status(&reported)) {
        return Ok(CHECK_INTERVAL);
    }
    match turn.attempt().await {
        Outcome::Pending => return Ok(PAUSE),
        Outcome::Over => {}
        Outcome::Defragmented => {
            activity::record(root, settings, |it| it.shrunk = Some(clock::seconds()))?;
        }
    }
    Ok(CHECK_INTERVAL)
}
