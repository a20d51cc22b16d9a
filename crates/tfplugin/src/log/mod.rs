//! Logs as Terraform reads them: one JSON object a line on stderr, in the form of hclog.
//!
//! The level comes from `TF_LOG_PROVIDER_<NAME>`, `TF_LOG_PROVIDER` or `TF_LOG`. Lines are written by a thread of their
//! own, and dropped when stderr is full: a log never holds up a call.
//!
//! Whatever the level is, what an apply does is also logged into a file for its user, which [`watch()`] follows. Without
//! both there is no subscriber, and an event costs one comparison.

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

/// How often a log is checked that is followed.
const WATCH_PAUSE: Duration = Duration::from_millis(250);

/// Whether applies are logged, and no plan has shown yet how to follow one.
static SHOWS_WATCH: AtomicBool = AtomicBool::new(false);

/// The logs of this process, if there are any.
#[derive(Debug, Default)]
pub(super) struct Logs {
    queue: Option<Arc<Queue>>,
    apply_log: Option<Arc<ApplyLog>>,
}

/// Starts to log what the environment asks for.
pub(super) fn start(about: &About, environment: impl Fn(&str) -> Option<String>) -> Logs {
    let filter = Filter::new(about, &environment);
    let directory = LogDirectory::new(about.name, &environment).ok();
    let apply_log = directory.map(|it| Arc::new(ApplyLog::new(it)));
    let queue = if filter.level == LevelFilter::OFF {
        if apply_log.is_none() {
            return Logs::default();
        }
        // Nothing passes the filter, so nothing is ever in it.
        Arc::default()
    } else {
        // Without a thread there is no process to write, and a provider without logs is better than none.
        let Ok(queue) = Queue::start(about.name) else { return Logs::default() };
        queue
    };
    SHOWS_WATCH.store(apply_log.is_some(), Ordering::Relaxed);
    let logs = Logs { queue: Some(Arc::clone(&queue)), apply_log: apply_log.clone() };
    let layer = Hclog { filter, name: about.name.to_owned(), queue, apply_log };
    // It fails when there is a subscriber already, which then gets the events.
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer));
    logs
}

/// How to follow an apply, for the first who asks: one plan shows the steps of many resources. An engine installs providers
/// where no shell looks for binaries, so the command has the whole path.
pub(super) fn take_watch_command() -> Option<String> {
    if !SHOWS_WATCH.swap(false, Ordering::Relaxed) {
        return None;
    }
    let program = env::current_exe().ok()?;
    let program = program.to_str()?;
    let quote = if program.contains(char::is_whitespace) { "'" } else { "" };
    Some(format!("{quote}{program}{quote} watch"))
}

/// Where the logs of applies are, and room for what else is noted for the user.
pub(super) fn directory(
    name: &str,
    environment: impl Fn(&str) -> Option<String>,
) -> io::Result<PathBuf> {
    let directory = LogDirectory::new(name, environment).map_err(io::Error::other)?;
    Ok(directory.path().to_owned())
}

/// The logs of applies, oldest first.
pub(super) fn apply_logs(
    name: &str,
    environment: impl Fn(&str) -> Option<String>,
) -> io::Result<Vec<PathBuf>> {
    LogDirectory::new(name, environment).map_err(io::Error::other)?.logs()
}

/// Shows the steps of the apply that runs, or of the next one, until it ends.
///
/// # Errors
/// Applies are not logged, or a log cannot be read or shown.
pub(super) fn watch(
    name: &str,
    environment: impl Fn(&str) -> Option<String>,
    out: &mut impl Write,
) -> io::Result<()> {
    let directory = LogDirectory::new(name, environment).map_err(io::Error::other)?;
    watch::watch(&directory, out, || thread::sleep(WATCH_PAUSE))
}

impl Logs {
    /// Waits until all lines are written, or for `limit` if no process reads them.
    pub(super) fn flush(&self, limit: Duration) {
        if let Some(queue) = &self.queue {
            queue.flush(limit);
        }
        if let Some(log) = &self.apply_log {
            log.flush(limit);
        }
    }
}
