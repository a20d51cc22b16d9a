//! What the services of the agent share: how they end, and how they log.

use std::io::{self, Write as _};

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// Works until SIGTERM. What blocks at that moment is not waited for.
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

/// For the journal of the service.
pub(crate) fn log(text: &str) {
    if !text.trim().is_empty() {
        // Where standard error is closed, a line is lost.
        let _ = writeln!(io::stderr(), "{}", text.trim());
    }
}
