//! The times at which the monitor takes the clients away from a backend.
//!
//! A cut marks the backend as down and closes the proxy's sockets to it. The monitor may lack the right to close sockets, so it also
//! tells HAProxy to end the remaining sessions. That command must wait until no session is connecting any more: HAProxy 3.0 leaves the
//! client of such a session without a server and without a timeout. Left alone, the session moves to another backend.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The pause before the connections to a backend are cut again. Some clients may have come back before the proxy knew better.
const PAUSE: Duration = Duration::from_secs(1);

/// The time that HAProxy gets to act on the expired timeout of a connection attempt.
const MARGIN: Duration = Duration::from_millis(200);

/// The backends that were cut, and have not passed a check since.
#[derive(Debug)]
pub(super) struct Cuts {
    /// The proxy's timeout for connecting to a backend.
    connect_timeout: Duration,
    backends: BTreeMap<SocketAddr, Cut>,
}

#[derive(Debug)]
struct Cut {
    last: Instant,
    /// The time at which the remaining sessions are to be ended. `None` once that is done.
    end_of_sessions: Option<Instant>,
}

impl Cuts {
    pub(super) fn new(connect_timeout: Duration) -> Self {
        Self { connect_timeout, backends: BTreeMap::new() }
    }

    pub(super) fn contains(&self, backend: SocketAddr) -> bool {
        self.backends.contains_key(&backend)
    }

    /// Returns true unless the backend was cut a moment ago.
    pub(super) fn allows(&self, backend: SocketAddr, now: Instant) -> bool {
        self.backends.get(&backend).is_none_or(|it| PAUSE <= now - it.last)
    }

    /// Records a cut. It does not postpone the end of the sessions that an earlier cut has scheduled.
    pub(super) fn record(&mut self, backend: SocketAddr, now: Instant) {
        let scheduled = self.backends.get(&backend).and_then(|it| it.end_of_sessions);
        let end_of_sessions = scheduled.or(Some(now + self.connect_timeout + MARGIN));
        self.backends.insert(backend, Cut { last: now, end_of_sessions });
    }

    /// Forgets a backend that has passed a check, so that its new clients keep their sessions.
    pub(super) fn forget(&mut self, backend: SocketAddr) {
        self.backends.remove(&backend);
    }

    /// Returns the backends whose remaining sessions are to be ended now. Each cut is returned once.
    pub(super) fn take_abandoned(&mut self, now: Instant) -> BTreeSet<SocketAddr> {
        let mut abandoned = BTreeSet::new();
        for (backend, cut) in &mut self.backends {
            if cut.end_of_sessions.take_if(|end| *end <= now).is_some() {
                abandoned.insert(*backend);
            }
        }
        abandoned
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "needs an instant to count from")]
mod tests {
    use super::*;

    #[test]
    fn ends_sessions_only_when_none_is_connecting() {
        let (backend, began) = (SocketAddr::from(([192, 0, 2, 1], 6443)), Instant::now());
        let at = |millis| began + Duration::from_millis(millis);
        let mut cuts = Cuts::new(Duration::from_secs(2));
        cuts.record(backend, at(0));
        assert!(!cuts.allows(backend, at(900)) && cuts.allows(backend, at(1000)));
        cuts.record(backend, at(1000));
        assert!(cuts.take_abandoned(at(2000)).is_empty());
        assert_eq!(cuts.take_abandoned(at(2200)), [backend].into());
        assert!(cuts.take_abandoned(at(9000)).is_empty());

        cuts.record(backend, at(9000));
        cuts.forget(backend);
        assert!(cuts.take_abandoned(at(20_000)).is_empty());
    }
}
