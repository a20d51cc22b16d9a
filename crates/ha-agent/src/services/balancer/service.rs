//! The monitor of a load balancer: it checks the backends, and moves the proxy's clients away from one that others leave behind.
//!
//! With HAProxy, the monitor follows the configuration file, whose backends change without a reload. With Nginx it reads the file once: the
//! provider restarts the monitor, which then passes the new configuration to Nginx.
#![expect(clippy::disallowed_methods, reason = "reads the proxy's files, and the clock")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use formats::balancer::{Capacity, Checks, Load, REPORT, Report, haproxy_backends};
use formats::service::AgentService;
use tokio::time::{Instant, sleep};

use super::cuts::Cuts;
use super::haproxy::{self, Findings};
use super::nginx::Nginx;
use super::{failover, sockets};
use crate::host::log::log;
use crate::options::Balancer;
use crate::services::daemon::{self, Logged, in_background, log_once, read_json, write};
use crate::services::monitor::{Checker, Event, Monitor};
use crate::services::proxy::Routing;

/// The pause between two reads of a file, and between two corrections of the proxy.
pub(super) const TICK: Duration = Duration::from_millis(200);

/// The time after which a report that the node yields no longer counts. A monitor that hangs must not keep the virtual IP away.
const REPORT_LIFETIME: Duration = Duration::from_secs(2);

/// The pause between two counts of the clients.
const COUNT_PAUSE: Duration = Duration::from_secs(2);

/// The pause between two corrections of the proxy while this node relies on the checks of the holder of the virtual IP.
const RESTING_TICK: Duration = Duration::from_secs(2);

/// A standby resumes its checks for the first `AWAKE` of every `CYCLE` check intervals, even if the holder reports no problem. Only
/// HAProxy's own checks show that the standby's HAProxy reaches the backends.
const CYCLE: u128 = 60;
const AWAKE: u128 = 4;

/// The state that the checks share with the failover.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The number of checks that any backend has passed.
    pub(super) passes: Cell<u64>,
    /// True if a backend answers the monitor.
    pub(super) reaches_backend: Cell<bool>,
    /// True if a backend answers the checks of HAProxy.
    pub(super) proxy_reaches_backend: Cell<bool>,
    /// True if all backends have passed the monitor's checks on time for a while.
    pub(super) is_calm: Cell<bool>,
    /// The last answer of another node that holds the virtual IP.
    pub(super) holder: Cell<Option<HolderState>>,
    pub(super) report: RefCell<Report>,
}

/// The state of the holder of the virtual IP, as a standby knows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct HolderState {
    pub(super) can_serve: bool,
    pub(super) is_calm: bool,
    /// The time at which the holder's next answer is overdue.
    pub(super) valid_until: Instant,
}

impl Shared {
    fn current_holder(&self) -> Option<HolderState> {
        self.holder.get().filter(|it| Instant::now() < it.valid_until)
    }

    /// Returns the time until which this node may rely on the checks of the holder, if that is in the future.
    pub(super) fn rest_until(&self) -> Option<Instant> {
        let is_spare = self.is_calm.get() && self.report.borrow().clients == 0;
        let holder = self.current_holder().filter(|it| is_spare && it.can_serve && it.is_calm);
        holder.map(|it| it.valid_until)
    }

    /// Returns true if this node reaches a backend, and the holder does not. The holder yields after a number of this node's checks.
    fn outdoes_holder(&self) -> bool {
        self.reaches_backend.get() && self.current_holder().is_some_and(|it| !it.can_serve)
    }
}

/// Runs the monitor until the process is terminated.
pub(crate) fn monitor(args: &Balancer) -> io::Result<()> {
    let (config, shared) = (fs::read_to_string(&args.config)?, Shared::default());
    let work = async {
        tokio::join!(
            follow(args, config, &shared),
            failover::run(args, &shared),
            count_clients(&args.config, &shared),
            publish(&args.run, &shared)
        );
    };
    // HAProxy must work alone afterwards. It does not answer if it is stopped, or if the proxy is Nginx.
    let end = async { drop(haproxy::steer(&args.run, &Findings::default()).await) };
    daemon::run_with_end(&AgentService::MONITOR, work, end)
}

/// Reports the number of clients, and whether the proxy is nearly full.
async fn count_clients(config: &Path, shared: &Shared) {
    loop {
        let config = config.to_owned();
        let load = in_background(move || {
            let Some(capacity) = Capacity::of(&fs::read_to_string(config)?) else {
                return Ok(None);
            };
            let counts = capacity.fronts.iter().map(|it| Ok(sockets::accepted_at(*it)?.len()));
            Ok(Some(Load { clients: counts.sum::<io::Result<_>>()?, limit: capacity.limit }))
        });
        let load = load.await.ok().flatten();
        shared.report.borrow_mut().clients = load.map_or(0, |it| it.clients);
        shared.report.borrow_mut().nearly_full = load.filter(Load::is_high);
        sleep(COUNT_PAUSE).await;
    }
}

/// Returns true if the monitor in this runtime directory asks keepalived to leave the virtual IP to another node.
pub(crate) fn yields(run: &Path) -> bool {
    let path = run.join(REPORT);
    let written = fs::metadata(&path).and_then(|it| it.modified());
    let is_fresh = written.is_ok_and(|it| {
        SystemTime::now().duration_since(it).unwrap_or_else(|it| it.duration()) < REPORT_LIFETIME
    });
    is_fresh && read_json::<Report>(&path).is_ok_and(|it| it.yields)
}

/// Keeps the report in the runtime directory, which each start of the proxy empties.
async fn publish(run: &Path, shared: &Shared) {
    let path = run.join(REPORT);
    loop {
        let report = shared.report.borrow().clone();
        if report.yields || !read_json::<Report>(&path).is_ok_and(|it| it == report) {
            // The directory does not exist while the proxy is stopped.
            let _ = write(&path, &serde_json::to_vec(&report).unwrap_or_default());
        }
        sleep(TICK).await;
    }
}

/// Returns the content of a file once it differs from `known`.
pub(super) async fn changed(path: &Path, known: &str) -> String {
    loop {
        sleep(TICK).await;
        let path = path.to_owned();
        match in_background(move || fs::read_to_string(path)).await {
            Ok(text) if text != known => return text,
            Err(error) if error.kind() == io::ErrorKind::NotFound && !known.is_empty() => {
                return String::new();
            }
            _ => {}
        }
    }
}

async fn follow(args: &Balancer, mut config: String, shared: &Shared) {
    if args.config.ends_with("nginx.conf")
        && let Some(checks) = Checks::of(&config)
    {
        let backends = formats::nginx::backends(&config);
        let nginx = Nginx::new(config, checks.clone(), args.run.clone());
        return Steering::new(checks, &backends, Some(nginx)).run(&args.run, shared).await;
    }
    loop {
        let steer = async {
            // A rollback may bring back a file from before the monitor.
            let Some(checks) = Checks::of(&config) else { return std::future::pending().await };
            Steering::new(checks, &haproxy_backends(&config), None).run(&args.run, shared).await;
        };
        config = tokio::select! {
            () = steer => return,
            text = changed(&args.config, &config) => text,
        };
    }
}

/// The checks of one configuration, and their effect on the proxy.
struct Steering {
    checks: Checks,
    monitor: Monitor,
    routing: Routing,
    /// `None` if the proxy is HAProxy.
    nginx: Option<Nginx>,
    cuts: Cuts,
    began: Instant,
    /// True while the node relies on the checks of the holder of the virtual IP.
    is_resting: bool,
    /// The failures to close connections.
    logged: Logged,
}

impl Steering {
    fn new(checks: Checks, backends: &BTreeSet<SocketAddr>, nginx: Option<Nginx>) -> Self {
        let (mut monitor, mut routing) =
            (Monitor::new(Checker::new(checks.clone())), Routing::default());
        let backends: Vec<_> = backends.iter().copied().collect();
        monitor.set(&backends);
        routing.set(&backends);
        let (cuts, began) = (Cuts::new(Duration::from_millis(checks.connect)), Instant::now());
        Self {
            checks,
            monitor,
            routing,
            nginx,
            cuts,
            began,
            is_resting: false,
            logged: Logged::default(),
        }
    }

    async fn run(mut self, run: &Path, shared: &Shared) {
        let mut steered = Instant::now();
        loop {
            let was_resting = self.is_resting;
            let cut = self.check(shared).await;
            shared.report.borrow_mut().checks = Some(self.checks.clone());
            shared.report.borrow_mut().results = self.monitor.results();
            shared
                .reaches_backend
                .set(self.monitor.addresses().any(|it| self.monitor.is_serving(it)));
            // A new backend gets no clients before its host was asked for Services.
            let has_answers = self.monitor.asked().len() == self.monitor.addresses().count();
            let pause = if self.is_resting { RESTING_TICK } else { TICK };
            let is_due = pause <= steered.elapsed() || self.is_resting != was_resting;
            if !cut.is_empty() || has_answers && is_due {
                self.steer(run, cut, shared).await;
                steered = Instant::now();
            }
        }
    }

    /// Records the next results, and returns the backends whose connections are to be cut now.
    async fn check(&mut self, shared: &Shared) -> BTreeSet<SocketAddr> {
        let events = match shared.rest_until().filter(|_| self.is_resting) {
            Some(end) => self.monitor.events_until(end).await,
            None if self.is_resting => Vec::new(),
            None => self.monitor.events().await,
        };
        let now = Instant::now();
        for (at, event) in
            events.iter().filter(|it| matches!(it.1, Event::Passed { .. } | Event::Failed(_)))
        {
            let has_passed = matches!(event, Event::Passed { .. });
            if has_passed {
                shared.passes.set(shared.passes.get() + 1);
                self.cuts.forget(*at);
            }
            self.nginx.iter_mut().for_each(|it| it.health.note(*at, has_passed, now));
        }
        let mut due = self.monitor.judge(events, &mut self.routing);
        shared.is_calm.set(self.monitor.is_calm());
        let intervals = self.began.elapsed().as_millis() / u128::from(self.checks.interval.max(1));
        self.is_resting = shared.rest_until().is_some() && AWAKE <= intervals % CYCLE;
        if shared.outdoes_holder() {
            self.monitor.hurry();
        } else {
            self.monitor.pace(|_| !self.is_resting);
        }
        due.retain(|at, _| self.cuts.allows(*at, now));
        for (at, better) in &due {
            if !self.cuts.contains(*at) {
                log(&format!(
                    "closing the connections to {at}: it does not pass its checks, but {better} does"
                ));
            }
            self.cuts.record(*at, now);
            self.nginx.iter_mut().for_each(|it| it.health.leave_behind(*at, *better, now));
        }
        due.into_keys().collect()
    }

    async fn steer(&mut self, run: &Path, cut: BTreeSet<SocketAddr>, shared: &Shared) {
        let abandoned = self.cuts.take_abandoned(Instant::now());
        let monitor = &self.monitor;
        let is_distant = |at: &SocketAddr| {
            monitor.is_serving(*at)
                && !self.cuts.contains(*at)
                && monitor.quickest(*at).is_some_and(|it| haproxy::is_distant(&self.checks, it))
        };
        let is_answering = |at: &SocketAddr| monitor.is_answering(*at) && !self.cuts.contains(*at);
        let findings = Findings {
            cut,
            abandoned,
            withheld: monitor.withheld(),
            distant: monitor.addresses().filter(is_distant).collect(),
            answering: monitor.addresses().filter(is_answering).collect(),
            is_resting: self.is_resting,
        };
        match &mut self.nginx {
            // The old worker accepts clients for a moment after a reload.
            Some(nginx) => {
                if nginx.steer(&findings.withheld) && !findings.cut.is_empty() {
                    sleep(TICK).await;
                }
            }
            // HAProxy does not answer while it is stopped.
            None => shared
                .proxy_reaches_backend
                .set(haproxy::steer(run, &findings).await.unwrap_or(false)),
        }
        // This also reaches Nginx, and HAProxy's processes from before a reload, which take no commands.
        for at in &findings.cut {
            let failure = sockets::close_those_of_proxy(&run.join("pid"), *at).err();
            log_once(
                &mut self.logged,
                failure.map(|it| format!("cannot close the proxy's sockets: {it}")),
            );
        }
        let mut report = shared.report.borrow_mut();
        for at in findings.withheld.difference(&report.withheld) {
            log(&format!("{at} gets no new clients: its host does not reach Services"));
        }
        report.asked = monitor.asked();
        report.withheld = findings.withheld;
        if let Some(nginx) = &self.nginx {
            for at in nginx.reserve.difference(&report.reserve) {
                log(&format!("{at} has recovered, but stays in reserve: Nginx has many workers"));
            }
            report.reserve.clone_from(&nginx.reserve);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_only_on_fresh_report() {
        let directory = tempfile::tempdir().unwrap();
        let (run, path) = (directory.path(), directory.path().join(REPORT));
        for (report, expected) in [("{", false), ("{}", false), (r#"{"yields":true}"#, true)] {
            fs::write(&path, report).unwrap();
            assert_eq!(yields(run), expected, "{report}");
        }
        let file = fs::File::open(&path).unwrap();
        for time in
            [SystemTime::now() - 2 * REPORT_LIFETIME, SystemTime::now() + 2 * REPORT_LIFETIME]
        {
            file.set_modified(time).unwrap();
            assert!(!yields(run));
        }
    }
}
