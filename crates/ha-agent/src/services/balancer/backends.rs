//! The loop that checks the backends of a load balancer, and applies the results to the proxy.
//!
//! With HAProxy, the loop watches the configuration file, whose backends change without a reload. With Nginx it reads the file once: the
//! provider restarts the monitor, which then passes the new configuration to Nginx.
#![expect(clippy::disallowed_methods, reason = "checks the backends by the clock")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use formats::balancer::{Checks, haproxy_backends};
use tokio::time::{Instant, sleep};

use super::cut_schedule::CutSchedule;
use super::haproxy::{self, Findings};
use super::nginx::Nginx;
use super::proxy_connections;
use super::service::{TICK, wait_for_change};
use super::shared::Shared;
use crate::host::log::log;
use crate::options::Balancer;
use crate::services::daemon::{Logged, log_once};
use crate::services::monitor::{Checker, Event, Monitor};
use crate::services::proxy::Routing;

/// The time between two updates of the proxy on a passive standby.
const PASSIVE_UPDATE_INTERVAL: Duration = Duration::from_secs(2);

/// The length of a standby's cycle, in check intervals.
const CYCLE_INTERVALS: u128 = 60;

/// The number of check intervals at the start of each cycle in which a standby is active, even if the holder reports no problem. Only
/// HAProxy's own checks show that the standby's HAProxy reaches the backends.
const ACTIVE_INTERVALS: u128 = 4;

/// Checks the backends in `config`, which is the content of the proxy's configuration file. Never returns.
pub(super) async fn run(args: &Balancer, mut config: String, shared: &Shared) {
    if args.config.ends_with("nginx.conf")
        && let Some(checks) = Checks::of(&config)
    {
        let backends = formats::nginx::backends(&config);
        let nginx = Nginx::new(config, checks.clone(), args.run.clone());
        return Backends::new(checks, &backends, Some(nginx)).run(&args.run, shared).await;
    }
    loop {
        let work = async {
            // Somebody may have replaced the file.
            let Some(checks) = Checks::of(&config) else { return std::future::pending().await };
            Backends::new(checks, &haproxy_backends(&config), None).run(&args.run, shared).await;
        };
        config = tokio::select! {
            () = work => return,
            text = wait_for_change(&args.config, &config) => text,
        };
    }
}

/// The backends of one version of the proxy's configuration.
struct Backends {
    checks: Checks,
    monitor: Monitor,
    routing: Routing,
    /// `None` if the proxy is HAProxy.
    nginx: Option<Nginx>,
    cuts: CutSchedule,
    started: Instant,
    /// True while this node is a passive standby; see [`Shared::passive_until`].
    is_passive: bool,
    /// The failures to close connections.
    logged: Logged,
}

impl Backends {
    fn new(checks: Checks, addresses: &BTreeSet<SocketAddr>, nginx: Option<Nginx>) -> Self {
        let addresses: Vec<_> = addresses.iter().copied().collect();
        let mut monitor = Monitor::new(Checker::new(checks.clone()));
        monitor.set_backends(&addresses);
        let mut routing = Routing::default();
        routing.set_backends(&addresses);
        Self {
            cuts: CutSchedule::new(Duration::from_millis(checks.connect)),
            checks,
            monitor,
            routing,
            nginx,
            started: Instant::now(),
            is_passive: false,
            logged: Logged::default(),
        }
    }

    async fn run(mut self, run_dir: &Path, shared: &Shared) {
        let mut last_update = Instant::now();
        loop {
            let was_passive = self.is_passive;
            let events = self.next_events(shared).await;
            let to_cut = self.record_events(events, shared);
            self.share_results(shared);

            let interval = if self.is_passive { PASSIVE_UPDATE_INTERVAL } else { TICK };
            let is_due = last_update.elapsed() >= interval || self.is_passive != was_passive;
            // A new backend gets no clients before its host was asked whether it reaches Services.
            let were_all_asked = self.monitor.asked().len() == self.monitor.addresses().count();
            let is_regular_update = is_due && were_all_asked;
            if is_regular_update || !to_cut.is_empty() {
                self.update_proxy(run_dir, to_cut, shared).await;
                last_update = Instant::now();
            }
        }
    }

    /// Waits for check results. A passive standby waits only for as long as it may stay passive.
    async fn next_events(&mut self, shared: &Shared) -> Vec<(SocketAddr, Event)> {
        if !self.is_passive {
            return self.monitor.events().await;
        }
        match shared.passive_until() {
            Some(end) => self.monitor.events_until(end).await,
            None => Vec::new(),
        }
    }

    /// Records check results, and returns the backends whose connections are to be cut now.
    fn record_events(
        &mut self,
        events: Vec<(SocketAddr, Event)>,
        shared: &Shared,
    ) -> BTreeSet<SocketAddr> {
        let now = Instant::now();
        for (backend, event) in &events {
            let has_passed = match event {
                Event::Passed { .. } => true,
                Event::Failed(_) => false,
                Event::Late | Event::Services(_) => continue,
            };
            if has_passed {
                shared.passed_checks.set(shared.passed_checks.get() + 1);
                self.cuts.cancel(*backend);
            }
            if let Some(nginx) = &mut self.nginx {
                nginx.health.record_check(*backend, has_passed, now);
            }
        }
        let fallen_behind = self.monitor.record_events(events, &mut self.routing);
        shared.are_backends_stable.set(self.monitor.are_all_stable());
        self.adjust_check_intervals(shared);

        let mut to_cut = BTreeSet::new();
        for (backend, passing) in fallen_behind {
            if !self.cuts.may_cut(backend, now) {
                continue;
            }
            if !self.cuts.is_cut(backend) {
                log(&format!(
                    "closing the connections to {backend}: it does not pass its checks, but {passing} does"
                ));
            }
            self.cuts.record_cut(backend, now);
            if let Some(nginx) = &mut self.nginx {
                nginx.health.record_cut(backend, passing, now);
            }
            to_cut.insert(backend);
        }
        to_cut
    }

    /// Decides whether this node is passive, and sets the intervals of the monitor's checks.
    fn adjust_check_intervals(&mut self, shared: &Shared) {
        let interval = u128::from(self.checks.interval.max(1));
        let elapsed_intervals = self.started.elapsed().as_millis() / interval;
        let is_start_of_cycle = elapsed_intervals % CYCLE_INTERVALS < ACTIVE_INTERVALS;
        self.is_passive = shared.passive_until().is_some() && !is_start_of_cycle;
        if shared.should_replace_holder() {
            // The holder yields once this node has passed a number of checks, so faster checks move the virtual IP sooner.
            self.monitor.use_fast_interval();
        } else {
            let are_backends_used = !self.is_passive;
            self.monitor.adjust_intervals(|_| are_backends_used);
        }
    }

    fn share_results(&self, shared: &Shared) {
        let mut report = shared.report.borrow_mut();
        report.checks = Some(self.checks.clone());
        report.results = self.monitor.results();
        let reaches_backend = self.monitor.addresses().any(|it| self.monitor.is_serving(it));
        shared.monitor_reaches_backend.set(reaches_backend);
    }

    fn findings(&mut self, to_cut: BTreeSet<SocketAddr>) -> Findings {
        let mut findings = Findings {
            to_cut,
            to_shut_down: self.cuts.take_due_shutdowns(Instant::now()),
            withheld: self.monitor.withheld(),
            is_passive: self.is_passive,
            ..Findings::default()
        };
        for backend in self.monitor.addresses() {
            if self.cuts.is_cut(backend) {
                continue;
            }
            if self.monitor.is_serving(backend) && self.is_distant(backend) {
                findings.distant.insert(backend);
            }
            if self.monitor.is_answering(backend) {
                findings.answering.insert(backend);
            }
        }
        findings
    }

    fn is_distant(&self, backend: SocketAddr) -> bool {
        let Some(quickest_check) = self.monitor.quickest(backend) else { return false };
        haproxy::is_distant(&self.checks, quickest_check)
    }

    /// Tells the proxy which backends to use, and then cuts the backends in `to_cut`.
    async fn update_proxy(
        &mut self,
        run_dir: &Path,
        to_cut: BTreeSet<SocketAddr>,
        shared: &Shared,
    ) {
        let findings = self.findings(to_cut);
        if let Some(nginx) = &mut self.nginx {
            let is_reloading = nginx.update(&findings.withheld);
            if is_reloading && !findings.to_cut.is_empty() {
                // The old worker accepts clients for a moment after a reload.
                sleep(TICK).await;
            }
        } else {
            // HAProxy does not answer while it is stopped.
            let has_backend = haproxy::update(run_dir, &findings).await.unwrap_or(false);
            shared.haproxy_reaches_backend.set(has_backend);
        }
        // Closing the sockets also works for Nginx, and for HAProxy's processes from before a reload, which take no commands.
        for backend in &findings.to_cut {
            let error = proxy_connections::close(&run_dir.join("pid"), *backend).err();
            let failure = error.map(|error| format!("cannot close the proxy's sockets: {error}"));
            log_once(&mut self.logged, failure);
        }
        self.report_excluded_backends(findings.withheld, shared);
    }

    /// Reports the backends that pass their checks but get no new clients, and logs those for which that is new.
    fn report_excluded_backends(&self, withheld: BTreeSet<SocketAddr>, shared: &Shared) {
        let mut report = shared.report.borrow_mut();
        for backend in withheld.difference(&report.withheld) {
            log(&format!("{backend} gets no new clients: its host does not reach Services"));
        }
        report.asked = self.monitor.asked();
        report.withheld = withheld;
        let Some(nginx) = &self.nginx else { return };
        for backend in nginx.reserve.difference(&report.reserve) {
            log(&format!("{backend} has recovered, but stays in reserve: Nginx has many workers"));
        }
        report.reserve.clone_from(&nginx.reserve);
    }
}
