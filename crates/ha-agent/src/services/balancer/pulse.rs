//! The detection and the end of a keepalived that is frozen. It keeps the virtual IP, although another node has taken it over.
#![expect(clippy::disallowed_methods, reason = "reads the processes of keepalived")]

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

/// The number of looks, a second apart, in which a frozen process has not run. A working one starts its check every second.
const LOOKS: u8 = 3;

/// The activity of keepalived's VRRP process. It is measured in looks, so a pause of the whole host does not count.
#[derive(Debug)]
pub(super) struct Pulse {
    /// The PID files of the VRRP process and of its parent.
    files: [PathBuf; 2],
    /// The lines of the process's status that change whenever it runs.
    switches: Option<String>,
    unchanged: u8,
}

impl Pulse {
    pub(super) fn new(pid_file: &Path) -> Self {
        let files = [pid_file.with_file_name("vrrp.pid"), pid_file.to_owned()];
        Self { files, switches: None, unchanged: 0 }
    }

    /// Looks at the process, and returns true if it has not run during the last looks.
    pub(super) fn is_frozen(&mut self) -> bool {
        let switches = keepalived(&self.files[0]).map(|(_, status)| {
            status.lines().filter(|line| line.contains("ctxt_switches")).collect::<String>()
        });
        let is_unchanged = switches.is_some() && switches == self.switches;
        self.unchanged = if is_unchanged { self.unchanged.saturating_add(1) } else { 0 };
        self.switches = switches;
        LOOKS <= self.unchanged
    }

    /// Kills keepalived. Its unit then removes the address, and starts it again.
    pub(super) fn kill(&mut self) {
        self.unchanged = 0;
        for (process, _) in self.files.iter().filter_map(|file| keepalived(file)) {
            // The process may have exited.
            let _ = kill_process(process, Signal::KILL);
        }
    }
}

/// Returns the process in a PID file and its status, unless another program has its number by now.
fn keepalived(pid_file: &Path) -> Option<(Pid, String)> {
    let number = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let status = fs::read_to_string(format!("/proc/{number}/status")).ok()?;
    status.starts_with("Name:\tkeepalived\n").then_some((Pid::from_raw(number)?, status))
}
