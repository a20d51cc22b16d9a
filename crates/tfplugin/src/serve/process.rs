//! Process shutdown, triggered by the client, by a signal or by the exit of the parent process.
#![expect(clippy::disallowed_methods, reason = "measures how long the end may take")]

use std::future::pending;
use std::io;
use std::thread;
use std::time::Duration;

#[cfg(target_os = "linux")]
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, getppid};
#[cfg(target_os = "linux")]
use rustix::process::{PidfdFlags, pidfd_open};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::Lifecycle;

/// The interval for polling the parent process when the kernel cannot report its exit.
const PARENT_POLL: Duration = Duration::from_millis(500);
/// The stack size of the thread that watches the parent. It is small because the thread only waits.
const WATCH_STACK: usize = 64 << 10;

/// A reason to shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The client has no more calls.
    Shutdown,
    /// SIGTERM.
    Terminated,
    /// The parent process has exited, so no client will call or stop this process again.
    Orphaned,
    /// Ctrl-C in debug mode.
    Interrupted,
}

impl Ending {
    /// Returns how long running mutations get to reach their next safe point.
    fn wait_policy(self) -> Duration {
        match self {
            // The client kills the process two seconds after closing the connection.
            Self::Shutdown => Duration::from_millis(1500),
            Self::Terminated | Self::Orphaned | Self::Interrupted => Duration::from_mins(1),
        }
    }

    /// Returns how long in-flight responses get to reach the client after the wait for mutations.
    pub(super) fn answer_limit(self) -> Duration {
        match self {
            Self::Shutdown | Self::Orphaned => Duration::from_millis(50),
            Self::Terminated | Self::Interrupted => Duration::from_secs(1),
        }
    }
}

/// The sender for shutdown reasons.
#[derive(Clone, Debug)]
pub(super) struct Endings(mpsc::UnboundedSender<Ending>);

/// The receiver for shutdown reasons.
#[derive(Debug)]
pub(super) struct Reported(mpsc::UnboundedReceiver<Ending>);

pub(super) fn endings() -> (Endings, Reported) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Endings(sender), Reported(receiver))
}

impl Endings {
    pub(super) fn report(&self, ending: Ending) {
        // Sending fails only if shutdown has already finished and the receiver is gone.
        let _ = self.0.send(ending);
    }
}

impl Reported {
    /// Waits for a reason to shut down.
    pub(super) async fn next(&mut self) -> Ending {
        match self.0.recv().await {
            Some(ending) => ending,
            None => pending().await,
        }
    }

    /// Cancels all calls and waits, with a timeout, until no mutation is running. A further shutdown reason may shorten the wait, and a
    /// second Ctrl-C ends it.
    pub(super) async fn advance(&mut self, first: Ending, lifecycle: &Lifecycle) {
        lifecycle.end();
        let mut deadline = Instant::now() + first.wait_policy();
        loop {
            tokio::select! {
                () = lifecycle.idle() => return,
                () = sleep_until(deadline) => {
                    tracing::warn!("exiting although an operation has not reached a safe point");
                    return;
                }
                next = self.next() => {
                    if (first, next) == (Ending::Interrupted, Ending::Interrupted) {
                        return;
                    }
                    deadline = deadline.min(Instant::now() + next.wait_policy());
                }
            }
        }
    }
}

/// The reaction to Ctrl-C. The signal goes to the whole process group, so the plugin receives it together with its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CtrlC {
    /// The signal is ignored. The client decides whether to stop, and then calls `StopProvider`.
    Ignored,
    /// The signal shuts the process down. This is for debug mode, where only the user controls the process.
    Ends,
}

/// Installs the signal handlers.
///
/// Signals are ignored with handlers instead of `SIG_IGN`, which every child process would inherit. SIGPIPE needs no handler, because
/// Rust ignores it in this process and restores it in children. A plugin ignores SIGHUP: if the signal ends the client, the parent
/// watcher notices, and under nohup neither process should exit.
pub(super) fn listen(ctrl_c: CtrlC, endings: Endings) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    if ctrl_c == CtrlC::Ignored {
        // The handler stays installed after the stream is dropped.
        drop(signal(SignalKind::hangup())?);
    }
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = terminate.recv() => endings.report(Ending::Terminated),
                _ = interrupt.recv() => if ctrl_c == CtrlC::Ends {
                    endings.report(Ending::Interrupted);
                },
            }
        }
    });
    Ok(())
}

/// Reports a shutdown when the parent process exits, because a killed client cannot stop its plugins.
///
/// `PR_SET_PDEATHSIG` is unsuitable: it fires when the *thread* that started this process exits, and the threads of a Go binary come and
/// go. A dedicated thread waits instead, because tokio has no safe way to wait on a pidfd.
pub(super) fn watch_parent(endings: Endings) -> io::Result<()> {
    // `None` means that the parent is in another PID namespace and cannot be watched.
    let Some(parent) = getppid() else { return Ok(()) };
    let wait = move || {
        wait_for_exit(parent);
        endings.report(Ending::Orphaned);
    };
    thread::Builder::new().name("parent".to_owned()).stack_size(WATCH_STACK).spawn(wait)?;
    Ok(())
}

/// Blocks until the parent `process` exits. Uses a pidfd where possible and otherwise polls, because kernels before 5.3, some container
/// runtimes and other operating systems have no pidfd.
fn wait_for_exit(process: Pid) {
    #[cfg(target_os = "linux")]
    if let Ok(exit) = pidfd_open(process, PidfdFlags::empty()) {
        // Check on every iteration: the parent may have exited before the pidfd was opened, and `poll` may be interrupted.
        while getppid() == Some(process) {
            let waited = poll(&mut [PollFd::new(&exit, PollFlags::IN)], None);
            if waited.is_err_and(|it| it != rustix::io::Errno::INTR) {
                break;
            }
        }
    }
    while getppid() == Some(process) {
        thread::sleep(PARENT_POLL);
    }
}
