//! Who leads.

use std::time::Duration;

use tokio::time::Instant;

/// Until a lease that no component renews has run out.
const LASTS: Duration = Duration::from_secs(15);

/// The lease of a component.
#[derive(Clone, Debug, Default)]
pub(super) struct Lease {
    /// The host, and the number of the process.
    pub(super) holder: Option<(String, u32)>,
    renewed: Option<Instant>,
}

impl Lease {
    /// The component that holds it renews it as long as it can. Otherwise it runs out, and the first that can takes it: `able` are hosts
    /// with a process each.
    pub(super) fn catch_up(&mut self, able: &[(String, u32)], is_released: bool, now: Instant) {
        if self.holder.as_ref().is_some_and(|it| able.contains(it)) {
            self.renewed = Some(now);
            return;
        }
        let is_held = !is_released && self.renewed.is_some_and(|it| now < it + LASTS);
        if !is_held {
            self.holder = able.first().cloned();
            self.renewed = self.holder.is_some().then_some(now);
        }
    }
}
