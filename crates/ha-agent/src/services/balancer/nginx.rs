//! The monitor's control of Nginx: it marks backends as down in the configuration that Nginx reads, and reloads Nginx.
//!
//! Each reload leaves a worker behind for as long as that worker has clients. So while Nginx has many workers, a backend that has just
//! recovered stays in reserve: it causes no reload until it has proved stable, or until no other backend is left.
#![expect(clippy::disallowed_methods, reason = "writes the file of Nginx, and reads the clock")]

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use formats::balancer::Checks;
use formats::nginx::{backends, mark, marked};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use super::nginx_health::Health;
use super::workers;
use crate::host::log::log;
use crate::services::daemon::write;

/// The number of workers from which recovered backends stay in reserve. A rolling restart of five API servers leaves up to eleven.
const MANY_WORKERS: usize = 12;

/// The Nginx of this node.
pub(super) struct Nginx {
    /// The source configuration, with all backends enabled.
    source: String,
    /// The runtime directory of Nginx.
    run_dir: PathBuf,
    pub(super) health: Health,
    /// The backends that pass their checks again, but that the running configuration still marks as down.
    pub(super) reserve: BTreeSet<SocketAddr>,
    /// True until Nginx has been told to reload the configuration that was last written.
    needs_reload: bool,
}

/// Returns the path of the configuration copy that Nginx reads.
pub(super) fn running_config(run_dir: &Path) -> PathBuf {
    run_dir.join("nginx.conf")
}

impl Nginx {
    /// Creates the state. Backends that the running configuration marks as failing stay down until they pass their checks.
    pub(super) fn new(source: String, checks: Checks, run_dir: PathBuf) -> Self {
        let before = fs::read_to_string(running_config(&run_dir)).unwrap_or_default();
        let health = Health::new(checks, backends(&source), &marked(&before), Instant::now());
        Self { source, run_dir, health, reserve: BTreeSet::new(), needs_reload: true }
    }

    /// Updates the running configuration, and returns true if Nginx has to reload it. Reads the file on every call, because Nginx may have
    /// restarted with all backends enabled.
    pub(super) fn update(&mut self, withheld: &BTreeSet<SocketAddr>) -> bool {
        let path = running_config(&self.run_dir);
        // The file does not exist while Nginx is not running.
        let Ok(current) = fs::read_to_string(&path) else { return false };
        let pid_file = self.run_dir.join("pid");
        let count_workers = || workers::list(&pid_file).map_or(0, |workers| workers.len());
        let wanted = self.render(&current, withheld, count_workers, Instant::now());
        let has_changed = current != wanted;
        if has_changed {
            if let Err(error) = write(&path, wanted.as_bytes()) {
                log(&format!("cannot write {}: {error}", path.display()));
                return false;
            }
            self.needs_reload = true;
        }
        if self.needs_reload && self.reload().is_some() {
            self.needs_reload = false;
        }
        has_changed
    }

    /// Chooses the reserve, and returns the configuration that Nginx should run instead of `current`.
    fn render(
        &mut self,
        current: &str,
        withheld: &BTreeSet<SocketAddr>,
        count_workers: impl FnOnce() -> usize,
        now: Instant,
    ) -> String {
        let mut excluded = self.health.excluded();
        if self.has_backend_besides(&excluded, withheld) {
            excluded.extend(withheld);
        }

        self.reserve = marked(current);
        self.reserve.retain(|backend| self.health.has_just_recovered(*backend, now));
        if !self.reserve.is_empty() {
            let is_reserve_needed = !self.has_backend_besides(&excluded, &self.reserve);
            if is_reserve_needed || count_workers() < MANY_WORKERS {
                self.reserve.clear();
            }
        }

        let mut down = self.health.down();
        down.extend(&self.reserve);
        excluded.extend(&self.reserve);
        mark(&self.source, &down, &excluded)
    }

    /// Returns true if a backend is in neither of the two sets.
    fn has_backend_besides(
        &self,
        first: &BTreeSet<SocketAddr>,
        second: &BTreeSet<SocketAddr>,
    ) -> bool {
        backends(&self.source).iter().any(|it| !first.contains(it) && !second.contains(it))
    }

    /// Sends SIGHUP to Nginx so that it reloads. Returns `None` if Nginx is not running yet.
    fn reload(&self) -> Option<()> {
        let pid = fs::read_to_string(self.run_dir.join("pid")).ok()?;
        let process = Pid::from_raw(pid.trim().parse().ok()?)?;
        // The PID may have been reused by another process.
        let command_line = fs::read(format!("/proc/{}/cmdline", process.as_raw_nonzero())).ok()?;
        let config = running_config(&self.run_dir).display().to_string();
        let is_nginx = command_line.windows(config.len()).any(|it| it == config.as_bytes());
        if !is_nginx {
            return None;
        }
        kill_process(process, Signal::HUP).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use formats::nginx::server;

    use super::*;

    fn address(number: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, number], 6443))
    }

    /// An Nginx with two backends, whose old workers never exit.
    struct Simulation {
        nginx: Nginx,
        config: String,
        workers: usize,
        now: Instant,
    }

    impl Simulation {
        fn with_workers(workers: usize) -> Self {
            let config = format!("{}\n{}\n", server(address(1)), server(address(2)));
            let checks = Checks::of_api_servers(String::new());
            let nginx = Nginx::new(config.clone(), checks, "/nonexistent".into());
            Self { nginx, config, workers, now: Instant::now() }
        }

        /// Checks the backends once a second, and returns those that get no clients afterwards.
        fn run(&mut self, seconds: u32, passing: &[u8]) -> BTreeSet<SocketAddr> {
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                for number in [1, 2] {
                    self.nginx.health.record_check(
                        address(number),
                        passing.contains(&number),
                        self.now,
                    );
                }
                let next = self.nginx.render(&self.config, &[].into(), || self.workers, self.now);
                self.workers += usize::from(next != self.config);
                self.config = next;
            }
            marked(&self.config)
        }
    }

    #[test]
    fn limits_workers_during_hour_of_flapping() {
        for (seconds, limit) in [(5, 12), (60, 12), (290, 12), (310, 24), (700, 12)] {
            let mut simulation = Simulation::with_workers(1);
            for _ in 0..3600 / (seconds + 5) {
                assert_eq!(simulation.run(5, &[2]), [address(1)].into());
                simulation.run(seconds, &[1, 2]);
            }
            assert!(simulation.workers <= limit, "{} after {seconds} s each", simulation.workers);
        }
    }

    #[test]
    fn keeps_backend_in_reserve_only_while_that_helps() {
        let in_reserve = || {
            let mut simulation = Simulation::with_workers(MANY_WORKERS);
            simulation.run(5, &[2]);
            assert_eq!(simulation.run(5, &[1, 2]), [address(1)].into());
            assert_eq!(simulation.nginx.reserve, [address(1)].into());
            simulation
        };
        assert_eq!(in_reserve().run(5, &[1]), [address(2)].into(), "the other backend fails");
        assert_eq!(in_reserve().run(300, &[1, 2]), [].into(), "the backend is stable");
        assert_eq!(Simulation { workers: 2, ..in_reserve() }.run(1, &[1, 2]), [].into());
        let mut relapse = in_reserve();
        relapse.run(5, &[2]);
        assert_eq!(relapse.nginx.reserve, [].into());
    }

    #[test]
    fn marks_backends_again_after_restart() {
        let directory = tempfile::tempdir().unwrap();
        let (run, now) = (directory.path().to_owned(), Instant::now());
        let [a, b] = [1, 2].map(|it| SocketAddr::from(([10, 0, 0, it], 6443)));
        let source = format!("{}\n{}\n", server(a), server(b));
        let checks = Checks::of_api_servers(String::new());
        let mut nginx = Nginx::new(source.clone(), checks.clone(), run.clone());
        nginx.health.record_cut(a, b, now);
        nginx.update(&[].into());
        assert!(!running_config(&run).exists(), "Nginx does not run");
        // Simulate the start of Nginx.
        fs::write(running_config(&run), &source).unwrap();
        // The last backend that is up is never withheld.
        nginx.update(&[b].into());
        let out = || marked(&fs::read_to_string(running_config(&run)).unwrap());
        assert_eq!(out(), [a].into());
        // The marks also survive a restart of the service with a new configuration.
        let mut next = Nginx::new(format!("# new\n{source}"), checks, run.clone());
        next.update(&[].into());
        assert_eq!(out(), [a].into());
        assert!(fs::read_to_string(running_config(&run)).unwrap().starts_with("# new\n"));
        assert!(next.needs_reload, "no process has this file");
    }
}
