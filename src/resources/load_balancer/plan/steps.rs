//! Prediction of an apply's steps from the configuration and the state, without contacting any host.

use std::collections::{BTreeMap, BTreeSet};

use planner::Kind;
use planner::host::{MachineId, Owner};
use planner::load_balancer::{
    Backend, Desired, Engine, Facts, FileState, Keepalived, Node, Observed, Predecessor, Process,
    Reason, Refusal, Running, Step, Versions, next, predict, proxy,
};
use planner::name::Name;
use tfplugin::value::Value;

use super::forecast;
use crate::engine::{ApprovedChanges, End, steps_of};
use crate::lifecycle::host_resource::instances::{new_machines, old_machines};
use crate::resources::load_balancer::model::{BalancerNodeModel, LoadBalancerModel, nodes};
use crate::resources::load_balancer::spec::desired as specified;
use crate::resources::load_balancer::{LoadBalancer, PrivateState};

/// The predicted steps, the destructive ones that the plan approves, and the refusal that ends the prediction, if any.
pub(crate) struct StepPlan {
    pub(crate) steps: Vec<Step>,
    pub(crate) approved: ApprovedChanges,
    pub(crate) refusal: Option<Refusal>,
    /// The refusal that the apply would meet on the hosts as the last refresh found them.
    pub(crate) expected: Option<Refusal>,
}

/// Predicts the steps, assuming that every host is reachable and every backend is healthy.
pub(crate) fn step_plan(
    prior: Option<&LoadBalancerModel>,
    planned: &LoadBalancerModel,
    desired: &Desired,
    private: &PrivateState,
) -> StepPlan {
    let begun = &private.begun.parts();
    let apply = |it: &mut Observed, step: &Step| predict(desired, it, step);
    let mut seen = observed(prior, planned, desired);
    add_begun(&mut seen, begun);
    let refreshed = prior.and_then(|it| forecast::step_plan(it, planned, private, seen.clone()));
    let found = steps_of(seen, |it| next(desired, it), apply);
    let mut approved = ApprovedChanges::by(&found.steps);
    // A machine with a new ID may still have its services, so the apply may have to remove some.
    for key in begun.keys().chain(&new_machines::<LoadBalancer>(prior, planned)) {
        approved.add(Kind::Remove, [key.as_str()]);
    }
    // A host that did not answer may be back for the apply, so the steps on it stay approved.
    let (steps, expected) = match refreshed {
        Some(it) if it.end == End::Done => (it.steps, None),
        other => (found.steps, other.and_then(|it| it.end.refusal())),
    };
    StepPlan { approved, steps, refusal: found.end.refusal(), expected }
}

/// Predicts the steps if only the backends' CA is unknown, because the same apply creates the control plane or rotates its CA. Returns
/// `None` if other values are unknown too.
pub(crate) fn with_unknown_ca(
    prior: Option<&LoadBalancerModel>,
    planned: &LoadBalancerModel,
    private: &PrivateState,
) -> Option<StepPlan> {
    let mut assumed = planned.clone();
    if let Value::Known(check) = &mut assumed.health_check
        && check.ca_certificate.is_unknown()
    {
        // A TCP check needs no CA. Like a new CA, it changes the configuration on every node.
        (check.protocol, check.ca_certificate) = ("tcp".into(), Value::Null);
    }
    Some(step_plan(prior, &assumed, &specified(&assumed)?.ok()?, private))
}

/// Adds the hosts that an interrupted apply started to set up as former nodes, unless the configuration uses them again.
fn add_begun(observed: &mut Observed, begun: &BTreeMap<String, BalancerNodeModel>) {
    for (key, node) in begun {
        let (Ok(name), Some(host)) = (key.parse::<Name>(), node.host.known()) else { continue };
        let facts = Facts { owner: Owner::Unfinished, ..fresh(host.machine()) };
        let mut wanted = observed.nodes.values().filter_map(Node::seen);
        if !wanted.any(|it| it.machine == facts.machine) {
            observed.former.entry(name).or_insert_with(|| Node::Seen(Box::new(facts)));
        }
    }
}

fn observed(
    prior: Option<&LoadBalancerModel>,
    planned: &LoadBalancerModel,
    desired: &Desired,
) -> Observed {
    let before = prior.and_then(specified).and_then(Result::ok);
    let hosts = |model: &LoadBalancerModel| -> Vec<(Name, MachineId)> {
        let all = nodes(model);
        all.filter_map(|(key, it)| Some((key.parse().ok()?, it.host.known()?.machine()))).collect()
    };
    let old = prior.map(&hosts).unwrap_or_default();
    let replaced = old_machines::<LoadBalancer>(prior, planned);
    let facts = |machine: MachineId| match (&before, old.iter().position(|it| it.1 == machine)) {
        (Some(before), Some(at)) if !replaced.contains(old[at].0.as_str()) => {
            // The holder of the virtual IP is unknown at plan time. The first node is the most likely one.
            serving(fresh(machine), before, desired, &old[at].0, at == 0)
        }
        _ => fresh(machine),
    };
    let wanted = hosts(planned);
    let stays: BTreeSet<_> = wanted.iter().map(|it| it.1.clone()).collect();
    let seen = |machine| Node::Seen(Box::new(facts(machine)));
    let nodes: BTreeMap<_, _> =
        wanted.into_iter().map(|(key, machine)| (key, seen(machine))).collect();
    let former = old.iter().filter(|it| !stays.contains(&it.1));
    Observed {
        former: former.map(|(key, machine)| (key.clone(), seen(machine.clone()))).collect(),
        nodes,
        is_known: prior.is_some(),
        tried: BTreeSet::new(),
        failed: BTreeMap::new(),
        in_grace_period: false,
        is_listening: false,
        before: None,
        after: None,
        faults: BTreeMap::new(),
        rivals: BTreeMap::new(),
    }
}

fn fresh(machine: MachineId) -> Facts {
    Facts {
        machine,
        owner: Owner::Unowned,
        foreign: None,
        has_programs: false,
        versions: Versions::default(),
        max_open_files: u64::MAX,
        has_network: true,
        moves_vrrp: false,
        on_disk: FileState::Nothing,
        good: FileState::Nothing,
        proxy: Process::Absent,
        predecessor: Predecessor::Absent,
        keepalived: Keepalived::Absent,
        holds: false,
    }
}

/// Returns the facts of a node that runs the spec `before`, compared with `desired`.
fn serving(fresh: Facts, before: &Desired, desired: &Desired, key: &Name, is_first: bool) -> Facts {
    let is_same = before == desired;
    let backend = |(name, endpoint): (&Name, &std::net::SocketAddr)| {
        let backend = Backend { endpoint: *endpoint, is_up: true, is_drained: false, sessions: 0 };
        (name.clone(), backend)
    };
    // Compare the digests of the old and new proxy configurations. HAProxy's digest ignores the backends.
    let matches_spec = {
        let files = |it: &Desired| planner::load_balancer::Files::new(&it.name, "", false).ok();
        let digest = |it: &Desired| {
            let placement = it.nodes.get(key)?;
            Some(proxy(it, placement, &files(it)?).digest)
        };
        digest(before).is_some_and(|it| Some(it) == digest(desired))
    };
    // Nginx inherits the virtual IP's socket at startup, so a reload cannot change it.
    let listens = |it: &Desired| Some(it.binds(it.nodes.get(key)?));
    let inherits_sockets = desired.engine == Engine::Nginx && desired.virtual_ip.is_some();
    let restart_reason = if before.open_files() < desired.open_files() {
        Some(Reason::OpenFileLimit)
    } else {
        (inherits_sockets && listens(before) != listens(desired)).then_some(Reason::ListenAddresses)
    };
    let backends = before.backends.iter().map(backend).collect();
    let is_same_engine = before.engine == desired.engine;
    let (proxy, predecessor, other) = if is_same_engine {
        let running = Running { matches_spec, restart_reason, backends };
        (Process::Running(running), Predecessor::Absent, FileState::Other)
    } else {
        (Process::Absent, Predecessor::Serving, FileState::Nothing)
    };
    let on_disk = if is_same { FileState::Desired } else { other };
    let has_keepalived = before.virtual_ip.is_some();
    Facts {
        owner: Owner::Ours { is_current: is_same },
        has_programs: is_same_engine && (has_keepalived || desired.virtual_ip.is_none()),
        on_disk,
        good: on_disk,
        proxy,
        predecessor,
        keepalived: if has_keepalived {
            let is_current =
                before.virtual_ip == desired.virtual_ip && before.nodes == desired.nodes;
            Keepalived::Running { is_current }
        } else {
            Keepalived::Absent
        },
        holds: has_keepalived && is_first,
        ..fresh
    }
}
