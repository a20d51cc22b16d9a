//! The service that checks the backends of Nginx, and rewrites and reloads the Nginx configuration when a backend fails or recovers.
//!
//! The service reads the source configuration once. To change it, the provider restarts the service, which then passes the new
//! configuration to Nginx.
#![expect(clippy::disallowed_methods, reason = "checks by the clock, and writes the file of Nginx")]

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use formats::nginx::{Checks, backends, mark, marked};
use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::check::Checker;
use super::health::Health;
use super::running;
use crate::daemon::{self, log};
use crate::options::Nginx;

/// The state of the health check service.
struct Watch {
    /// The source configuration, with all backends enabled.
    source: String,
    /// The runtime directory of Nginx.
    run: PathBuf,
    health: Health,
    /// True if Nginx has been told to reload since its configuration was last written.
    is_reported: bool,
}

/// Runs the service until the process is terminated.
pub(crate) fn watch(args: &Nginx) -> io::Result<()> {
    let source = fs::read_to_string(&args.config)?;
    let checks = Checks::of(&source)
        .ok_or_else(|| io::Error::other("the configuration has no health checks"))?;
    let checker = Checker::new(&checks)?;
    let mut watch = Watch::new(source, checks, args.run.clone());
    watch.apply();
    daemon::run(watch.live(&checker))
}

impl Watch {
    /// Creates the state. Backends that the running configuration marks as failing stay down until they pass their checks.
    fn new(source: String, checks: Checks, run: PathBuf) -> Self {
        let before = fs::read_to_string(running(&run)).unwrap_or_default();
        let health = Health::new(checks, backends(&source), &marked(&before), Instant::now());
        Self { source, run, health, is_reported: false }
    }

    async fn live(&mut self, checker: &Checker) {
        let mut checks = JoinSet::new();
        let check = |at: SocketAddr, pause: Duration| {
            let checker = checker.clone();
            async move {
                sleep(pause).await;
                (at, checker.check(at).await)
            }
        };
        for at in backends(&self.source) {
            checks.spawn(check(at, Duration::ZERO));
        }
        while let Some(done) = checks.join_next().await {
            let Ok((at, found)) = done else { continue };
            let (changes, pause) = self.health.note(at, found.is_ok(), Instant::now());
            if changes {
                match found {
                    Ok(()) => log(&format!("{at} is healthy")),
                    Err(error) => log(&format!("{at} is unhealthy: {error}")),
                }
            }
            self.apply();
            checks.spawn(check(at, pause));
        }
    }

    /// Updates the running configuration and reloads Nginx if necessary. Reads the file on every call, because Nginx may have restarted
    /// with all backends enabled.
    fn apply(&mut self) {
        let path = running(&self.run);
        // The file does not exist while Nginx is not running.
        let Ok(found) = fs::read_to_string(&path) else { return };
        let wanted = mark(&self.source, &self.health.failing(), &self.health.out());
        if found != wanted {
            let new = path.with_extension("new");
            if let Err(error) = fs::write(&new, &wanted).and_then(|()| fs::rename(&new, &path)) {
                log(&format!("cannot write {}: {error}", path.display()));
                return;
            }
            self.is_reported = false;
        }
        self.is_reported = self.is_reported || self.report().is_some();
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
    use std::collections::BTreeSet;

    use formats::nginx::server;

    use super::*;

    #[test]
    fn marks_backends_again_after_restart() {
        let directory = tempfile::tempdir().unwrap();
        let (run, now) = (directory.path().to_owned(), Instant::now());
        let [a, b] = [1, 2].map(|it| SocketAddr::from(([10, 0, 0, it], 6443)));
        let source = format!("{}\n{}\n", server(a), server(b));
        let (interval, fast_interval, timeout, fall, rise) = (1, 1, 1, 1, 1);
        let checks = Checks { page: None, interval, fast_interval, timeout, fall, rise };
        let mut watch = Watch::new(source.clone(), checks.clone(), run.clone());
        watch.health.note(a, false, now);
        watch.apply();
        assert!(!running(&run).exists(), "Nginx does not run");
        // Simulate the start of Nginx.
        fs::write(running(&run), &source).unwrap();
        watch.apply();
        let out = || marked(&fs::read_to_string(running(&run)).unwrap());
        assert_eq!(out(), BTreeSet::from([a]));
        // The marks also survive a restart of the service with a new configuration.
        let mut next = Watch::new(format!("# new\n{source}"), checks, run.clone());
        next.apply();
        assert_eq!(out(), BTreeSet::from([a]));
        assert!(fs::read_to_string(running(&run)).unwrap().starts_with("# new\n"));
        assert!(!next.is_reported, "no process has this file");
    }
}
