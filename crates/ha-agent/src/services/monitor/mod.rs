//! Health checks of API servers, for a load balancer and for the proxy of a node (ADR 0031).
//!
//! `check` asks a backend once, and `services` asks its host whether it reaches Services. `tasks` repeats both. [`Monitor`] gives the
//! results to a [`Routing`], which decides when a backend loses its clients.
#![expect(clippy::disallowed_methods, reason = "checks by the clock")]

mod check;
pub(crate) mod services;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use formats::balancer::CheckResult;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::check::Checker;
use self::check::{Answer, Failure};
use crate::host::log::log;
use crate::services::daemon::{Logged, log_once};
use crate::services::proxy::{Routing, UNUSED_CHECK_INTERVAL};

/// A backend that answers after this long was interrupted, perhaps together with the others.
const INTERRUPTION: Duration = Duration::from_secs(1);

/// The time for which the checks run at their fast interval after a backend has come into doubt.
const FAST_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// The number of checks in a row that a backend must have passed on time before it counts as stable.
const PASSES_TO_STABLE: u8 = 10;

/// The length of an outage of all backends at which a monitor that backs off reaches its longest pause.
const BACKOFF_TIME: Duration = Duration::from_secs(20);

/// The longest wait for an event.
const TICK: Duration = Duration::from_millis(250);

/// A result of the tasks that check one backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A check has passed in this time.
    Passed {
        took: Duration,
        is_new_connection: bool,
    },
    /// A check is still unanswered after its timeout.
    Late,
    Failed(Failure),
    /// The host's answer to the question whether it reaches Services. `None` if it gives none.
    Services(Option<bool>),
}

/// The checks of a set of backends.
#[derive(Debug)]
pub(crate) struct Monitor {
    checker: Checker,
    /// The pause to which the checks slow down while no backend passes. Zero, the default, keeps their pace; see [`Self::backing_off`].
    outage_pause: Duration,
    backends: BTreeMap<SocketAddr, Backend>,
    sender: tasks::Events,
    receiver: mpsc::UnboundedReceiver<(SocketAddr, Event)>,
}

#[derive(Debug, Default)]
struct Backend {
    /// The tasks that check the backend. Dropping them stops the checks.
    tasks: JoinSet<()>,
    pause: watch::Sender<Duration>,
    /// True if the last check that ended has passed.
    has_passed: bool,
    /// The number of checks in a row that the backend has passed on time.
    streak: u8,
    /// True if the last check that ended was late.
    was_late: bool,
    /// The time since which a check is late or has failed.
    in_doubt_since: Option<Instant>,
    /// The shortest time of a check on a new connection.
    quickest: Option<Duration>,
    is_asked: bool,
    reaches_services: Option<bool>,
    last_failure: Option<Failure>,
    logged: Logged,
}

impl Backend {
    fn set_pause(&self, pause: Duration) {
        self.pause.send_if_modified(|it| std::mem::replace(it, pause) != pause);
    }

    fn is_serving(&self) -> bool {
        self.has_passed && self.in_doubt_since.is_none_or(|it| it.elapsed() < INTERRUPTION)
    }
}

impl Monitor {
    pub(crate) fn new(checker: Checker) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { checker, outage_pause: Duration::ZERO, backends: BTreeMap::new(), sender, receiver }
    }

    /// Makes the checks ever rarer while no backend passes. The pause is random, so that many nodes do not check in step.
    pub(crate) fn backing_off(self) -> Self {
        let random = ring::rand::generate(&ring::rand::SystemRandom::new());
        let [jitter] = random.map_or([0], ring::rand::Random::expose);
        Self {
            outage_pause: UNUSED_CHECK_INTERVAL + Duration::from_millis(10) * jitter.into(),
            ..self
        }
    }

    /// Replaces the backends. Those that stay keep their history.
    pub(crate) fn set_backends(&mut self, addresses: &[SocketAddr]) {
        self.backends.retain(|it, _| addresses.contains(it));
        for at in addresses {
            self.backends.entry(*at).or_insert_with(|| {
                let mut it = Backend::default();
                it.pause.send_replace(Duration::from_millis(self.checker.checks.interval));
                it.tasks.spawn(tasks::check(
                    self.checker.clone(),
                    *at,
                    it.pause.subscribe(),
                    self.sender.clone(),
                ));
                it.tasks.spawn(tasks::ask_for_services(*at, self.sender.clone()));
                it
            });
        }
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.backends.keys().copied()
    }

    /// Sets the pause between the checks of each backend. `is_used` tells which backends may have clients.
    pub(crate) fn adjust_intervals(&self, is_used: impl Fn(SocketAddr) -> bool) {
        let used = self.backends.iter().filter(|it| is_used(*it.0));
        let doubt = used.filter_map(|it| it.1.in_doubt_since).max();
        let checks = &self.checker.checks;
        // `None` is the least value, so this is `None` while any backend passes.
        let outage = self.backends.values().map(|it| Some(it.in_doubt_since?.elapsed())).min();
        let share = outage.flatten().unwrap_or_default().div_duration_f32(BACKOFF_TIME).min(1.0);
        let least = self.outage_pause.mul_f32(share);
        for (at, backend) in &self.backends {
            let pause = match doubt {
                Some(since) if since.elapsed() < FAST_CHECK_PERIOD => {
                    Duration::from_millis(checks.fast_interval)
                }
                None if !is_used(*at) => {
                    UNUSED_CHECK_INTERVAL.max(Duration::from_millis(checks.interval))
                }
                _ => Duration::from_millis(checks.interval),
            };
            backend.set_pause(pause.max(least));
        }
    }

    /// Checks all backends at the fast interval, until the next call of [`Self::adjust_intervals`].
    pub(crate) fn use_fast_interval(&self) {
        let pause = Duration::from_millis(self.checker.checks.fast_interval);
        self.backends.values().for_each(|it| it.set_pause(pause));
    }

    /// Waits briefly for events, and returns all that have arrived.
    pub(crate) async fn events(&mut self) -> Vec<(SocketAddr, Event)> {
        self.events_until(Instant::now() + TICK).await
    }

    /// Like [`Self::events`], but waits until `end` at most.
    pub(crate) async fn events_until(&mut self, end: Instant) -> Vec<(SocketAddr, Event)> {
        let mut events = Vec::new();
        // Without events, the list stays empty.
        let _ = timeout_at(end, self.receiver.recv_many(&mut events, usize::MAX)).await;
        events
    }

    /// Records events. Returns the backends that should lose their clients, each with the passing backend that it has fallen behind.
    pub(crate) fn record_events(
        &mut self,
        events: Vec<(SocketAddr, Event)>,
        routing: &mut Routing,
    ) -> BTreeMap<SocketAddr, SocketAddr> {
        let mut passed = BTreeSet::new();
        for (at, event) in events {
            if matches!(event, Event::Passed { .. }) {
                passed.insert(at);
            }
            self.record(at, event, routing);
        }
        let due = |passing: SocketAddr| {
            routing.backends_to_cut(passing).into_iter().map(move |it| (it, passing))
        };
        passed.into_iter().flat_map(due).collect()
    }

    fn record(&mut self, at: SocketAddr, event: Event, routing: &mut Routing) {
        let others: Vec<_> = self
            .backends
            .iter()
            .filter(|it| *it.0 != at)
            .map(|(at, it)| (*at, it.in_doubt_since.is_some()))
            .collect();
        let Some(backend) = self.backends.get_mut(&at) else { return };
        backend.streak = match event {
            Event::Passed { .. } => backend.streak.saturating_add(1),
            Event::Late | Event::Failed(_) => 0,
            Event::Services(_) => backend.streak,
        };
        match event {
            Event::Passed { took, is_new_connection } => {
                let was_interrupted = !backend.has_passed || INTERRUPTION <= took;
                backend.was_late = Duration::from_millis(self.checker.checks.timeout) <= took;
                (backend.has_passed, backend.in_doubt_since) = (true, None);
                if is_new_connection {
                    backend.quickest = Some(backend.quickest.map_or(took, |it| it.min(took)));
                }
                if backend.last_failure.take().is_some() {
                    log(&format!("{at} passes its check again"));
                    log_once(&mut backend.logged, None);
                }
                routing.record_pass(at, None, Instant::now());
                for (other, is_in_doubt) in others {
                    if was_interrupted {
                        routing.extend_threshold(other, at);
                    }
                    if !is_in_doubt {
                        routing.reset_missed_checks(other);
                    }
                }
            }
            Event::Late => drop(backend.in_doubt_since.get_or_insert_with(Instant::now)),
            Event::Failed(failure) => {
                backend.has_passed = false;
                backend.in_doubt_since.get_or_insert_with(Instant::now);
                routing.record_failure(at);
                if failure.answer == Answer::LacksEtcd {
                    for (other, _) in others {
                        routing.extend_threshold(at, other);
                    }
                }
                log_once(
                    &mut backend.logged,
                    Some(format!("{at} fails its check: {}", failure.text)),
                );
                backend.last_failure = Some(failure);
            }
            Event::Services(answer) => {
                (backend.is_asked, backend.reaches_services) = (true, answer);
            }
        }
    }

    /// Returns true if all backends have passed their checks on time for a while.
    pub(crate) fn are_all_stable(&self) -> bool {
        self.backends.values().all(|it| PASSES_TO_STABLE.max(self.checker.checks.rise) <= it.streak)
    }

    /// Returns true if the backend answers its checks.
    pub(crate) fn is_serving(&self, at: SocketAddr) -> bool {
        self.backends.get(&at).is_some_and(Backend::is_serving)
    }

    /// Returns true if the backend has passed its last check. An overdue check counts against it only if the last one was on time.
    pub(crate) fn is_answering(&self, at: SocketAddr) -> bool {
        let backend = self.backends.get(&at);
        backend.is_some_and(|it| it.has_passed && (it.in_doubt_since.is_none() || it.was_late))
    }

    /// Returns true if the backend's last completed check failed. A check that still waits for its answer does not count.
    pub(crate) fn has_failed(&self, at: SocketAddr) -> bool {
        self.backends.get(&at).is_some_and(|it| it.last_failure.is_some())
    }

    /// Returns the result of the last check of each backend.
    pub(crate) fn results(&self) -> BTreeMap<SocketAddr, CheckResult> {
        let result = |backend: &Backend| match &backend.last_failure {
            None if backend.has_passed => CheckResult::Passed,
            None | Some(Failure { answer: Answer::Late | Answer::LacksEtcd, .. }) => {
                CheckResult::Late
            }
            Some(failure) => CheckResult::Failed(failure.text.clone()),
        };
        self.backends.iter().map(|(at, backend)| (*at, result(backend))).collect()
    }

    /// Returns the shortest time in which the backend has passed a check on a new connection.
    pub(crate) fn quickest(&self, at: SocketAddr) -> Option<Duration> {
        self.backends.get(&at)?.quickest
    }

    /// Lists the backends whose hosts were asked whether they reach Services.
    pub(crate) fn asked(&self) -> BTreeSet<SocketAddr> {
        self.backends.iter().filter(|it| it.1.is_asked).map(|it| *it.0).collect()
    }

    /// Lists the backends whose hosts do not reach Services, provided that another backend serves whose host does.
    pub(crate) fn withheld(&self) -> BTreeSet<SocketAddr> {
        let has_better =
            self.backends.values().any(|it| it.reaches_services == Some(true) && it.is_serving());
        self.backends
            .iter()
            .filter(|it| has_better && it.1.reaches_services == Some(false))
            .map(|it| *it.0)
            .collect()
    }
}
