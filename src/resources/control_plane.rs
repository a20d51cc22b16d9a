//! `ha_control_plane`: API server, controller manager and scheduler on hosts, against an external etcd.

mod authentication;
mod documents;
#[cfg(test)]
mod fault_injection;
mod imported;
mod lifecycle;
mod model;
mod options;
mod placeholders;
mod ranges;
mod recovery;
mod refresh;
#[cfg(test)]
mod removal;
mod rotations;
mod serving;
mod shared_ca;
mod spec;
mod step_plan;
#[cfg(test)]
pub(super) mod tests;
mod webhooks;

use std::collections::{BTreeMap, BTreeSet};

use planner::kubernetes::Settings;
use planner::kubernetes::UnmanagedEncryption;
use planner::pki::rotation::issuers;
use serde::{Deserialize, Serialize};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;

use self::model::ControlPlaneModel;
use super::begun::Begun;
use super::host_key_pins::{HostKeyPins, Locations};
use crate::actions::kubernetes::HostObservation;
use crate::engine::ApprovedChanges;

/// The resource.
pub(super) struct ControlPlane;

/// What stands next to the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PrivateState {
    #[serde(rename = "announced")]
    approved: ApprovedChanges,
    /// The keys that hosts have shown, where none was given, by where they are.
    #[serde(rename = "pins")]
    host_key_pins: HostKeyPins,
    /// What ran on each node when it was last seen.
    last: BTreeMap<String, Last>,
    /// Nodes that had no keys when they were last seen.
    #[serde(default)]
    bare: BTreeSet<String>,
    /// Nodes that did not answer the last read.
    #[serde(default)]
    #[serde(rename = "silent")]
    unreachable: BTreeSet<String>,
    /// What encryption configurations of nodes had in addition to our key when they were last seen.
    #[serde(default)]
    unmanaged: BTreeMap<String, UnmanagedEncryption>,
    /// Hosts on which an apply that was stopped has begun a node.
    #[serde(default)]
    begun: Begun,
}

/// What the API server of a node ran.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Last {
    version: String,
    /// As the state of that time specified it.
    is_current: bool,
}

/// Changes that are refused, whatever the hosts have.
fn check_change(prior: &ControlPlaneModel, planned: &ControlPlaneModel) -> Diagnostics {
    let mut errors = ranges::check_change(prior, planned);
    errors.extend(rotations::check_change(prior, planned));
    errors.extend(other_ca(prior, planned));
    errors
}

/// The data of another cluster, or of one that began again, is not what the API servers know.
fn other_ca(prior: &ControlPlaneModel, planned: &ControlPlaneModel) -> Option<Diagnostic> {
    let (was, is) = (prior.etcd.known()?, planned.etcd.known()?);
    let (before, after) = (was.ca_certificate.known()?, is.ca_certificate.known()?);
    let is_same = before == after || issuers(before).iter().any(|it| issuers(after).contains(it));
    if is_same || was.generation != is.generation {
        return None;
    }
    let detail = "Its CA is another one, and its `generation` is the same: this is another cluster, whose data is not that of this control plane.";
    let error = Diagnostic::error("The control plane cannot move to another etcd", detail);
    Some(error.at(Path::root("etcd")).hint("Set it back, or create a second control plane."))
}

fn remember(
    private: &mut PrivateState,
    observations: &BTreeMap<String, HostObservation>,
    locations: &Locations,
) {
    for (key, observation) in observations {
        private.host_key_pins.trust_on_first_use(locations, key, observation.host_key());
        if let Some(Settings { version, is_current }) = observation.running() {
            let last = Last { version: version.to_string(), is_current };
            private.last.insert(key.clone(), last);
        }
        match observation.unmanaged() {
            Some(found) => drop(private.unmanaged.insert(key.clone(), found.clone())),
            None => drop(private.unmanaged.remove(key)),
        }
    }
    recovery::remember_keys(private, observations);
}
