//! The detection of a frozen keepalived, which keeps the virtual IP on its host although a peer has taken over.
#![expect(clippy::disallowed_methods, reason = "reads the processes of keepalived")]

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

/// The number of samples, a second apart, without a context switch at which keepalived counts as frozen. A working keepalived starts its
/// check script every second.
const SAMPLES_TO_FROZEN: u8 = 3;

/// The activity of keepalived's VRRP process. It is measured in samples and not by the clock, so a pause of the whole host does not count.
#[derive(Debug)]
pub(super) struct FreezeDetector {
    vrrp_pid_file: PathBuf,
    parent_pid_file: PathBuf,
    /// The counters of context switches in the last sample. They change whenever the process runs.
    context_switches: Option<String>,
    unchanged_samples: u8,
}

impl FreezeDetector {
    pub(super) fn new(pid_file: &Path) -> Self {
        Self {
            vrrp_pid_file: pid_file.with_file_name("vrrp.pid"),
            parent_pid_file: pid_file.to_owned(),
            context_switches: None,
            unchanged_samples: 0,
        }
    }

    /// Takes a sample, and returns true if keepalived is frozen.
    pub(super) fn sample(&mut self) -> bool {
        let context_switches = read_context_switches(&self.vrrp_pid_file);
        let is_unchanged = context_switches.is_some() && context_switches == self.context_switches;
        self.unchanged_samples =
            if is_unchanged { self.unchanged_samples.saturating_add(1) } else { 0 };
        self.context_switches = context_switches;
        self.unchanged_samples >= SAMPLES_TO_FROZEN
    }

    /// Kills keepalived. Its unit then removes the virtual IP, and starts it again.
    pub(super) fn kill_keepalived(&mut self) {
        self.unchanged_samples = 0;
        for pid_file in [&self.vrrp_pid_file, &self.parent_pid_file] {
            if let Some((process, _)) = find_keepalived(pid_file) {
                // The process may have exited.
                let _ = kill_process(process, Signal::KILL);
            }
        }
    }
}

fn read_context_switches(pid_file: &Path) -> Option<String> {
    let (_, status) = find_keepalived(pid_file)?;
    Some(status.lines().filter(|line| line.contains("ctxt_switches")).collect())
}

/// Returns the process in a PID file and its status, unless another program has that PID by now.
fn find_keepalived(pid_file: &Path) -> Option<(Pid, String)> {
    let pid = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    if !status.starts_with("Name:\tkeepalived\n") {
        return None;
    }
    Some((Pid::from_raw(pid)?, status))
}
