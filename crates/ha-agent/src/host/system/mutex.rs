//! Host-wide mutexes for operations that cannot run concurrently: one for the package manager and SELinux's tools, and one for reloading
//! systemd's units. They are shared by all agents on the host, whichever resource they work for.

use std::fs::File;
use std::time::Duration;

use rustix::fs::{FlockOperation, Mode, OFlags, flock, openat};
use rustix::io::Errno;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::program::ended;
use crate::error::AgentError;
use crate::host::files::path_handle::Root;
use crate::host::state::directory;

const DIRECTORY: &str = "mutex";
const NAME: &str = "system";
const UNITS: &str = "units";
/// The polling interval. Waiters are not notified when the mutex becomes free.
const PAUSE: Duration = Duration::from_millis(100);

/// The guard of the host-wide mutex, which is released when the guard is dropped or the process exits.
#[derive(Debug)]
pub(crate) struct Alone {
    _locked: File,
}

/// Waits for the mutex of the package manager and SELinux's tools, and takes it.
///
/// # Errors
/// Fails if the wait exceeds `limit` or the agent is shutting down.
pub(crate) async fn alone(
    root: &Root,
    limit: Duration,
    ending: watch::Receiver<bool>,
) -> Result<Alone, AgentError> {
    take(root, NAME, limit, ending).await
}

/// Like [`alone`], but for reloading the units. A separate mutex lets one resource start services while another installs packages.
pub(crate) async fn for_units(
    root: &Root,
    limit: Duration,
    ending: watch::Receiver<bool>,
) -> Result<Alone, AgentError> {
    take(root, UNITS, limit, ending).await
}

async fn take(
    root: &Root,
    name: &str,
    limit: Duration,
    ending: watch::Receiver<bool>,
) -> Result<Alone, AgentError> {
    let handle = directory::handle(root, DIRECTORY, name)?;
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = openat(handle.parent(), handle.name(), flags, Mode::RUSR | Mode::WUSR)
        .map_err(handle.failed("open"))?;
    let taken = async {
        loop {
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => return Ok(()),
                Err(Errno::WOULDBLOCK | Errno::INTR) => sleep(PAUSE).await,
                Err(error) => return Err(handle.failed("lock")(error)),
            }
        }
    };
    tokio::select! {
        taken = timeout(limit, taken) => taken.unwrap_or_else(|_| Err(AgentError::Refused(format!(
            "another agent has been changing the packages or units of this host for {limit:?}"
        ))))?,
        () = ended(Some(ending)) => return Err(AgentError::Ending),
    }
    Ok(Alone { _locked: file.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocks_second_caller() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let life = watch::Sender::new(false);
        let long = Duration::from_secs(20);
        let first = alone(&root, long, life.subscribe()).await.unwrap();
        drop(for_units(&root, Duration::ZERO, life.subscribe()).await.unwrap());
        let error = alone(&root, Duration::ZERO, life.subscribe()).await.unwrap_err();
        assert!(error.to_string().starts_with("another agent has been changing"), "{error}");
        let second = async {
            let second = alone(&root, long, life.subscribe());
            tokio::join!(second, async { drop(first) }).0
        };
        let second = second.await.unwrap();
        life.send_replace(true);
        let error = alone(&root, long, life.subscribe()).await.unwrap_err();
        assert!(matches!(error, AgentError::Ending));
        drop(second);
    }
}
