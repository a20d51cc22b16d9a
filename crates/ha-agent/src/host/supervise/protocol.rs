//! Communication with a supervisor: the start report that it prints, and the signals that control it.
#![expect(clippy::disallowed_methods, reason = "opens /dev/null")]

use std::fs::File;
use std::io::{self, Write as _};

use rustix::stdio::{dup2_stderr, dup2_stdout};
use tokio::signal::unix::{self, SignalKind};

/// The possible start reports to the waiting agent. `FAILED` is followed by the reason.
pub(crate) const STARTED: &str = "started";
pub(crate) const TAKEN: &str = "taken";
pub(crate) const FAILED: &str = "failed ";

/// The channel to the agent that started this supervisor and reads the start report from its standard output.
pub(crate) struct Starter {
    waits: bool,
}

impl Starter {
    pub(crate) fn waiting() -> Self {
        Self { waits: true }
    }

    /// Sends the start report and redirects standard output and error to `/dev/null`. Later calls do nothing.
    pub(crate) fn report(&mut self, text: &str) {
        if !std::mem::take(&mut self.waits) {
            return;
        }
        // The agent may have exited. The service runs regardless.
        let mut output = io::stdout();
        let _ = output.write_all(text.as_bytes()).and_then(|()| output.flush());
        if let Ok(nothing) = File::options().read(true).write(true).open("/dev/null") {
            let _ = dup2_stdout(&nothing);
            let _ = dup2_stderr(&nothing);
        }
    }
}

/// The signals with which an agent, or any process that knows the PID, controls the supervisor.
pub(crate) struct Asked {
    pub(crate) stop: unix::Signal,
    pub(crate) reload: unix::Signal,
    pub(crate) read: unix::Signal,
    pub(crate) advance: unix::Signal,
}

impl Asked {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            stop: unix::signal(SignalKind::terminate())?,
            reload: unix::signal(SignalKind::hangup())?,
            read: unix::signal(SignalKind::user_defined1())?,
            advance: unix::signal(SignalKind::user_defined2())?,
        })
    }
}
