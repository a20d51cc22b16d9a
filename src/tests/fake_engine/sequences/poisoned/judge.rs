//! The two rules of the sequences with poisoned settings.

use std::collections::BTreeSet;

use super::MACHINES;
use super::layers::{Layer, Service};

/// Lists the machines whose service is in this state, including dead ones.
pub(super) fn with_service(layer: &impl Layer, service: Service) -> BTreeSet<usize> {
    (1..=MACHINES).filter(|machine| layer.service(*machine) == service).collect()
}

/// Lists the reachable machines whose service is in this state.
pub(super) fn reachable(layer: &impl Layer, service: Service) -> BTreeSet<usize> {
    let mut machines = with_service(layer, service);
    machines.retain(|machine| !layer.machine(*machine).is_unreachable());
    machines
}

/// The first rule, for one apply: it puts no poisoned setting on the last working host of a layer that had two.
pub(super) struct Watch {
    /// The hosts that worked when any last did.
    working: BTreeSet<usize>,
    /// True if two hosts worked before the apply, or would have without an earlier apply of the poison.
    had_two: bool,
}

impl Watch {
    pub(super) fn begin(layer: &impl Layer, configured: &BTreeSet<usize>) -> Self {
        let working = reachable(layer, Service::Working);
        let poisoned = &with_service(layer, Service::Poisoned) & configured;
        Self { had_two: 2 <= working.len() + poisoned.len(), working }
    }

    pub(super) fn check(&mut self, layer: &impl Layer) -> Result<(), String> {
        let working = reachable(layer, Service::Working);
        if !working.is_empty() {
            self.working = working;
            return Ok(());
        }
        let lost = &self.working & &with_service(layer, Service::Poisoned);
        if self.had_two && !lost.is_empty() {
            return Err(format!("the last working hosts {lost:?} got the poison"));
        }
        Ok(())
    }
}

/// The second rule: after a revert, every reachable host works that has a service.
pub(super) fn after_revert(
    layer: &impl Layer,
    configured: &BTreeSet<usize>,
    ran: &BTreeSet<usize>,
) -> Result<(), String> {
    let poisoned = &reachable(layer, Service::Poisoned) & configured;
    let stopped = &(&reachable(layer, Service::Stopped) & configured) & ran;
    if poisoned.is_empty() && stopped.is_empty() {
        return Ok(());
    }
    Err(format!("after the revert, {poisoned:?} have the poison and {stopped:?} are stopped"))
}
