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

use planner::kubernetes::{Rotation, Settings, UnmanagedEncryption};
use planner::pki::rotation::issuers;
use planner::pki::transition::CaStatuses;
use serde::{Deserialize, Serialize};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;

use self::model::ControlPlaneModel;
use super::begun::Begun;
use super::host_key_pins::{HostKeyPins, Locations};
use crate::actions::kubernetes::{HostObservation, ca_statuses, key_rotation};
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
    /// The status of each CA when a host last reported it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    cas: CaStatuses,
    /// The state of the keyring when a node last reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_rotation: Option<Rotation>,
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
    // An unknown value is not compared: Terraform plans again during the apply.
    let is_same_cluster = was.id == is.id || is.id.is_unknown();
    // A cluster that is created again with its `restore` unchanged has a new id and a new CA, and the data of a snapshot.
    let is_created_again = (was.name == is.name || is.name.is_unknown())
        && is.generation.known().is_some_and(|it| 0 < *it);
    if is_same || is_same_cluster || is_created_again || was.generation != is.generation {
        return None;
    }
    let detail = "Its `id` and its CA are different, and its `generation` is the same: this is another cluster, whose data is not that of this control plane.";
    let error = Diagnostic::error("The control plane cannot move to another etcd", detail);
    Some(error.at(Path::root("etcd")).hint("Set it back, restore a snapshot into it with a higher `restore.generation`, or create a second control plane."))
}

fn remember(
    private: &mut PrivateState,
    observations: &BTreeMap<String, HostObservation>,
    locations: &Locations,
) {
    private.key_rotation = key_rotation(observations).or(private.key_rotation);
    let cas = ca_statuses(observations);
    if !cas.is_empty() {
        private.cas = cas;
    }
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
