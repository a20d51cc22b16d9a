//! `ha_etcd_cluster`: an etcd cluster on hosts.

mod degraded;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test has a clock of its own")]
mod fault_injection;
mod imported;
mod lifecycle;
mod listed;
mod model;
mod outcome;
mod placeholders;
pub(super) mod refresh;
mod restore;
mod spec;
mod step_plan;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use planner::etcd::{Cluster, Refusal, Settings};
use planner::pki::transition::CaStatuses;
use serde::{Deserialize, Serialize};

use self::listed::Listed;
use self::model::{EtcdClusterModel, keys, members};
use super::begun::Begun;
use super::host_key_pins::{HostKeyPins, Locations};
use crate::actions::etcd::{Access, HostLayout, HostObservation, RunConfig, ca_statuses};
use crate::engine::ApprovedChanges;

/// The resource.
pub(super) struct EtcdCluster;

/// What stands next to the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PrivateState {
    #[serde(rename = "announced")]
    approved: ApprovedChanges,
    /// The keys that hosts have shown, where none was given, by where they are.
    #[serde(rename = "pins")]
    host_key_pins: HostKeyPins,
    /// What ran on each member when it was last seen.
    last: BTreeMap<String, Last>,
    /// What is wrong with the data of members, as it was last seen.
    #[serde(default)]
    #[serde(rename = "ill")]
    degraded: degraded::Found,
    /// Whether the cluster had a quorum when it was last asked.
    #[serde(default)]
    has_quorum: bool,
    /// The last restore whose data is in its place on any host: a run that ended then is gone on with.
    #[serde(default)]
    restored: u64,
    /// Who is in the cluster, where that is not who the state has.
    #[serde(default)]
    listed: listed::Listed,
    /// Hosts on which an apply that was stopped has begun a member.
    #[serde(default)]
    begun: Begun,
    /// The status of each CA when a host last reported it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    cas: CaStatuses,
    /// The quota is used up.
    #[serde(default)]
    is_full: bool,
}

/// What ran on a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Last {
    version: String,
    address: std::net::IpAddr,
    /// As the state of that time specified it.
    is_current: bool,
}

/// Where its members were last seen to listen, and the CAs to trust.
fn access(
    state: &EtcdClusterModel,
    private: &PrivateState,
    run_config: &RunConfig,
    layouts: &BTreeMap<String, HostLayout>,
) -> Access {
    let port = run_config.desired.ports.client;
    let client = |(key, layout): (&String, &HostLayout)| {
        let address = private.last.get(key).map_or(layout.placement.address, |it| it.address);
        (key.clone(), SocketAddr::new(address, port))
    };
    Access {
        name: run_config.desired.name.clone(),
        ca: state.ca_certificate.or_default(),
        members: layouts.iter().map(client).collect(),
    }
}

/// Stores the observations for the next plan. `damaged` has the keys of the members that an apply can rebuild.
pub(super) fn remember(
    private: &mut PrivateState,
    state: &EtcdClusterModel,
    (observations, locations): (&BTreeMap<String, HostObservation>, &Locations),
    (cluster, damaged): (Option<&Cluster>, &BTreeSet<String>),
) {
    if let Some(cluster) = cluster {
        private.listed = Listed::found(cluster, observations, &keys(state));
    }
    // What never was a member has lost no data.
    let listed = &private.listed;
    let is_member = |key: &str| members(state).any(|(it, _)| it == key) && listed.has_vote(key);
    private.degraded = degraded::found(
        &private.degraded,
        observations,
        (&degraded::corrupt(cluster), damaged),
        is_member,
    );
    let cas = ca_statuses(observations);
    if !cas.is_empty() {
        private.cas = cas;
    }
    for (key, observation) in observations {
        private.host_key_pins.trust_on_first_use(locations, key, observation.host_key());
        if let Some(Settings { version, address, is_current }) = observation.running() {
            let last = Last { version: version.to_string(), address, is_current };
            private.last.insert(key.clone(), last);
        }
    }
}

/// Whether a run was refused only because hosts, or their disks, are not there.
fn is_about_missing_host(it: &Refusal) -> bool {
    matches!(
        it,
        Refusal::AllUnreachable(_)
            | Refusal::FormerUnreachable(_)
            | Refusal::StateUnknown(_)
            | Refusal::Unreachable(_)
            | Refusal::QuorumLost { .. }
            | Refusal::DiskMissing { .. }
    )
}
