//! Processes by more than their number, which the kernel gives away again.
#![expect(clippy::disallowed_methods, reason = "reads /proc")]

use std::fs;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::error::AgentError;
use crate::process::{self, Stat};

/// A process of this boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: i32,
    /// In clock ticks since the boot.
    pub(super) started: u64,
}

impl Process {
    /// The process that has this number now.
    pub(super) fn of(id: i32) -> Option<Self> {
        Stat::of(id).map(|it| Self { id, started: it.started })
    }

    pub(super) fn own() -> Option<Self> {
        Self::of(rustix::process::getpid().as_raw_nonzero().get())
    }

    /// Whether it still runs. One that no process has waited for does not.
    pub(super) fn is_alive(&self) -> bool {
        Stat::of(self.id).is_some_and(|it| it.started == self.started && !it.is_dead)
    }

    /// False when it is gone.
    pub(super) fn signal(&self, signal: Signal) -> Result<bool, AgentError> {
        let Some(opened) = self.open() else { return Ok(false) };
        match pidfd_send_signal(opened, signal) {
            Ok(()) => Ok(true),
            Err(Errno::SRCH) => Ok(false),
            Err(error) => Err(AgentError::failed(format!("signal the process {}", self.id))(error)),
        }
    }

    /// The process itself, no matter who gets its number later. It is checked after it was opened: what is open then is
    /// what was checked.
    fn open(&self) -> Option<OwnedFd> {
        let opened = pidfd_open(Pid::from_raw(self.id)?, PidfdFlags::empty()).ok()?;
        self.is_alive().then_some(opened)
    }

    /// Kills what is left of the session that this process led, without itself. True when nothing was.
    ///
    /// The kernel gives no number away that is still that of a session. If another party leads it now, it is another.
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
            // One that may not be killed is not ours, or ends on its own; the caller looks again.
            let _ = process.signal(Signal::KILL);
        }
        left.is_empty()
    }
}

/// Which boot the numbers belong to.
pub(super) fn boot() -> Result<String, AgentError> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    Ok(text.map_err(AgentError::failed("read the id of the boot"))?.trim().to_owned())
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
