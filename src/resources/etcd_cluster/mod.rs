//! `ha_etcd_cluster`: an etcd cluster on existing hosts.

pub(crate) mod lifecycle;
mod model;
pub(crate) mod plan;
mod restore;
mod spec;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use planner::etcd::{Alarm, Cluster, Refusal, Settings};
use planner::pki::transition::CaStatuses;
use serde::{Deserialize, Serialize};

use self::lifecycle::membership::Listed;
use self::lifecycle::{degraded, membership};
use self::model::{EtcdClusterModel, keys, members};
use self::plan::consistency::Consistency;
pub(super) use self::restore::consumer_fleet;
use crate::drivers::etcd::{Access, HostLayout, HostObservation, RunConfig, ca_statuses};
use crate::engine::FleetKey;
use crate::lifecycle::host_resource::CommonPrivate;
use crate::lifecycle::unfinished_hosts::UnfinishedHosts;
use crate::provider::host_key_pins::Locations;

/// The `ha_etcd_cluster` resource.
pub(crate) struct EtcdCluster;

/// The private state that Terraform stores along with the resource's attributes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts in a stored format")]
pub(crate) struct PrivateState {
    #[serde(flatten)]
    common: CommonPrivate,
    /// The settings that each member was running when it was last observed.
    last: BTreeMap<String, Last>,
    /// The members whose data was missing, corrupt or damaged when they were last observed.
    #[serde(default)]
    #[serde(rename = "ill")]
    degraded: degraded::Found,
    /// The CORRUPT alarm, and the members that disagreed without a majority.
    #[serde(default, skip_serializing_if = "Consistency::is_fine")]
    consistency: Consistency,
    /// True if the cluster had a quorum at the last refresh.
    #[serde(default)]
    has_quorum: bool,
    /// The highest restore generation whose data is in place on any host. An interrupted restore of that generation is resumed.
    #[serde(default)]
    restored: u64,
    /// The cluster's member list, if it differs from `members` in the state.
    #[serde(default)]
    listed: membership::Listed,
    /// Hosts on which an interrupted apply began to set up a member.
    #[serde(default)]
    begun: UnfinishedHosts,
    /// The status of each CA when a host last reported it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    cas: CaStatuses,
    /// True if the storage quota is exhausted.
    #[serde(default)]
    is_full: bool,
    /// The members with damaged data that an apply would not rebuild, each with the decisive line of its log.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    beyond_repair: BTreeMap<String, String>,
    /// The members that failed their health check at the last refresh.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unhealthy: BTreeSet<String>,
    /// True if the last refresh found a member that is no longer at the address in the state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_moved_member: bool,
    /// True if a control plane used the cluster when its hosts were last observed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_consumers: bool,
    /// The names of those control planes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    control_planes: BTreeSet<String>,
    /// The minor version to which a downgrade was in progress when the cluster last answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    downgrade: Option<u16>,
}

/// The settings that a member was running when it was last observed.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Last {
    version: String,
    address: std::net::IpAddr,
    /// True if the settings matched the state at that time.
    is_current: bool,
    /// The memory of its machine in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    memory: Option<u64>,
}

/// Returns the client addresses at which the members were last observed, and the CAs to trust.
fn access(
    state: &EtcdClusterModel,
    private: &PrivateState,
    run_config: &RunConfig,
    layouts: &BTreeMap<FleetKey, HostLayout>,
) -> Access {
    let port = run_config.desired.ports.client;
    let client = |(key, layout): (&FleetKey, &HostLayout)| {
        let address =
            private.last.get(key.as_str()).map_or(layout.placement.address, |it| it.address);
        (key.clone(), SocketAddr::new(address, port))
    };
    Access {
        name: run_config.desired.name.clone(),
        ca: state.ca_certificate.or_default(),
        members: layouts.iter().map(client).collect(),
    }
}

/// Stores the observations for the next plan. `damaged` has the keys of the members that an apply can rebuild.
pub(crate) fn remember(
    private: &mut PrivateState,
    state: &EtcdClusterModel,
    (observations, locations): (&BTreeMap<FleetKey, HostObservation>, &Locations),
    (cluster, damaged): (Option<&Cluster>, &BTreeSet<String>),
) {
    if let Some(cluster) = cluster {
        private.listed = Listed::found(cluster, observations, &keys(state));
        private.consistency.has_alarm = cluster.has_alarm(Alarm::Corrupt);
        private.downgrade = cluster.downgrade();
    }
    // What never was a member has lost no data.
    let listed = &private.listed;
    let is_member = |key: &str| members(state).any(|(it, _)| it == key) && listed.has_vote(key);
    private.degraded = degraded::found(
        &private.degraded,
        observations,
        (&private.consistency.evidence.outvoted, damaged),
        is_member,
    );
    if !observations.is_empty() {
        private.has_consumers = observations.values().any(HostObservation::has_consumers);
        private.control_planes = crate::drivers::etcd::control_planes(observations);
    }
    let cas = ca_statuses(observations);
    if !cas.is_empty() {
        private.cas = cas;
    }
    for (key, observation) in observations {
        private.common.host_key_pins.trust_on_first_use(locations, key, observation.host_key());
        if let Some(Settings { version, address, is_current }) = observation.running() {
            let last = Last {
                version: version.to_string(),
                address,
                is_current,
                memory: observation.memory(),
            };
            private.last.insert(key.to_string(), last);
        }
    }
}

/// Returns true if the refusal is caused only by unreachable hosts or missing disks.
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
