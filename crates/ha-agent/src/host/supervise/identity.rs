//! Identification of processes by PID and start time, because the kernel reuses PIDs.
#![expect(clippy::disallowed_methods, reason = "reads /proc")]

use std::fs;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::error::AgentError;
use crate::host::system::process::{self, Stat};

/// A process, uniquely identified within one boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) id: i32,
    /// The start time, in clock ticks since boot.
    pub(super) started: u64,
}

impl Process {
    /// Returns the process that currently has the PID `id`.
    pub(crate) fn of(id: i32) -> Option<Self> {
        Stat::of(id).map(|it| Self { id, started: it.started })
    }

    pub(crate) fn own() -> Option<Self> {
        Self::of(rustix::process::getpid().as_raw_nonzero().get())
    }

    /// Returns true if the process is still running. A zombie does not count as running.
    pub(super) fn is_alive(&self) -> bool {
        Stat::of(self.id).is_some_and(|it| it.started == self.started && !it.is_dead)
    }

    /// Sends a signal to the process. Returns false if the process no longer exists.
    pub(crate) fn signal(&self, signal: Signal) -> Result<bool, AgentError> {
        let Some(opened) = self.open() else { return Ok(false) };
        match pidfd_send_signal(opened, signal) {
            Ok(()) => Ok(true),
            Err(Errno::SRCH) => Ok(false),
            Err(error) => Err(AgentError::failed(format!("signal the process {}", self.id))(error)),
        }
    }

    /// Opens a pidfd, which keeps referring to this process even if its PID is reused. The identity is checked after opening, so the
    /// descriptor refers to the process that was checked.
    fn open(&self) -> Option<OwnedFd> {
        let opened = pidfd_open(Pid::from_raw(self.id)?, PidfdFlags::empty()).ok()?;
        self.is_alive().then_some(opened)
    }

    /// Kills the other processes in the session that this process led. Returns true if there were none.
    ///
    /// The kernel does not reuse a PID that is still a session ID. If another process has this PID, the original session is therefore
    /// empty.
    pub(super) fn kill_session(&self) -> bool {
        if Stat::of(self.id).is_some_and(|it| it.started != self.started) {
            return true;
        }
        let is_left = |it: &Stat| {
            it.id != self.id && it.started >= self.started && it.session == self.id && !it.is_dead
        };
        let left = process::all().filter(is_left);
        let left: Vec<_> = left.map(|it| Self { id: it.id, started: it.started }).collect();
        for process in &left {
            // A process that cannot be killed is not the service's, or is exiting anyway. The caller checks again.
            let _ = process.signal(Signal::KILL);
        }
        left.is_empty()
    }
}

/// Returns the ID of the current boot. PIDs and start times are valid only within one boot.
pub(crate) fn boot() -> Result<String, AgentError> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    Ok(text.map_err(AgentError::failed("read the boot ID"))?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_reused_pid() {
        let own = Process::own().unwrap();
        assert!(own.is_alive());
        let other = Process { started: own.started + 1, ..own };
        assert!(!other.is_alive());
        assert!(!other.signal(Signal::KILL).unwrap(), "we are still here");
        assert!(other.kill_session());
    }
}
