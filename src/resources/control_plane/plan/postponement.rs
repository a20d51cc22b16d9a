//! The work that an apply leaves to the next one, because the load balancers do not know its new API servers yet (ADR 0028).
//!
//! Such an apply succeeds, so the state has the new configuration. The private state keeps what is left.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use planner::control_plane::{
    Component, Desired, Node, Observed, Postponed, Settings, Step, next, postponed, predict,
};
use planner::health::Finding;
use planner::host::MachineId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;

use crate::drivers::SeenHost as _;
use crate::drivers::control_plane::{HostObservation, PostponedWork};
use crate::engine::{FleetKey, current_hosts, steps_of};
use crate::lifecycle::fleet::RunResult;
use crate::lifecycle::host_resource::ResultOf;
use crate::lifecycle::recorded_config::applied;
use crate::reports::explain::refused;
use crate::resources::control_plane::model::{ControlPlaneModel, NodeModel, name, nodes};
use crate::resources::control_plane::{ControlPlane, PrivateState};

/// The observations of a run or a refresh, by fleet key.
type Observations = BTreeMap<FleetKey, HostObservation>;

/// The restarts and removals that the last apply has postponed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Remaining {
    /// True if the apply has postponed anything. That may be only a restart for etcd's members, which the other fields do not list.
    is_postponed: bool,
    /// The version that each outdated component runs, by node name and binary name.
    restarts: BTreeMap<String, BTreeMap<String, String>>,
    /// The names of the nodes to remove. Their hosts are in [`PrivateState::begun`].
    removals: BTreeSet<String>,
}

impl Remaining {
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_postponed
    }

    /// Forgets the restarts that have happened since the apply.
    pub(crate) fn refresh(&mut self, desired: &Desired, observations: &Observations) {
        for (key, components) in &mut self.restarts {
            if let Some(observation) = observations.get(key) {
                *components = outdated(observation, desired);
            }
        }
        self.restarts.retain(|_, it| !it.is_empty());
    }

    /// Rewords the finding about an unfinished host if it is a node whose removal was postponed.
    pub(crate) fn explain(&self, finding: Finding) -> Finding {
        match finding.host.as_ref().filter(|it| self.removals.contains(*it)) {
            Some(key) => Finding::on(key, "the last apply has postponed the removal of this node"),
            None => finding,
        }
    }

    /// Marks the components whose restart was postponed as outdated in the observation that a plan starts from.
    pub(crate) fn add_to(&self, observed: &mut Observed) {
        for (key, components) in &self.restarts {
            let Some(name) = name(key) else { continue };
            let Some(Node::Seen(facts)) = observed.nodes.get_mut(&name) else { continue };
            if !facts.is_begun {
                // The node moves to another machine.
                continue;
            }
            for component in Component::ALL.iter().copied() {
                let version = components.get(component.program()).and_then(|it| it.parse().ok());
                let Some(version) = version else { continue };
                let (part, settings) =
                    (facts.part_mut(component), Settings { version, is_current: false });
                (part.on_disk, part.running) = (Some(settings), Some(settings));
            }
        }
    }
}

fn outdated(observation: &HostObservation, desired: &Desired) -> BTreeMap<String, String> {
    let all = observation.outdated(desired.version).into_iter();
    all.map(|(it, version)| (it.program().to_owned(), version.to_string())).collect()
}

/// Returns the API servers that the load balancers know. A failed apply adds nodes to `api_servers`, but Terraform then skips the load
/// balancers.
pub(crate) fn balanced(
    prior: Option<&ControlPlaneModel>,
    private: &PrivateState,
) -> Option<BTreeSet<SocketAddr>> {
    let servers = prior?.api_servers.known()?.values();
    private.balanced.clone().or_else(|| servers.map(|it| it.known()?.parse().ok()).collect())
}

/// Returns the entries of `nodes` whose machines leave the control plane.
pub(crate) fn departing(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
) -> Map<String, Json> {
    let Some(prior) = prior else { return Map::new() };
    let staying = machines(planned);
    let entries = applied(prior).remove("nodes").unwrap_or_default();
    nodes(prior)
        .filter(|(_, node)| node.host.known().is_some_and(|it| !staying.contains(&it.machine())))
        .filter_map(|(key, _)| Some((key.clone(), entries.get(key)?.clone())))
        .collect()
}

/// Records what a successful run has left to do. `departing` is the result of [`departing`] for its plan.
pub(crate) fn remember(
    private: &mut PrivateState,
    departing: Map<String, Json>,
    desired: &Desired,
    RunResult { observed, observations, .. }: &ResultOf<ControlPlane>,
) {
    if observed.as_ref().and_then(|it| postponed(desired, it)).is_none() {
        private.remaining = Remaining::default();
        return;
    }
    private.remaining.is_postponed = true;
    let staying = || current_hosts(observations);
    let remains = |key: &str| {
        name(key).and_then(|it| observations.get(&FleetKey::former(&it))).is_some_and(|former| {
            former.is_ours() && !staying().any(|it| it.1.machine() == former.machine())
        })
    };
    private.remaining.removals.retain(|it| remains(it));
    for (key, entry) in departing.into_iter().filter(|it| remains(&it.0)) {
        private.begun.add(key.clone(), entry);
        private.remaining.removals.insert(key);
    }
    let restarts = staying().map(|(key, it)| (key.to_string(), outdated(it, desired)));
    private.remaining.restarts = restarts.filter(|it| !it.1.is_empty()).collect();
}

/// Returns the observation that is expected after `steps`.
pub(crate) fn after(desired: &Desired, observed: &Observed, steps: &[Step]) -> Observed {
    let mut observed = observed.clone();
    for step in steps {
        predict(desired, &mut observed, step);
    }
    observed
}

/// Predicts the work that is postponed if a phase of a CA rotation follows, which restarts every component.
pub(crate) fn of_ca_phase(desired: &Desired, mut observed: Observed) -> Option<Postponed> {
    for node in observed.nodes.values_mut() {
        let Node::Seen(facts) = node else { continue };
        for settings in facts.parts.iter_mut().flat_map(|it| &mut it.running) {
            settings.is_current = false;
        }
    }
    let apply = |it: &mut Observed, step: &Step| predict(desired, it, step);
    let steps = steps_of(observed.clone(), |it| next(desired, it), apply).steps;
    postponed(desired, &after(desired, &observed, &steps))
}

/// Returns the warning of a plan or an apply that postpones work.
pub(crate) fn warning(postponed: &Postponed) -> Diagnostic {
    Diagnostic::warning(Postponed::TITLE, format!("In this apply, {postponed}."))
}

/// Returns the warning of an apply that postpones work because of something inside the cluster.
pub(crate) fn warning_of_work(postponed: &PostponedWork) -> Diagnostic {
    Diagnostic::warning(postponed.work.title(), postponed.details.join("\n"))
        .hint(postponed.work.advice())
}

/// Refuses to remove a node's host while the removal of its previous host is postponed, because a run has only one former host for
/// each name. A host that is unreachable cannot be cleaned anyway.
pub(crate) fn check_departures(planned: &ControlPlaneModel, private: &PrivateState) -> Diagnostics {
    let staying = machines(planned);
    let mut earlier = private.begun.parts::<NodeModel>();
    earlier.retain(|key, node| {
        private.remaining.removals.contains(key)
            && private.departing.contains_key(key)
            && !private.unreachable.contains(key)
            && node.host.known().is_some_and(|it| !staying.contains(&it.machine()))
    });
    earlier.keys().map(|it| moves_again(it)).collect()
}

pub(crate) fn moves_again(key: &str) -> Diagnostic {
    let why = format!(
        "The last apply has postponed the removal of the previous host of {key}, and this plan would remove its present host too. Apply with the previous `nodes` first."
    );
    refused("The previous host of a node is not removed yet", Some(Path::root("nodes")), why)
}

fn machines(model: &ControlPlaneModel) -> Vec<MachineId> {
    nodes(model).filter_map(|(_, it)| Some(it.host.known()?.machine())).collect()
}
