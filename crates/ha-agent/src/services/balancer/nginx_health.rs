//! The health of Nginx's backends, derived from consecutive check results by the rules of HAProxy. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use formats::balancer::Checks;
use tokio::time::Instant;

/// The window within which failures of backends are assumed to share a cause, such as etcd losing its quorum.
const SAME_CAUSE_WINDOW: Duration = Duration::from_secs(5);

/// The time for which a backend must stay up before it no longer counts as one that may be flapping.
const FLAPPING_WINDOW: Duration = Duration::from_mins(5);

/// The health state of all backends.
#[derive(Debug)]
pub(super) struct Health {
    checks: Checks,
    backends: BTreeMap<SocketAddr, Backend>,
}

#[derive(Debug, Default)]
struct Backend {
    /// The time at which the backend was marked down, or `None` while it is up.
    down_since: Option<Instant>,
    /// The number of consecutive check results that contradict the current state. It is compared with `rise` or `fall`.
    contrary_results: u8,
    /// The time at which the backend was last marked up again.
    last_recovery: Option<Instant>,
}

impl Backend {
    fn is_up(&self) -> bool {
        self.down_since.is_none()
    }

    fn mark_down(&mut self, now: Instant) {
        self.contrary_results = 0;
        self.down_since.get_or_insert(now);
    }

    fn mark_up(&mut self, now: Instant) {
        self.contrary_results = 0;
        if self.down_since.take().is_some() {
            self.last_recovery = Some(now);
        }
    }
}

impl Health {
    /// Creates the state for the backends in `all`, of which those in `down` start as down.
    pub(super) fn new(
        checks: Checks,
        all: BTreeSet<SocketAddr>,
        down: &BTreeSet<SocketAddr>,
        now: Instant,
    ) -> Self {
        let mut backends = BTreeMap::new();
        for address in all {
            let mut backend = Backend::default();
            if down.contains(&address) {
                backend.mark_down(now);
            }
            backends.insert(address, backend);
        }
        Self { checks, backends }
    }

    pub(super) fn record_check(&mut self, address: SocketAddr, has_passed: bool, now: Instant) {
        let Some(backend) = self.backends.get_mut(&address) else { return };
        if has_passed == backend.is_up() {
            backend.contrary_results = 0;
            return;
        }
        backend.contrary_results = backend.contrary_results.saturating_add(1);
        if has_passed && backend.contrary_results >= self.checks.rise {
            backend.mark_up(now);
        } else if !has_passed && backend.contrary_results >= self.checks.fall {
            backend.mark_down(now);
        }
    }

    /// Marks a backend as down, because it has fallen behind `passing`. If no backend is up then, `passing` is marked up at once.
    pub(super) fn record_cut(&mut self, address: SocketAddr, passing: SocketAddr, now: Instant) {
        if let Some(backend) = self.backends.get_mut(&address) {
            backend.mark_down(now);
        }
        if self.are_all_down()
            && let Some(backend) = self.backends.get_mut(&passing)
        {
            backend.mark_up(now);
        }
    }

    /// Returns the backends that are down.
    pub(super) fn down(&self) -> BTreeSet<SocketAddr> {
        self.down_since().into_keys().collect()
    }

    /// Returns true if a backend is up, but was down within the last minutes.
    pub(super) fn has_just_recovered(&self, address: SocketAddr, now: Instant) -> bool {
        let Some(backend) = self.backends.get(&address) else { return false };
        backend.is_up() && backend.last_recovery.is_some_and(|time| now - time < FLAPPING_WINDOW)
    }

    /// Returns the backends that must receive no connections. If all backends are down, those that failed last keep receiving
    /// connections, because excluding every backend would not help.
    pub(super) fn excluded(&self) -> BTreeSet<SocketAddr> {
        let mut excluded = self.down_since();
        if self.are_all_down()
            && let Some(last_failure) = excluded.values().max().copied()
        {
            excluded.retain(|_, down_since| last_failure - *down_since > SAME_CAUSE_WINDOW);
        }
        excluded.into_keys().collect()
    }

    fn are_all_down(&self) -> bool {
        !self.backends.values().any(Backend::is_up)
    }

    fn down_since(&self) -> BTreeMap<SocketAddr, Instant> {
        let backends = self.backends.iter();
        backends.filter_map(|(address, backend)| Some((*address, backend.down_since?))).collect()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test begins at some time")]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    fn health(down: &[u16], now: Instant) -> Health {
        let checks = Checks { rise: 3, ..Checks::of_api_servers(String::new()) };
        Health::new(checks, [at(1), at(2)].into(), &down.iter().copied().map(at).collect(), now)
    }

    #[test]
    fn counts_checks_in_a_row() {
        let now = Instant::now();
        let mut it = health(&[], now);
        for (result, state) in [
            ("pass", "up"),
            ("fail", "up"),
            ("pass", "up"),
            ("fail", "up"),
            ("fail", "down"),
            ("pass", "down"),
            ("fail", "down"),
            ("pass", "down"),
            ("pass", "down"),
            ("pass", "up"),
        ] {
            it.record_check(at(1), result == "pass", now);
            assert_eq!(it.down().contains(&at(1)), state == "down");
        }
        it.record_cut(at(2), at(1), now);
        assert_eq!(it.down(), [at(2)].into());
    }

    #[test]
    fn keeps_last_backends_while_all_fail() {
        let begin = Instant::now();
        for (pause, excluded) in [(0, vec![]), (60, vec![at(1)])] {
            let mut it = health(&[1], begin);
            assert_eq!(it.excluded(), [at(1)].into());
            let later = begin + Duration::from_secs(pause);
            it.record_check(at(2), false, later);
            it.record_check(at(2), false, later);
            assert_eq!(it.down(), [at(1), at(2)].into());
            assert_eq!(it.excluded(), excluded.into_iter().collect());
        }
    }
}
