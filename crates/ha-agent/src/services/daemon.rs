//! Shutdown, logging and small files for the subcommands that run as services.
#![expect(clippy::disallowed_methods, reason = "reads and writes the files of services")]

use std::collections::VecDeque;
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

/// The failures of a recurring task that are in the log. A dead host causes several different ones in turn, for as long as it is dead.
#[derive(Debug, Default)]
pub(crate) struct Logged(VecDeque<String>);

impl Logged {
    /// The number of failures to remember.
    const CAPACITY: usize = 8;

    /// Returns true if a failure was logged since the last success.
    pub(crate) fn has_failure(&self) -> bool {
        !self.0.is_empty()
    }

    /// Records a failure, and returns true if it is new since the last success.
    fn is_new(&mut self, failure: &str) -> bool {
        if self.0.iter().any(|it| it == failure) {
            return false;
        }
        self.0.truncate(Self::CAPACITY - 1);
        self.0.push_front(failure.to_owned());
        true
    }
}

/// Logs each failure of a recurring task once, until the task succeeds. `None` is a success.
pub(crate) fn log_once(logged: &mut Logged, failure: Option<String>) {
    match failure {
        Some(text) if logged.is_new(&text) => log(&text),
        Some(_) => {}
        None => logged.0.clear(),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_alternating_failures_once() {
        let mut logged = Logged::default();
        let failures = ["timed out", "unreachable", "timed out", "unreachable"];
        assert_eq!(failures.map(|it| logged.is_new(it)), [true, true, false, false]);
        log_once(&mut logged, None);
        assert!(logged.is_new("timed out"));
        assert!((0..100).all(|number| logged.is_new(&number.to_string())));
        assert_eq!(logged.0.len(), Logged::CAPACITY);
    }
}
