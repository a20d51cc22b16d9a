//! The health of Nginx's backends, derived from consecutive check results by the rules of HAProxy. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use formats::balancer::Checks;
use tokio::time::Instant;

/// The window within which failures of backends are assumed to share a cause, such as etcd losing its quorum.
const TOGETHER: Duration = Duration::from_secs(5);

/// The time for which a backend must pass its checks before it no longer counts as one that may be flapping.
const STABLE: Duration = Duration::from_mins(5);

/// The health state of all backends.
#[derive(Debug)]
pub(super) struct Health {
    checks: Checks,
    backends: BTreeMap<SocketAddr, Backend>,
}

#[derive(Debug, Default)]
struct Backend {
    /// The time at which the backend was marked down, or `None` while it is up.
    failing: Option<Instant>,
    /// The number of consecutive check results that contradict the current state.
    against: u8,
    /// The time at which the backend was last marked up again.
    recovered: Option<Instant>,
}

impl Backend {
    fn set(&mut self, is_up: bool, now: Instant) {
        self.against = 0;
        if !is_up {
            self.failing.get_or_insert(now);
        } else if self.failing.take().is_some() {
            self.recovered = Some(now);
        }
    }
}

impl Health {
    /// Creates the state for the backends in `all`. The backends in `out` start as down.
    pub(super) fn new(
        checks: Checks,
        all: BTreeSet<SocketAddr>,
        out: &BTreeSet<SocketAddr>,
        now: Instant,
    ) -> Self {
        let backend = |it: SocketAddr| {
            (it, Backend { failing: out.contains(&it).then_some(now), ..Backend::default() })
        };
        Self { checks, backends: all.into_iter().map(backend).collect() }
    }

    /// Records a check result.
    pub(super) fn note(&mut self, at: SocketAddr, succeeds: bool, now: Instant) {
        let Some(backend) = self.backends.get_mut(&at) else { return };
        let is_up = backend.failing.is_none();
        if succeeds == is_up {
            return backend.set(is_up, now);
        }
        backend.against = backend.against.saturating_add(1);
        let needed = if is_up { self.checks.fall } else { self.checks.rise };
        if needed <= backend.against {
            backend.set(succeeds, now);
        }
    }

    /// Marks a backend as down, because `better` has left it behind. If no backend is left, `better` is marked up at once.
    pub(super) fn leave_behind(&mut self, at: SocketAddr, better: SocketAddr, now: Instant) {
        self.backends.entry(at).and_modify(|backend| backend.set(false, now));
        if self.failures().count() == self.backends.len() {
            self.backends.entry(better).and_modify(|backend| backend.set(true, now));
        }
    }

    /// Returns the backends that are down.
    pub(super) fn failing(&self) -> BTreeSet<SocketAddr> {
        self.failures().map(|it| it.0).collect()
    }

    /// Returns true if a backend is up, but was down within the last minutes.
    pub(super) fn has_just_recovered(&self, at: SocketAddr, now: Instant) -> bool {
        self.backends.get(&at).is_some_and(|backend| {
            backend.failing.is_none() && backend.recovered.is_some_and(|time| now - time < STABLE)
        })
    }

    /// Returns the backends that must receive no connections. If all backends are down, those that failed last keep receiving
    /// connections, because excluding every backend would not help.
    pub(super) fn out(&self) -> BTreeSet<SocketAddr> {
        let is_in = |since: Instant| match self.failures().map(|it| it.1).max() {
            Some(last) => last.duration_since(since) <= TOGETHER,
            None => true,
        };
        let all_fail = self.failures().count() == self.backends.len();
        self.failures().filter(|it| !(all_fail && is_in(it.1))).map(|it| it.0).collect()
    }

    fn failures(&self) -> impl Iterator<Item = (SocketAddr, Instant)> {
        self.backends.iter().filter_map(|(at, it)| Some((*at, it.failing?)))
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test begins at some time")]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    fn health(out: &[u16], now: Instant) -> Health {
        let checks = Checks { rise: 3, ..Checks::of_api_servers(String::new()) };
        Health::new(checks, [at(1), at(2)].into(), &out.iter().copied().map(at).collect(), now)
    }

    #[test]
    fn counts_checks_in_a_row() {
        let now = Instant::now();
        let mut it = health(&[], now);
        for (result, is_down) in "ynynnynyyy".chars().zip("....ddddd.".chars()) {
            it.note(at(1), result == 'y', now);
            assert_eq!(it.failing().contains(&at(1)), is_down == 'd');
        }
        it.leave_behind(at(2), at(1), now);
        assert_eq!(it.failing(), [at(2)].into());
    }

    #[test]
    fn keeps_last_backends_while_all_fail() {
        let begin = Instant::now();
        for (pause, out) in [(0, vec![]), (60, vec![at(1)])] {
            let mut it = health(&[1], begin);
            assert_eq!(it.out(), [at(1)].into());
            let later = begin + Duration::from_secs(pause);
            it.note(at(2), false, later);
            it.note(at(2), false, later);
            assert_eq!(it.failing(), [at(1), at(2)].into());
            assert_eq!(it.out(), out.into_iter().collect());
        }
    }
}
