//! `ha_load_balancer`: HAProxy or Nginx on hosts, and an address that moves between them.

#[cfg(test)]
mod fault_injection;
mod imported;
mod lifecycle;
mod model;
mod placeholders;
mod spec;
mod step_plan;
#[cfg(test)]
pub(super) mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(super) use self::model::BalancerAccessModel;
use super::begun::Begun;
use super::host_key_pins::HostKeyPins;
use crate::engine::ApprovedChanges;

/// The resource.
pub(super) struct LoadBalancer;

/// What stands next to the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PrivateState {
    #[serde(rename = "announced")]
    approved: ApprovedChanges,
    /// The keys that hosts have shown, where none was given.
    #[serde(rename = "pins")]
    host_key_pins: HostKeyPins,
    /// Whether each node ran what the state of that time specified.
    last: BTreeMap<String, bool>,
    /// Hosts on which an apply that was stopped has begun a node.
    #[serde(default)]
    begun: Begun,
}
