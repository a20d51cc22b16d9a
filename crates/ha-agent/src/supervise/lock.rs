//! One supervisor for each unit, and nothing left of the one before.
#![expect(clippy::disallowed_methods, reason = "measures how long it waits")]

use std::fs::File;
use std::time::Duration;

use rustix::fs::{FlockOperation, Mode, OFlags, flock, openat};
use rustix::io::Errno;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::identity::{Process, boot};
use super::state::{SUBDIRECTORY, State};
use crate::error::AgentError;
use crate::path_handle::Root;
use crate::state;

/// For another supervisor to write its first state, or to end.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(5);
/// For what is left of a service to be gone.
const REST: Duration = Duration::from_secs(5);

/// The process that has the lock is the supervisor of the unit. None when another is.
pub(super) async fn lock(root: &Root, unit: &str) -> Result<Option<File>, AgentError> {
    let handle = state::handle(root, SUBDIRECTORY, &format!("{unit}.lock"))?;
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = openat(handle.parent(), handle.name(), flags, Mode::RUSR | Mode::WUSR)
        .map_err(handle.failed("open"))?;
    let began = Instant::now();
    loop {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => break,
            Err(Errno::WOULDBLOCK) => {}
            Err(error) => return Err(handle.failed("lock")(error)),
        }
        // Without a state it has only begun, and with an old one it has as good as ended.
        let other = State::read(root, unit)?;
        if began.elapsed() > WAIT_LIMIT || other.map_or(Ok(false), |it| it.is_live())? {
            return Ok(None);
        }
        sleep(STEP).await;
    }
    // A supervisor that was killed took its binary along, but not what that had started.
    if let Some(State { main: Some(main), boot: earlier, .. }) = State::read(root, unit)?
        && earlier == boot()?
    {
        main.signal(Signal::KILL)?;
        remove_leftovers(main).await?;
    }
    Ok(Some(file.into()))
}

/// Kills what is left of the session of a binary.
pub(super) async fn remove_leftovers(main: Process) -> Result<(), AgentError> {
    let began = Instant::now();
    while main.is_alive() || !main.kill_session() {
        if began.elapsed() > REST {
            return Err(AgentError::Refused(format!(
                "what the process {} left does not end",
                main.id
            )));
        }
        sleep(STEP).await;
    }
    Ok(())
}
