//! The health of Nginx's backends, derived from consecutive check results by the rules of HAProxy. Does no I/O.
//!
//! Each change reloads Nginx, which leaves a worker behind for as long as that has clients. So a backend that keeps failing must pass its
//! checks for ever longer before it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use formats::balancer::Checks;
use tokio::time::Instant;

/// The window within which failures of backends are assumed to share a cause, such as etcd losing its quorum.
const TOGETHER: Duration = Duration::from_secs(5);

/// The time in service after which a failure of a backend no longer counts as a relapse.
const STABLE: Duration = Duration::from_mins(10);

/// The number of relapses after which a backend still returns at once. Rolling restarts cause a few.
const FREE_RELAPSES: u32 = 2;

/// The time for which a backend must pass its checks after one relapse more. It doubles with each further one, up to [`STABLE`].
const FIRST_TRIAL: Duration = Duration::from_secs(5);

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
    /// The time of the first of those results.
    against_since: Option<Instant>,
    /// The time at which the backend was last put back into service.
    returned: Option<Instant>,
    /// The number of times in a row that the backend has failed soon after its return.
    relapses: u32,
}

impl Backend {
    fn set(&mut self, is_up: bool, now: Instant) {
        (self.against, self.against_since) = (0, None);
        if is_up && self.failing.take().is_some() {
            self.returned = Some(now);
        } else if !is_up && self.failing.is_none() {
            self.failing = Some(now);
            let is_relapse = self.returned.is_some_and(|time| now - time < STABLE);
            self.relapses = if is_relapse { self.relapses.saturating_add(1) } else { 0 };
        }
    }

    /// Returns the time for which the backend must pass its checks before it returns.
    fn trial(&self) -> Duration {
        let doublings = self.relapses.checked_sub(FREE_RELAPSES + 1);
        doublings.map_or(Duration::ZERO, |it| STABLE.min(FIRST_TRIAL * 2_u32.pow(it.min(10))))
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
        let since = *backend.against_since.get_or_insert(now);
        let is_enough = if is_up {
            self.checks.fall <= backend.against
        } else {
            self.checks.rise <= backend.against && backend.trial() <= now - since
        };
        if is_enough {
            backend.set(succeeds, now);
        }
    }

    /// Marks a backend as down, because `better` has left it behind. If no backend is left, `better` returns without its trial.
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
    fn limits_reloads_for_flapping_backend() {
        for seconds in [2, 6, 20, 60, 200, 700] {
            let (begin, mut reloads) = (Instant::now(), 0);
            let mut it = health(&[], begin);
            for check in 0..2 * 3600 {
                let before = it.failing();
                let passes = check / 2 % (seconds + 2) < seconds;
                it.note(at(1), passes, begin + Duration::from_millis(500 * check));
                reloads += u32::from(before != it.failing());
            }
            assert!((5..20).contains(&reloads), "{reloads} in an hour, if it lasts {seconds} s");
        }
    }

    #[test]
    fn ends_trial_of_last_backend() {
        let now = Instant::now();
        let mut it = health(&[], now);
        "nnyyy".repeat(4).chars().for_each(|result| it.note(at(1), result == 'y', now));
        assert_eq!(it.out(), [at(1)].into());
        it.leave_behind(at(2), at(1), now);
        assert_eq!(it.out(), [at(2)].into());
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
