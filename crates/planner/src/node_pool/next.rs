//! Choice of the next node pool step from the observed state.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Action, Cluster, Cordon, Desired, Facts, Files, Health, Observed, Progress, Reason, Refusal,
    Sandbox, Step,
};
use crate::Next;
use crate::host::{MachineId, Owner};
use crate::name::{List, Name};

type PhaseResult = Option<Next<Step, Refusal>>;

/// Maximum number of minor versions by which a kubelet may lag behind the API servers (Kubernetes version skew policy).
pub const MAX_MINORS_BEHIND: u16 = 3;

/// Returns the next step towards the desired pool.
///
/// # Guarantees
/// - The pool never has more than `max_unavailable` nodes drained, even across interrupted runs.
/// - A running node is reconfigured or removed only after it has been drained.
/// - No drain begins until every kubelet that this run has started is serving. New nodes join first.
/// - A restarted node is uncordoned only after its sandbox test, and no drain begins until the new nodes have passed theirs. A broken
///   container runtime therefore takes at most `max_unavailable` nodes, even across repeated runs.
/// - A node that was started with the configured settings is never drained, whatever its files contain.
/// - An unreachable host does not block other hosts, unless its node is drained.
pub fn next(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let Some(cluster) = &observed.cluster else {
        return Next::Wait("an API server to answer".to_owned());
    };
    if let Some(refusal) = refuse(desired, observed, cluster) {
        return Next::Refuse(refusal);
    }
    let hosts = |matches: fn(&Facts) -> bool| {
        observed.seen().filter(move |it| matches(it.1)).map(|it| it.0)
    };
    let next = act(Action::TakeOwnership, hosts(|it| it.owner == Owner::Unowned))
        .or_else(|| act(Action::Install, hosts(|it| !it.is_installed)))
        .or_else(|| act(Action::ImportImages, hosts(|it| it.lacks_images)))
        .or_else(|| act(Action::Rewrite, hosts(|it| it.needs_rewrite && it.files != Files::Absent)))
        .or_else(|| objects(Action::ApplyObjects, cluster))
        .or_else(|| remove(observed))
        .or_else(|| start(observed))
        .or_else(|| drain(desired, observed))
        .or_else(|| {
            unreachable(observed, |it| {
                observed.former.contains_key(it) || observed.node(it).is_none()
            })
        })
        .or_else(|| act(Action::Record, hosts(|it| it.owner != Owner::Ours { is_current: true })))
        .unwrap_or(Next::Done);
    with_reasons(next, |action, name| reason(observed, action, name))
}

/// Returns the next step towards destroying the pool. Unless the nodes must be drained, hosts are cleaned up even if no API server is
/// reachable.
pub fn leave(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    let may_run_pods = |it: &Facts| it.owner.is_us() && it.files != Files::Absent;
    if desired.drains_on_destroy
        && observed.cluster.is_none()
        && observed.seen().any(|it| may_run_pods(it.1))
    {
        return Next::Refuse(Refusal::NoApiAtDestroy);
    }
    let is_awaited = |it: &&Name| observed.hosts[*it].is_none() && !desired.lost.contains(*it);
    let nodes =
        || observed.hosts.keys().filter(|it| !is_awaited(it) && observed.node(it).is_some());
    let awaited: Vec<_> = observed.hosts.keys().filter(is_awaited).cloned().collect();
    let undrained = || nodes().filter(|it| observed.cordon(it) != Cordon::Drained);
    let mut due: Vec<_> = undrained()
        .filter(|it| desired.drains_on_destroy && observed.node(it).is_some_and(|it| it.is_alive))
        .collect();
    due.sort_by_key(|it| observed.cordon(it) == Cordon::None);
    let next = act(Action::Drain, due.into_iter().take(desired.max_unavailable))
        .or_else(|| act(Action::StopPods, undrained()))
        .or_else(|| {
            act(Action::Clean, observed.seen().filter(|it| it.1.owner.is_us()).map(|it| it.0))
        })
        .or_else(|| act(Action::Delete, nodes()))
        .or_else(|| {
            (!awaited.is_empty()).then_some(Next::Refuse(Refusal::UnreachableAtDestroy(awaited)))
        })
        .or_else(|| objects(Action::ReleaseObjects, observed.cluster.as_ref()?))
        .unwrap_or(Next::Done);
    with_reasons(next, |_, _| Some(Reason::Destroyed))
}

/// Adds to a step the reason for each of its nodes.
fn with_reasons(
    mut next: Next<Step, Refusal>,
    reason_for: impl Fn(Action, &Name) -> Option<Reason>,
) -> Next<Step, Refusal> {
    if let Next::Act(Step { action, nodes, reasons }) = &mut next {
        for name in nodes.iter() {
            if let Some(reason) = reason_for(*action, name) {
                reasons.entry(reason).or_default().push(name.clone());
            }
        }
    }
    next
}

/// Returns the reason why an action drains, restarts or removes a node. Other actions, and a node's first start, have no reason.
fn reason(observed: &Observed, action: Action, name: &Name) -> Option<Reason> {
    let host = observed.hosts.get(name);
    match action {
        Action::Drain if !observed.is_leaving(name) => Some(Reason::Outdated),
        Action::Drain | Action::Clean | Action::Delete => {
            Some(if host.is_some() { Reason::Replaced } else { Reason::Removed })
        }
        Action::Start => match host?.as_ref()?.files {
            Files::Absent => None,
            Files::Outdated => Some(Reason::Outdated),
            Files::Current => Some(Reason::Unhealthy),
        },
        _ => None,
    }
}

fn act<'a>(action: Action, nodes: impl Iterator<Item = &'a Name>) -> PhaseResult {
    let nodes: Vec<_> = nodes.cloned().collect();
    (!nodes.is_empty()).then_some(Next::Act(Step { action, nodes, reasons: BTreeMap::new() }))
}

fn objects(action: Action, cluster: &Cluster) -> PhaseResult {
    (cluster.objects == Progress::Pending).then_some(Next::Act(Step {
        action,
        nodes: Vec::new(),
        reasons: BTreeMap::new(),
    }))
}

fn refuse(desired: &Desired, observed: &Observed, cluster: &Cluster) -> Option<Refusal> {
    let minor = cluster.emulated.unwrap_or(cluster.version.minor);
    if minor.checked_sub(desired.version.minor).is_none_or(|it| MAX_MINORS_BEHIND < it) {
        return Some(match cluster.emulated {
            Some(emulated) => Refusal::Emulated(desired.version, emulated),
            None => Refusal::Skew(desired.version, cluster.version),
        });
    }
    let names = names_by_machine(observed, cluster);
    for (name, facts) in observed.seen() {
        let name = name.clone();
        match (&facts.owner, facts.obstacle) {
            (Owner::Foreign(owner), _) => return Some(Refusal::Foreign(name, owner.clone())),
            (Owner::Newer(_), _) => {
                return Some(Refusal::Foreign(
                    name,
                    "a pool that a newer provider version manages".to_owned(),
                ));
            }
            (_, Some(it)) if facts.files != Files::Current || facts.health == Health::Down => {
                return Some(Refusal::Unsuitable(name, it));
            }
            _ => {}
        }
        if cluster.nodes.get(&name).is_some_and(|it| !it.is_ours) {
            return Some(Refusal::NameTaken(name));
        }
        if let Some(id) = observed.node(&name).and_then(|it| it.other_provider_id.clone())
            && facts.files != Files::Absent
            && !observed.is_leaving(&name)
        {
            return Some(Refusal::ProviderId(name, id));
        }
        if let Some(other) = names[&facts.machine].iter().find(|it| ***it != name) {
            return Some(Refusal::SameMachine(name, (*other).clone()));
        }
    }
    let joining = observed.seen().filter(|it| observed.node(it.0).is_none()).count();
    (cluster.free_ranges < joining).then_some(Refusal::NoPodRange(joining, cluster.free_ranges))
}

/// Returns the names under which each machine appears, as a Node object of the pool or as a host that answered.
fn names_by_machine<'a>(
    observed: &'a Observed,
    cluster: &'a Cluster,
) -> BTreeMap<&'a MachineId, Vec<&'a Name>> {
    let nodes = cluster.nodes.iter().filter(|it| it.1.is_ours);
    let nodes = nodes.filter_map(|it| Some((it.0, it.1.machine.as_ref()?)));
    let mut names: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, machine) in nodes.chain(observed.seen().map(|it| (it.0, &it.1.machine))) {
        names.entry(machine).or_default().push(name);
    }
    names
}

/// Removes the former nodes that are drained or dead. The kubelet is removed before the Node object, which it would otherwise recreate.
/// A dead node is not drained, because its pods would never terminate. A new machine at the address of an old one takes over its Node
/// object, unless that object has another provider ID.
fn remove(observed: &Observed) -> PhaseResult {
    let is_empty = |name: &&Name| {
        let node = observed.node(name).filter(|_| observed.is_leaving(name));
        node.is_none_or(|it| it.cordon == Cordon::Drained || !it.is_alive)
    };
    let empty = || observed.former.keys().filter(is_empty);
    let of_old_machine = observed.seen().filter(|(name, it)| {
        it.files == Files::Absent
            && !observed.is_leaving(name)
            && observed.node(name).is_some_and(|node| node.other_provider_id.is_some())
    });
    act(Action::Clean, empty().filter(|it| observed.needs_cleaning(it)))
        .or_else(|| act(Action::Delete, empty().filter(|it| observed.is_leaving(it))))
        .or_else(|| act(Action::Delete, of_old_machine.map(|it| it.0)))
}

fn start(observed: &Observed) -> PhaseResult {
    let staying = || observed.seen().filter(|it| !observed.is_leaving(it.0));
    let unregistered =
        staying().filter(|(name, _)| observed.node(name).is_none_or(|node| !node.matches_spec));
    let due = staying().filter(|(name, it)| match it.files {
        Files::Absent => true,
        Files::Outdated => observed.cordon(name) == Cordon::Drained,
        Files::Current => it.health == Health::Down,
    });
    let serving = |cordon: Cordon| {
        staying().filter(move |(name, it)| {
            it.files == Files::Current
                && it.health == Health::Serving
                && observed.cordon(name) == cordon
        })
    };
    let untested = serving(Cordon::Drained).filter(|it| it.1.sandbox == Sandbox::Untested);
    let passed = serving(Cordon::Drained)
        .filter(|it| it.1.sandbox != Sandbox::Untested && restart_failure(it.1).is_none());
    // A node whose drain has not finished has not been restarted, so it needs no test.
    let recovered = passed.chain(serving(Cordon::Draining));
    let broken = serving(Cordon::Drained).find_map(|(name, it)| {
        Some(Next::Refuse(Refusal::NoSandbox(name.clone(), restart_failure(it)?.clone())))
    });
    let starting: Vec<_> =
        staying().filter(|it| it.1.health == Health::Starting).map(|it| it.0).collect();
    let failed = staying().find_map(|(name, it)| {
        let Health::Failed(why) = &it.health else { return None };
        Some(Next::Refuse(Refusal::NotReady(name.clone(), why.clone())))
    });
    act(Action::Register, unregistered.map(|it| it.0))
        .or_else(|| act(Action::Start, due.map(|it| it.0)))
        .or_else(|| act(Action::TestSandbox, untested.map(|it| it.0)))
        .or_else(|| act(Action::Uncordon, recovered.map(|it| it.0)))
        .or(failed)
        .or(broken)
        .or_else(|| {
            (!starting.is_empty())
                .then(|| Next::Wait(format!("{} to become ready", List(&starting))))
        })
}

/// Returns the error of a restarted node's sandbox test, if it stops the rollout. A missing image does so only in a pool that runs pods.
/// Any other pool may still be waiting for its images, and has no pods to lose.
fn restart_failure(facts: &Facts) -> Option<&String> {
    match &facts.sandbox {
        Sandbox::Failed(error) | Sandbox::NoImage { error, pool_runs_pods: true } => Some(error),
        _ => None,
    }
}

/// Tests the new nodes before they are given the pods of a drained node. A node counts as new until its record is written at the end of
/// a run. A missing image is tolerated, because it may reach a new host only after the apply.
fn test_new_nodes(observed: &Observed) -> PhaseResult {
    let new = || {
        observed.seen().filter(|(name, it)| {
            it.owner == Owner::Unfinished
                && it.files == Files::Current
                && !observed.is_leaving(name)
        })
    };
    let untested = new().filter(|it| it.1.sandbox == Sandbox::Untested);
    act(Action::TestSandbox, untested.map(|it| it.0)).or_else(|| {
        new().find_map(|(name, it)| {
            let Sandbox::Failed(error) = &it.sandbox else { return None };
            Some(Next::Refuse(Refusal::NoSandboxOnNewNode(name.clone(), error.clone())))
        })
    })
}

/// Chooses the nodes to drain. Unfinished drains come first, then nodes that are down anyway. Nodes that are being removed come last, so
/// that they can run evicted pods until then.
fn drain(desired: &Desired, observed: &Observed) -> PhaseResult {
    let names: BTreeSet<_> = observed.hosts.keys().chain(observed.former.keys()).collect();
    let host = |name: &Name| observed.hosts.get(name)?.as_ref();
    let is_due = |name: &&Name| {
        observed.is_leaving(name) || host(name).is_some_and(|it| it.files == Files::Outdated)
    };
    let (begun, mut due): (Vec<_>, Vec<_>) =
        names.iter().copied().filter(is_due).partition(|it| observed.cordon(it) != Cordon::None);
    if begun.is_empty() && due.is_empty() {
        return None;
    }
    due.sort_by_key(|name| {
        (observed.is_leaving(name), host(name).is_some_and(|it| it.health == Health::Serving))
    });
    let cordoned = names.iter().filter(|it| observed.cordon(it) != Cordon::None).count();
    due.truncate(desired.max_unavailable.saturating_sub(cordoned));
    act(Action::Drain, begun.into_iter().chain(due))
        .map(|drain| test_new_nodes(observed).unwrap_or(drain))
        .or_else(|| unreachable(observed, |it| observed.cordon(it) != Cordon::None))
}

fn unreachable(observed: &Observed, is_needed: impl Fn(&Name) -> bool) -> PhaseResult {
    let hosts = observed.hosts.iter().filter(|it| it.1.is_none() && is_needed(it.0));
    let names: Vec<_> = hosts.map(|it| it.0.clone()).collect();
    (!names.is_empty()).then_some(Next::Refuse(Refusal::Unreachable(names)))
}
