//! The values, members and private state to store after an apply, and the warnings after a destroy.

use std::collections::BTreeSet;

use planner::etcd::{Alarm, Host, Observed};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Value;

use crate::drivers::etcd::HostObservation;
use crate::engine::FleetKey;
use crate::lifecycle::host_resource::instances::record_instance;
use crate::lifecycle::host_resource::{ResultOf, join};
use crate::lifecycle::recorded_config::applied;
use crate::resources::etcd_cluster::model::{EtcdClusterModel, EtcdMemberModel, members, name};
use crate::resources::etcd_cluster::plan::replacement;
use crate::resources::etcd_cluster::{EtcdCluster, PrivateState, remember, spec};

/// Returns the private state after a run.
pub(crate) fn private_state(
    run_result: &ResultOf<EtcdCluster>,
    mut private: PrivateState,
    states: &[&EtcdClusterModel],
) -> PrivateState {
    private.common.host_key_pins.take(&run_result.locations, &run_result.shown);
    let cluster = run_result.observed.as_ref().and_then(|it| it.cluster.as_ref());
    if let Some(observed) = &run_result.observed {
        private.consistency.evidence = observed.evidence.clone();
    }
    if let Some(state) = states.first() {
        remember(
            &mut private,
            state,
            (&run_result.observations, &run_result.locations),
            (cluster, &BTreeSet::new()),
        );
    }
    replacement::forget_repaired(&mut private, run_result);
    private.is_full &= cluster.is_none_or(|it| it.has_alarm(Alarm::NoSpace));
    let parts = states.iter().map(|it| applied(*it).remove("members").unwrap_or_default());
    private.begun.after(
        &parts.collect::<Vec<_>>(),
        &run_result.locations,
        &run_result.observations,
    );
    let all = || states.iter().flat_map(|it| members(it));
    let begun = private.begun.parts::<EtcdMemberModel>();
    let hosts = all().chain(&begun).filter_map(|(_, it)| it.host.known());
    private.common.host_key_pins.retain(hosts);
    // Keep the entry of a member's former host until a run completes.
    let is_over = run_result.stopped.is_none();
    let had =
        |key: &str, it: &str| name(key).is_some_and(|key| FleetKey::former(&key).as_str() == it);
    private.last.retain(|it, _| all().any(|(key, _)| key == it || !is_over && had(key, it)));
    private
}

/// Copies the computed attributes from what the run has observed.
pub(crate) fn update_computed(run_result: &ResultOf<EtcdCluster>, state: &mut EtcdClusterModel) {
    state.ca_signing_request =
        run_result.observations.values().find_map(|it| it.ca_rotation.request()).into();
    if let Some(ca) = run_result.observations.values().find_map(HostObservation::ca) {
        state.ca_certificate = Value::Known(ca);
    }
    if let Some(cluster) = run_result.observed.as_ref().and_then(|it| it.cluster.as_ref()) {
        state.cluster_id = Value::Known(cluster.id.to_string());
    }
}

/// Adds the members that have joined to the state. Keeps each departing member until it is removed and its host is cleaned.
pub(crate) fn update_members(
    state: &mut EtcdClusterModel,
    planned: &EtcdClusterModel,
    observed: Option<&Observed>,
) {
    if let Some(Observed { cluster: Some(cluster), former, .. }) = observed {
        let is_voter =
            |key: &String| cluster.members.iter().any(|it| it.name == *key && !it.is_learner);
        let remains = |key: &String| {
            let host = name(key).and_then(|it| former.get(&it));
            is_voter(key)
                || host.is_some_and(|it| match &it.host {
                    Host::Unreachable { .. } => true,
                    Host::Seen(facts) => facts.is_ours(),
                })
        };
        join(&mut state.members, &planned.members, is_voter, remains);
    }
    for (key, stored) in state.members.known_mut().into_iter().flatten() {
        let host = observed.zip(name(key)).and_then(|(it, name)| it.hosts.get(&name));
        if host.is_some_and(|it| it.seen().is_some())
            && let Some(wanted) = planned.members.known().and_then(|it| it.get(key))
        {
            record_instance(&mut stored.host, &wanted.host);
        }
    }
}

pub(crate) fn destroy_warnings(state: &EtcdClusterModel) -> Diagnostics {
    let mut reported = Diagnostics::new();
    if state.on_destroy.known().is_none_or(|it| it != "purge")
        && let Some(Ok(desired)) = spec::desired(state)
    {
        let detail = format!(
            "On each host, the data was moved to a directory whose name contains `.aside-` and the member id. That directory is next to {}, or inside it if it is a mount point.",
            desired.data_dir
        );
        reported.push(Diagnostic::warning("The data of the etcd cluster was kept", detail));
    }
    reported
}
