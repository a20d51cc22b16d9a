//! Schedules the cuts of a load balancer's monitor. To cut a failing backend is to disconnect its clients, so that they reconnect to
//! another backend. Does no I/O.
//!
//! A cut has two steps. First, the monitor marks the backend as down and closes the proxy's sockets to it. That closes nothing without
//! root or the kernel's support, so the second step sends `shutdown sessions` to HAProxy.
//!
//! The second step waits for HAProxy's connect timeout. If the command hits a session that is still connecting, HAProxy 3.0 keeps the
//! client open for ever, without a backend. After the timeout, HAProxy has retried such a session on another backend.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The minimum time between two cuts of one backend. Cuts are repeated, because clients may reconnect to the backend before the proxy
/// treats it as down.
const PAUSE: Duration = Duration::from_secs(1);

/// The extra wait after HAProxy's connect timeout, in which HAProxy moves the timed-out sessions to another backend.
const MARGIN: Duration = Duration::from_millis(200);

/// The schedule of each backend that was cut, and has not passed a health check since.
#[derive(Debug)]
pub(super) struct Cuts {
    /// The proxy's timeout for connecting to a backend.
    connect_timeout: Duration,
    backends: BTreeMap<SocketAddr, Cut>,
}

#[derive(Debug)]
struct Cut {
    /// The time of the backend's latest cut.
    last: Instant,
    /// The time at which `shutdown sessions` is due. `None` after [`Cuts::take_abandoned`] has returned the backend.
    end_of_sessions: Option<Instant>,
}

impl Cuts {
    pub(super) fn new(connect_timeout: Duration) -> Self {
        Self { connect_timeout, backends: BTreeMap::new() }
    }

    pub(super) fn contains(&self, backend: SocketAddr) -> bool {
        self.backends.contains_key(&backend)
    }

    /// Returns true if the backend may be cut now, because its last cut is at least [`PAUSE`] old or it had none.
    pub(super) fn allows(&self, backend: SocketAddr, now: Instant) -> bool {
        self.backends.get(&backend).is_none_or(|it| PAUSE <= now - it.last)
    }

    /// Records a cut, and schedules `shutdown sessions` unless an earlier cut has already scheduled it.
    pub(super) fn record(&mut self, backend: SocketAddr, now: Instant) {
        let scheduled = self.backends.get(&backend).and_then(|it| it.end_of_sessions);
        let end_of_sessions = scheduled.or(Some(now + self.connect_timeout + MARGIN));
        self.backends.insert(backend, Cut { last: now, end_of_sessions });
    }

    /// Removes a backend that has passed a health check. That cancels its pending `shutdown sessions`, which would hit new clients.
    pub(super) fn forget(&mut self, backend: SocketAddr) {
        self.backends.remove(&backend);
    }

    /// Returns the backends for which `shutdown sessions` is due, and marks the command as sent.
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
