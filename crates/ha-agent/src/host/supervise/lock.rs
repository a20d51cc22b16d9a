//! The lock that allows one supervisor per unit, and the cleanup after a previous supervisor.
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
use crate::host::files::path_handle::Root;
use crate::host::state::directory;

/// The maximum wait for another supervisor to write its first state or to exit.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(5);
/// The maximum wait for a service's leftover processes to exit.
const REST: Duration = Duration::from_secs(5);

/// Takes the lock that makes this process the unit's supervisor. Returns `None` if another supervisor holds it.
pub(crate) async fn lock(root: &Root, unit: &str) -> Result<Option<File>, AgentError> {
    let handle = directory::handle(root, SUBDIRECTORY, &format!("{unit}.lock"))?;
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
        // If there is no state, the lock's holder has just started. If the state is stale, the holder is about to exit.
        let other = State::read(root, unit)?;
        if began.elapsed() > WAIT_LIMIT || other.map_or(Ok(false), |it| it.is_live())? {
            return Ok(None);
        }
        sleep(STEP).await;
    }
    // When a supervisor is killed, its binary dies with it, but the binary's children do not.
    if let Some(State { main: Some(main), boot: earlier, .. }) = State::read(root, unit)?
        && earlier == boot()?
    {
        main.signal(Signal::KILL)?;
        remove_leftovers(main).await?;
    }
    Ok(Some(file.into()))
}

/// Kills the remaining processes in the session of `main`, and waits until they and `main` have exited.
pub(crate) async fn remove_leftovers(main: Process) -> Result<(), AgentError> {
    let began = Instant::now();
    while main.is_alive() || !main.kill_session() {
        if began.elapsed() > REST {
            return Err(AgentError::Refused(format!(
                "the process {} or its child processes are still running after SIGKILL",
                main.id
            )));
        }
        sleep(STEP).await;
    }
    Ok(())
}
