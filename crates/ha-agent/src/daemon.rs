//! Shutdown and logging for the subcommands that run as services.

use std::io::{self, Write as _};

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// Runs `work` until it finishes or SIGTERM arrives. Does not wait for blocking tasks that are still running.
pub(crate) fn run(work: impl Future<Output = ()>) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let ended = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            () = work => Ok(()),
            _ = terminate.recv() => Ok(()),
        }
    });
    runtime.shutdown_background();
    ended
}

/// Writes a line to the service's log (standard error), unless `text` is blank.
pub(crate) fn log(text: &str) {
    if !text.trim().is_empty() {
        // If standard error is closed, the line is lost.
        let _ = writeln!(io::stderr(), "{}", text.trim());
    }
}
