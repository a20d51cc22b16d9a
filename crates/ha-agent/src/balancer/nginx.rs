//! The monitor's control of Nginx: it marks backends as down in the configuration that Nginx reads, and reloads Nginx.
#![expect(clippy::disallowed_methods, reason = "writes the file of Nginx, and reads the clock")]

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use formats::balancer::Checks;
use formats::nginx::{backends, mark, marked};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use super::health::Health;
use crate::daemon::{log, write};

/// The Nginx of this node.
pub(super) struct Nginx {
    /// The source configuration, with all backends enabled.
    source: String,
    /// The runtime directory of Nginx.
    run: PathBuf,
    pub(super) health: Health,
    /// True if Nginx has been told to reload since its configuration was last written.
    is_reported: bool,
}

/// Returns the path of the configuration copy that Nginx reads.
pub(super) fn running(run: &Path) -> PathBuf {
    run.join("nginx.conf")
}

impl Nginx {
    /// Creates the state. Backends that the running configuration marks as failing stay down until they pass their checks.
    pub(super) fn new(source: String, checks: Checks, run: PathBuf) -> Self {
        let before = fs::read_to_string(running(&run)).unwrap_or_default();
        let health = Health::new(checks, backends(&source), &marked(&before), Instant::now());
        Self { source, run, health, is_reported: false }
    }

    /// Updates the running configuration, and returns true if Nginx has to reload it. Reads the file on every call, because Nginx may have
    /// restarted with all backends enabled.
    pub(super) fn steer(&mut self, withheld: &BTreeSet<SocketAddr>) -> bool {
        let path = running(&self.run);
        // The file does not exist while Nginx is not running.
        let Ok(found) = fs::read_to_string(&path) else { return false };
        let mut out = self.health.out();
        if backends(&self.source).iter().any(|it| !out.contains(it) && !withheld.contains(it)) {
            out.extend(withheld);
        }
        let wanted = mark(&self.source, &self.health.failing(), &out);
        if found != wanted {
            if let Err(error) = write(&path, wanted.as_bytes()) {
                log(&format!("cannot write {}: {error}", path.display()));
                return false;
            }
            self.is_reported = false;
        }
        self.is_reported = self.is_reported || self.report().is_some();
        found != wanted
    }

    /// Sends SIGHUP to Nginx so that it reloads. Returns `None` if Nginx is not running yet.
    fn report(&self) -> Option<()> {
        let number = fs::read_to_string(self.run.join("pid")).ok()?;
        let process = Pid::from_raw(number.trim().parse().ok()?)?;
        // The PID may have been reused by another process.
        let line = fs::read(format!("/proc/{}/cmdline", process.as_raw_nonzero())).ok()?;
        let config = running(&self.run).display().to_string();
        let is_nginx = line.windows(config.len()).any(|it| it == config.as_bytes());
        if is_nginx { kill_process(process, Signal::HUP).ok() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use formats::nginx::server;

    use super::*;

    #[test]
    fn marks_backends_again_after_restart() {
        let directory = tempfile::tempdir().unwrap();
        let (run, now) = (directory.path().to_owned(), Instant::now());
        let [a, b] = [1, 2].map(|it| SocketAddr::from(([10, 0, 0, it], 6443)));
        let source = format!("{}\n{}\n", server(a), server(b));
        let checks = Checks::of_api_servers(String::new());
        let mut nginx = Nginx::new(source.clone(), checks.clone(), run.clone());
        nginx.health.leave_behind(a, b, now);
        nginx.steer(&[].into());
        assert!(!running(&run).exists(), "Nginx does not run");
        // Simulate the start of Nginx.
        fs::write(running(&run), &source).unwrap();
        // The last backend that is up is never withheld.
        nginx.steer(&[b].into());
        let out = || marked(&fs::read_to_string(running(&run)).unwrap());
        assert_eq!(out(), [a].into());
        // The marks also survive a restart of the service with a new configuration.
        let mut next = Nginx::new(format!("# new\n{source}"), checks, run.clone());
        next.steer(&[].into());
        assert_eq!(out(), [a].into());
        assert!(fs::read_to_string(running(&run)).unwrap().starts_with("# new\n"));
        assert!(!next.is_reported, "no process has this file");
    }
}
