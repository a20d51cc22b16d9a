//! The private state after an apply, the nodes to store after an interrupted one, and the warnings after a destroy.

use std::collections::BTreeMap;

use planner::control_plane::{Facts, Node, Observed};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};

use crate::engine::FleetKey;
use crate::lifecycle::host_resource::instances::record_instance;
use crate::lifecycle::host_resource::{ResultOf, join};
use crate::lifecycle::recorded_config::applied;
use crate::resources::control_plane::model::{ControlPlaneModel, NodeModel, name, nodes};
use crate::resources::control_plane::plan::{postponement, recovery};
use crate::resources::control_plane::{ControlPlane, PrivateState, remember, spec};

/// Adds the nodes that serve to the state. Keeps each departing node until its host is cleaned.
pub(crate) fn update_nodes(
    state: &mut ControlPlaneModel,
    planned: &ControlPlaneModel,
    Observed { nodes, former, .. }: &Observed,
) {
    let node =
        |of: &'_ BTreeMap<_, Node>, key: &String| name(key).and_then(|it| of.get(&it).cloned());
    let is_ours = |it: &Facts| it.owner.is_us();
    let serves = |key: &String| {
        let node = node(nodes, key);
        node.as_ref().and_then(Node::seen).is_some_and(|it| is_ours(it) && it.serves())
    };
    let remains = |key: &String| node(former, key).is_some_and(|it| it.seen().is_none_or(is_ours));
    join(&mut state.nodes, &planned.nodes, serves, remains);
    for (key, stored) in state.nodes.known_mut().into_iter().flatten() {
        if node(nodes, key).is_some_and(|it| it.seen().is_some())
            && let Some(wanted) = planned.nodes.known().and_then(|it| it.get(key))
        {
            record_instance(&mut stored.host, &wanted.host);
        }
    }
    recovery::keep_bundle(state, planned, nodes);
}

/// Returns the private state after a run. `states` holds the new state and, if the run stopped early, the plan.
pub(crate) fn private_state(
    run_result: &ResultOf<ControlPlane>,
    mut private: PrivateState,
    states: &[&ControlPlaneModel],
) -> PrivateState {
    private.common.host_key_pins.take(&run_result.locations, &run_result.shown);
    remember(&mut private, &run_result.observations, &run_result.locations);
    let parts = states.iter().map(|it| applied(*it).remove("nodes").unwrap_or_default());
    private.begun.after(
        &parts.collect::<Vec<_>>(),
        &run_result.locations,
        &run_result.observations,
    );
    let departing = std::mem::take(&mut private.departing);
    if run_result.stopped.is_some() {
        let balanced = run_result.observed.as_ref().and_then(|it| it.balanced.clone());
        private.balanced = private.balanced.or(balanced);
    } else {
        private.balanced = None;
        if let Some(Ok(desired)) = states.first().and_then(|it| spec::desired(it)) {
            postponement::remember(&mut private, departing, &desired, run_result);
        }
    }
    let all = || states.iter().flat_map(|it| nodes(it));
    let begun = private.begun.parts::<NodeModel>();
    let hosts = all().chain(&begun).filter_map(|(_, it)| it.host.known());
    private.common.host_key_pins.retain(hosts);
    // Keep the entry of a node's former host until a run has completed.
    let is_over = run_result.stopped.is_none();
    let had =
        |key: &str, it: &str| name(key).is_some_and(|key| FleetKey::former(&key).as_str() == it);
    private.bare.retain(|it| all().any(|(key, _)| key == it));
    private.unreachable.retain(|it| all().any(|(key, _)| key == it));
    private.last.retain(|it, _| all().any(|(key, _)| key == it || !is_over && had(key, it)));
    private
}

/// Returns the warning about the keys that a destroy has kept.
pub(crate) fn destroy_warnings(state: &ControlPlaneModel) -> Diagnostics {
    let mut reported = Diagnostics::new();
    if state.on_destroy.known().is_none_or(|it| it != "purge") {
        let (name, id) = (state.name.or_default(), state.id.or_default());
        let prefix = state.etcd_prefix.or_default();
        let detail = format!(
            "On each host, /etc/kubernetes-{name} was renamed with the suffix `.aside-{id}`. The Kubernetes objects remain in etcd below {prefix}. The Secrets among them cannot be read without these keys."
        );
        reported.push(Diagnostic::warning("The keys of the control plane were kept", detail));
    }
    reported
}
