//! Logging in the format that Terraform reads: one hclog JSON object per line on stderr.
//!
//! The level comes from `TF_LOG_PROVIDER_<NAME>`, `TF_LOG_PROVIDER` or `TF_LOG`. A dedicated thread writes the lines, and lines are
//! dropped when stderr is full, so logging never delays a call.
//!
//! Regardless of the level, the steps of an apply are also logged to a file for the user, which [`watch()`] follows. If both logs are
//! off, no subscriber is installed and an event costs one comparison.

mod apply_log;
mod directory;
mod filter;
mod layer;
mod line;
mod panics;
mod queue;
mod watch;

use std::env;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;

use self::apply_log::ApplyLog;
use self::directory::LogDirectory;
use self::filter::Filter;
use self::layer::Hclog;
pub(super) use self::panics::catch_panics;
use self::queue::Queue;
use crate::serve::About;

/// The interval at which `watch` polls the log.
const WATCH_PAUSE: Duration = Duration::from_millis(250);

/// True if applies are logged and no plan has shown the `watch` command yet.
static SHOWS_WATCH: AtomicBool = AtomicBool::new(false);

/// The logs of this process, if there are any.
#[derive(Debug, Default)]
pub(super) struct Logs {
    queue: Option<Arc<Queue>>,
    apply_log: Option<Arc<ApplyLog>>,
}

/// Starts logging as configured by the environment.
pub(super) fn start(about: &About, environment: impl Fn(&str) -> Option<String>) -> Logs {
    let filter = Filter::new(about, &environment);
    let directory = LogDirectory::new(about.name, &environment).ok();
    let apply_log = directory.map(|it| Arc::new(ApplyLog::new(it)));
    let queue = if filter.level == LevelFilter::OFF {
        if apply_log.is_none() {
            return Logs::default();
        }
        // No event passes the filter, so this queue stays empty and needs no writer thread.
        Arc::default()
    } else {
        // If the writer thread cannot start, run without logs instead of failing.
        let Ok(queue) = Queue::start(about.name) else { return Logs::default() };
        queue
    };
    SHOWS_WATCH.store(apply_log.is_some(), Ordering::Relaxed);
    let logs = Logs { queue: Some(Arc::clone(&queue)), apply_log: apply_log.clone() };
    let layer = Hclog { filter, name: about.name.to_owned(), queue, apply_log };
    // This fails if a subscriber is already installed. That subscriber then receives the events.
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer));
    logs
}

/// Returns the command that follows an apply, but only to the first caller, because one plan shows the steps of many resources. The
/// command has the full path, because Terraform and OpenTofu install providers outside `PATH`.
pub(super) fn take_watch_command() -> Option<String> {
    if !SHOWS_WATCH.swap(false, Ordering::Relaxed) {
        return None;
    }
    let program = env::current_exe().ok()?;
    let program = program.to_str()?;
    let quote = if program.contains(char::is_whitespace) { "'" } else { "" };
    Some(format!("{quote}{program}{quote} watch"))
}

/// Returns the directory of the apply logs, which may also hold other files for the user.
pub(super) fn directory(
    name: &str,
    environment: impl Fn(&str) -> Option<String>,
) -> io::Result<PathBuf> {
    let directory = LogDirectory::new(name, environment).map_err(io::Error::other)?;
    Ok(directory.path().to_owned())
}

/// Returns the paths of the apply logs, oldest first.
pub(super) fn apply_logs(
    name: &str,
    environment: impl Fn(&str) -> Option<String>,
) -> io::Result<Vec<PathBuf>> {
    LogDirectory::new(name, environment).map_err(io::Error::other)?.logs()
}

/// Prints the steps of the running apply, or of the next one, until that apply ends.
///
/// # Errors
/// Applies are not logged, a log cannot be read, or `out` cannot be written.
pub(super) fn watch(
    name: &str,
    environment: impl Fn(&str) -> Option<String>,
    out: &mut impl Write,
) -> io::Result<()> {
    let directory = LogDirectory::new(name, environment).map_err(io::Error::other)?;
    watch::watch(&directory, out, || thread::sleep(WATCH_PAUSE))
}

impl Logs {
    /// Waits until all lines are written. The wait for each log ends after `limit`, in case nothing reads the output.
    pub(super) fn flush(&self, limit: Duration) {
        if let Some(queue) = &self.queue {
            queue.flush(limit);
        }
        if let Some(log) = &self.apply_log {
            log.flush(limit);
        }
    }
}
