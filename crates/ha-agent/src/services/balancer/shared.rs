//! The state that the tasks of the monitor share. They all run on one thread.
#![expect(clippy::disallowed_methods, reason = "the holder's state expires by the clock")]

use std::cell::{Cell, RefCell};

use formats::balancer::Report;
use tokio::time::Instant;

/// The results of the backend checks for the failover, and the state of the holder for the backend checks.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The number of checks that the backends have passed in total.
    pub(super) passed_checks: Cell<u64>,
    /// True if a backend passes the monitor's checks.
    pub(super) monitor_reaches_backend: Cell<bool>,
    /// True if HAProxy has a backend that is up and not drained. Always false with Nginx.
    pub(super) haproxy_reaches_backend: Cell<bool>,
    /// True if all backends have passed the monitor's checks on time for a while.
    pub(super) are_backends_stable: Cell<bool>,
    /// The last state of a peer that has the virtual IP.
    pub(super) holder: Cell<Option<HolderState>>,
    /// The report for the provider and for keepalived's check script.
    pub(super) report: RefCell<Report>,
}

/// The state of the node that has the virtual IP, as a standby knows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct HolderState {
    pub(super) can_serve: bool,
    pub(super) are_backends_stable: bool,
    /// The time at which the holder's next answer is overdue.
    pub(super) valid_until: Instant,
}

impl Shared {
    fn current_holder(&self) -> Option<HolderState> {
        self.holder.get().filter(|holder| Instant::now() < holder.valid_until)
    }

    /// Returns the time until which this node may be passive, or `None` if it must be active now.
    ///
    /// A passive standby relies on the checks of the holder. It checks the backends only every few seconds, and disables HAProxy's checks.
    pub(super) fn passive_until(&self) -> Option<Instant> {
        let has_clients = self.report.borrow().clients > 0;
        if has_clients || !self.are_backends_stable.get() {
            return None;
        }
        let holder = self.current_holder()?;
        if !holder.can_serve || !holder.are_backends_stable {
            return None;
        }
        Some(holder.valid_until)
    }

    /// Returns true if this node reaches a backend, and the holder cannot serve.
    pub(super) fn should_replace_holder(&self) -> bool {
        let Some(holder) = self.current_holder() else { return false };
        self.monitor_reaches_backend.get() && !holder.can_serve
    }
}
