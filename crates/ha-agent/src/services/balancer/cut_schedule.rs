//! The schedule of the monitor's cuts. To cut a failing backend is to disconnect its clients, so that they reconnect to
//! another backend. Does no I/O.
//!
//! A cut has two steps. First, the monitor marks the backend as down and closes the proxy's sockets to it. That closes nothing without
//! root or the kernel's support, so the second step sends `shutdown sessions` to HAProxy. Nginx has no such command.
//!
//! The second step waits for HAProxy's connect timeout. If the command hits a session that is still connecting, HAProxy 3.0 keeps the
//! client open for ever, without a backend. After the timeout, HAProxy has retried such a session on another backend.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The minimum time between two cuts of one backend. Cuts are repeated, because clients may reconnect to the backend before the proxy
/// treats it as down.
const MIN_CUT_INTERVAL: Duration = Duration::from_secs(1);

/// The extra wait after HAProxy's connect timeout, in which HAProxy moves the timed-out sessions to another backend.
const REDISPATCH_MARGIN: Duration = Duration::from_millis(200);

/// The schedule of each backend that was cut, and has not passed a health check since.
#[derive(Debug)]
pub(super) struct CutSchedule {
    /// The proxy's timeout for connecting to a backend.
    connect_timeout: Duration,
    backends: BTreeMap<SocketAddr, Cut>,
}

#[derive(Debug)]
struct Cut {
    /// The time of the backend's latest cut.
    last: Instant,
    /// The time at which `shutdown sessions` is due. `None` after [`CutSchedule::take_due_shutdowns`] has returned the backend.
    shutdown_at: Option<Instant>,
}

impl CutSchedule {
    pub(super) fn new(connect_timeout: Duration) -> Self {
        Self { connect_timeout, backends: BTreeMap::new() }
    }

    /// Returns true if the backend was cut, and has not passed a check since.
    pub(super) fn is_cut(&self, backend: SocketAddr) -> bool {
        self.backends.contains_key(&backend)
    }

    /// Returns true if the backend may be cut now, because its last cut is at least [`MIN_CUT_INTERVAL`] old or it had none.
    pub(super) fn may_cut(&self, backend: SocketAddr, now: Instant) -> bool {
        self.backends.get(&backend).is_none_or(|cut| now - cut.last >= MIN_CUT_INTERVAL)
    }

    /// Records a cut, and schedules `shutdown sessions` unless an earlier cut has already scheduled it.
    pub(super) fn record_cut(&mut self, backend: SocketAddr, now: Instant) {
        let scheduled = self.backends.get(&backend).and_then(|it| it.shutdown_at);
        let shutdown_at = scheduled.or(Some(now + self.connect_timeout + REDISPATCH_MARGIN));
        self.backends.insert(backend, Cut { last: now, shutdown_at });
    }

    /// Removes a backend that has passed a health check. That cancels its pending `shutdown sessions`, which would hit new clients.
    pub(super) fn cancel(&mut self, backend: SocketAddr) {
        self.backends.remove(&backend);
    }

    /// Returns the backends for which `shutdown sessions` is due, and marks the command as sent.
    pub(super) fn take_due_shutdowns(&mut self, now: Instant) -> BTreeSet<SocketAddr> {
        let mut due = BTreeSet::new();
        for (backend, cut) in &mut self.backends {
            if cut.shutdown_at.take_if(|end| *end <= now).is_some() {
                due.insert(*backend);
            }
        }
        due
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
        let mut cuts = CutSchedule::new(Duration::from_secs(2));
        cuts.record_cut(backend, at(0));
        assert!(!cuts.may_cut(backend, at(900)) && cuts.may_cut(backend, at(1000)));
        cuts.record_cut(backend, at(1000));
        assert!(cuts.take_due_shutdowns(at(2000)).is_empty());
        assert_eq!(cuts.take_due_shutdowns(at(2200)), [backend].into());
        assert!(cuts.take_due_shutdowns(at(9000)).is_empty());

        cuts.record_cut(backend, at(9000));
        cuts.cancel(backend);
        assert!(cuts.take_due_shutdowns(at(20_000)).is_empty());
    }
}
