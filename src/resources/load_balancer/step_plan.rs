//! What an apply would do, from the configuration and the state alone.

use std::collections::{BTreeMap, BTreeSet};

use planner::Kind;
use planner::balancer::{
    Backend, Desired, Engine, Facts, FileState, Keepalived, Node, Observed, Predecessor, Process,
    Refusal, Running, Step, Versions, next, predict, proxy,
};
use planner::host::{MachineId, Owner};
use planner::name::Name;

use super::model::{BalancerNodeModel, LoadBalancerModel, nodes};
use super::spec::desired as specified;
use crate::engine::{ApprovedChanges, End, steps_of};
use crate::resources::host::HostModel;

/// The steps, what of them is announced, and why there are no more.
pub(super) struct StepPlan {
    pub(super) steps: Vec<Step>,
    pub(super) approved: ApprovedChanges,
    pub(super) refusal: Option<Refusal>,
}

/// As if every host answered and every backend served.
pub(super) fn step_plan(
    prior: Option<&LoadBalancerModel>,
    planned: &LoadBalancerModel,
    desired: &Desired,
    begun: &BTreeMap<String, BalancerNodeModel>,
) -> StepPlan {
    let apply = |it: &mut Observed, step: &Step| predict(desired, it, step);
    let mut seen = observed(prior, planned, desired);
    add_begun(&mut seen, begun);
    let found = steps_of(seen, |it| next(desired, it), apply);
    let refusal = match found.end {
        End::Refused(refusal) => Some(refusal),
        End::Done | End::Waits(_) | End::Endless => None,
    };
    let mut approved = ApprovedChanges::by(&found.steps);
    for key in begun.keys() {
        approved.add(Kind::Remove, [key.as_str()]);
    }
    StepPlan { approved, steps: found.steps, refusal }
}

/// Hosts on which an apply that was stopped has begun a node, unless they are wanted again.
fn add_begun(observed: &mut Observed, begun: &BTreeMap<String, BalancerNodeModel>) {
    for (key, node) in begun {
        let (Ok(name), Some(host)) = (key.parse::<Name>(), node.host.known()) else { continue };
        let facts = Facts { owner: Owner::Unfinished, ..fresh(machine(host)) };
        let mut wanted = observed.nodes.values().filter_map(Node::seen);
        if !wanted.any(|it| it.machine == facts.machine) {
            observed.former.entry(name).or_insert_with(|| Node::Seen(Box::new(facts)));
        }
    }
}

/// Stands for a machine: the words that lead to it.
fn machine(host: &HostModel) -> MachineId {
    MachineId(format!("{:?} {:?} {:?}", host.address, host.port, host.root))
}

fn observed(
    prior: Option<&LoadBalancerModel>,
    planned: &LoadBalancerModel,
    desired: &Desired,
) -> Observed {
    let before = prior.and_then(specified).and_then(Result::ok);
    let hosts = |model: &LoadBalancerModel| -> Vec<(Name, MachineId)> {
        let all = nodes(model);
        all.filter_map(|(key, it)| Some((key.parse().ok()?, machine(it.host.known()?)))).collect()
    };
    let old = prior.map(&hosts).unwrap_or_default();
    let facts = |machine: MachineId| match (&before, old.iter().position(|it| it.1 == machine)) {
        (Some(before), Some(at)) => {
            // Who holds the virtual IP is not known: the first one, most likely.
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
        is_early: false,
        before: None,
        after: None,
        faults: BTreeMap::new(),
    }
}

fn fresh(machine: MachineId) -> Facts {
    Facts {
        machine,
        owner: Owner::Unowned,
        foreign: None,
        has_programs: false,
        versions: Versions::default(),
        most_files: u64::MAX,
        has_network: true,
        on_disk: FileState::Nothing,
        good: FileState::Nothing,
        proxy: Process::Absent,
        predecessor: Predecessor::Absent,
        keepalived: Keepalived::Absent,
        holds: false,
    }
}

/// A node as the state has it.
fn serving(fresh: Facts, before: &Desired, desired: &Desired, key: &Name, is_first: bool) -> Facts {
    let is_same = before == desired;
    let backend = |(name, endpoint): (&Name, &std::net::SocketAddr)| {
        let backend = Backend { endpoint: *endpoint, is_up: true, is_drained: false, sessions: 0 };
        (name.clone(), backend)
    };
    // What the process was started with, but for its backends.
    let matches_spec = {
        let files = |it: &Desired| planner::balancer::Files::new(&it.name, "", false).ok();
        let digest = |it: &Desired| {
            let placement = it.nodes.get(key)?;
            Some(proxy(it, placement, Versions::default(), &files(it)?).digest)
        };
        digest(before).is_some_and(|it| Some(it) == digest(desired))
    };
    // Nginx gets the socket of a virtual IP when it starts.
    let listens = |it: &Desired| Some(it.binds(it.nodes.get(key)?));
    let is_given = desired.engine == Engine::Nginx && desired.virtual_ip.is_some();
    let is_cramped = before.open_files() < desired.open_files()
        || is_given && listens(before) != listens(desired);
    let backends = before.backends.iter().map(backend).collect();
    let is_same_engine = before.engine == desired.engine;
    let (proxy, predecessor, other) = if is_same_engine {
        let running = Running { matches_spec, is_cramped, backends };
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
