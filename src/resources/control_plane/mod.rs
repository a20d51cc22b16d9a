//! `ha_control_plane`: API server, controller manager and scheduler on hosts, against an external etcd.

mod lifecycle;
pub(crate) mod model;
mod plan;
mod spec;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
pub(crate) use self::plan::ca_users::warning as previous_ca_warning;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use planner::control_plane::{Minors, Rotation, Settings, UnmanagedEncryption};
use planner::pki::rotation::issuers;
use planner::pki::transition::CaStatuses;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;

use self::model::{ControlPlaneModel, rotations};
use self::plan::postponement::Remaining;
use self::plan::recovery;
use self::spec::{account_issuers, ranges};
use crate::drivers::control_plane::{HostObservation, ca_statuses, key_rotation};
use crate::engine::FleetKey;
use crate::lifecycle::host_resource::CommonPrivate;
use crate::lifecycle::unfinished_hosts::UnfinishedHosts;
use crate::provider::host_key_pins::Locations;

/// The `ha_control_plane` resource.
pub(crate) struct ControlPlane;

/// The private state, which Terraform stores next to the attributes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PrivateState {
    #[serde(flatten)]
    common: CommonPrivate,
    /// The last observed settings of each node's API server.
    last: BTreeMap<String, Last>,
    /// The nodes that lacked the control plane's keys when they were last observed.
    #[serde(default)]
    bare: BTreeSet<String>,
    /// The nodes that did not answer during the last refresh.
    #[serde(default)]
    #[serde(rename = "silent")]
    unreachable: BTreeSet<String>,
    /// The unmanaged entries that were last observed in each node's encryption configuration.
    #[serde(default)]
    unmanaged: BTreeMap<String, UnmanagedEncryption>,
    /// The hosts on which an interrupted apply started to set up a node, and those of the nodes whose removal was postponed.
    #[serde(default)]
    begun: UnfinishedHosts,
    /// The status of each CA when a host last reported it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    cas: CaStatuses,
    /// The state of the keyring when a node last reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_rotation: Option<Rotation>,
    /// The API servers of the last successful apply, if an apply has failed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    balanced: Option<BTreeSet<SocketAddr>>,
    /// The entries of `nodes` that a plan removes. Its apply needs them if it postpones a removal.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    departing: Map<String, Json>,
    /// The work that the last apply has postponed.
    #[serde(default, skip_serializing_if = "Remaining::is_empty")]
    remaining: Remaining,
}

/// The last observed settings of an API server.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Last {
    version: String,
    /// True if the settings matched the Terraform state at that time.
    is_current: bool,
    /// The etcd members that the process was started with, if they differed from `etcd.endpoints`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    etcd_servers: Option<Vec<String>>,
    /// True if the process reached etcd through the proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    uses_proxy: bool,
    /// The minor versions as which it acted and had acted. A state of an earlier provider version has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    minors: Option<Minors>,
}

/// Returns errors for the changes that are refused regardless of the state of the hosts.
fn check_change(
    prior: &ControlPlaneModel,
    planned: &ControlPlaneModel,
    private: &PrivateState,
) -> Diagnostics {
    let mut errors = ranges::check_change(prior, planned);
    // After a postponement, the state may have key generations that the nodes do not use yet.
    let is_postponed = |it: &Rotation| !private.remaining.is_empty() || it.active != it.newest;
    let active = private.key_rotation.filter(is_postponed).map(|it| it.active);
    errors.extend(rotations::check_change(prior, planned, active));
    errors.extend(account_issuers::check_change(prior, planned));
    errors.extend(other_ca(prior, planned));
    errors
}

/// Refuses a switch to a different etcd cluster, because it would not have the control plane's data.
fn other_ca(prior: &ControlPlaneModel, planned: &ControlPlaneModel) -> Option<Diagnostic> {
    let (was, is) = (prior.etcd.known()?, planned.etcd.known()?);
    let (before, after) = (was.ca_certificate.known()?, is.ca_certificate.known()?);
    let is_same = before == after || issuers(before).iter().any(|it| issuers(after).contains(it));
    // An unknown value is not compared: Terraform plans again during the apply.
    let is_same_cluster = was.id == is.id || is.id.is_unknown();
    // A cluster that is recreated with an unchanged `restore` has a new id and a new CA, but the data of a snapshot.
    let is_created_again = (was.name == is.name || is.name.is_unknown())
        && is.generation.known().is_some_and(|it| 0 < *it);
    if is_same || is_same_cluster || is_created_again || was.generation != is.generation {
        return None;
    }
    let detail = "`etcd` has a different `id` and CA, but the same `generation`. It is therefore a different cluster, which does not have the data of this control plane.";
    let error = Diagnostic::error("The control plane cannot move to another etcd cluster", detail);
    Some(error.at(Path::root("etcd")).hint("Set `etcd` back to the previous cluster, restore a snapshot into the new cluster with a higher `restore.generation`, or create a second control plane."))
}

fn remember(
    private: &mut PrivateState,
    observations: &BTreeMap<FleetKey, HostObservation>,
    locations: &Locations,
) {
    private.key_rotation = key_rotation(observations).or(private.key_rotation);
    let cas = ca_statuses(observations);
    if !cas.is_empty() {
        private.cas = cas;
    }
    for (key, observation) in observations {
        private.common.host_key_pins.trust_on_first_use(locations, key, observation.host_key());
        if let Some(Settings { version, is_current }) = observation.running() {
            let members = observation.etcd_servers();
            let etcd_servers =
                members.map(|all| all.iter().map(|it| it.as_str().to_owned()).collect());
            let (version, uses_proxy) = (version.to_string(), observation.uses_proxy());
            let minors = Some(observation.minors());
            let last = Last { version, is_current, etcd_servers, uses_proxy, minors };
            private.last.insert(key.to_string(), last);
        }
        match observation.unmanaged() {
            Some(found) => drop(private.unmanaged.insert(key.to_string(), found.clone())),
            None => drop(private.unmanaged.remove(key.as_str())),
        }
    }
    recovery::remember_keys(private, observations);
}
