//! Shutdown, logging and small files for the subcommands that run as services.
#![expect(clippy::disallowed_methods, reason = "reads and writes the files of services")]

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use formats::service::AgentService;
use serde::de::DeserializeOwned;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::host::log::log;
use crate::services::watchdog::Watchdog;

/// The time limit for the last work of a service.
const END_LIMIT: Duration = Duration::from_secs(4);

/// Runs `work` under a watchdog, until it finishes or SIGTERM arrives. Does not wait for blocking tasks that are still running.
pub(crate) fn run(kind: &AgentService, work: impl Future<Output = ()>) -> io::Result<()> {
    run_with_end(kind, work, async {})
}

/// Like [`run`], and then runs `end` for a few seconds at most.
pub(crate) fn run_with_end(
    kind: &AgentService,
    work: impl Future<Output = ()>,
    end: impl Future<Output = ()>,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let ended = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut watchdog = Watchdog::start(kind.watchdog);
        tokio::select! {
            () = work => {}
            () = watchdog.feed() => {}
            _ = terminate.recv() => {}
        }
        watchdog.stop().await;
        // The service exits either way.
        let _ = timeout(END_LIMIT, end).await;
        Ok(())
    });
    runtime.shutdown_background();
    ended
}

/// Logs a recurring failure once. `logged` is the previous failure, if there was no success since.
pub(crate) fn log_once(logged: &mut Option<String>, failure: Option<String>) {
    if let Some(text) = failure.as_ref().filter(|_| failure != *logged) {
        log(text);
    }
    *logged = failure;
}

/// Runs `work` on another thread, so that a stalled disk does not stop the service.
pub(crate) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    let parsed = fs::read(path).and_then(|it| Ok(serde_json::from_slice(&it)?));
    parsed.map_err(|it| io::Error::other(format!("cannot read {}: {it}", path.display())))
}

/// Replaces a file in one step.
pub(crate) fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, content)?;
    fs::File::open(&new)?.sync_all()?;
    fs::rename(new, path)
}
