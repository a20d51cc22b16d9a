//! The phases that drain, start and remove nodes.

use std::collections::BTreeSet;

use super::{PhaseResult, SeenHost, act, act_on_hosts, refuse_unreachable, seen_hosts};
use crate::Next;
use crate::host::Owner;
use crate::name::{List, Name};
use crate::node_pool::{Action, Cordon, Desired, Files, Health, Observed, Refusal, Sandbox};

/// Switches the kubelets to a new endpoint: all that are down anyway, and `max_unavailable` of the others at a time.
pub(super) fn switch(desired: &Desired, observed: &Observed) -> PhaseResult {
    let due = staying(observed).filter(|host| {
        host.facts.needs_switch && host.facts.owner.is_us() && observed.node(host.name).is_some()
    });
    let (serving, down): (Vec<_>, Vec<_>) =
        due.partition(|host| host.facts.health == Health::Serving);
    let step = act_on_hosts(
        Action::Switch,
        down.into_iter().chain(serving.into_iter().take(desired.max_unavailable)),
    )?;
    refuse_failed_kubelet(observed).or_else(|| await_starting(observed)).or(Some(step))
}

/// Removes the former nodes that are drained or dead. The kubelet is removed before the Node object, which it would otherwise recreate.
/// A dead node is not drained, because its pods would never terminate. A new machine at the address of an old one takes over its Node
/// object, unless that object has another provider ID.
pub(super) fn remove(observed: &Observed) -> PhaseResult {
    let removable = || observed.former.keys().filter(|name| !needs_drain(observed, name));
    let may_delete = |name: &Name| !observed.is_postponed(Action::Delete, name);
    let leaving = removable().filter(|name| observed.is_leaving(name) && may_delete(name));
    let with_node_of_old_machine = staying(observed)
        .filter(|host| has_node_of_old_machine(observed, *host) && may_delete(host.name));
    act(Action::Clean, removable().filter(|name| observed.needs_cleaning(name)))
        .or_else(|| act(Action::Delete, leaving))
        .or_else(|| act_on_hosts(Action::Delete, with_node_of_old_machine))
}

fn has_node_of_old_machine(observed: &Observed, host: SeenHost) -> bool {
    host.facts.files == Files::Absent
        && observed.node(host.name).is_some_and(|node| node.other_provider_id.is_some())
}

/// Returns true for a node that leaves the pool, and may still run pods.
fn needs_drain(observed: &Observed, name: &Name) -> bool {
    observed.is_leaving(name)
        && observed.node(name).is_some_and(|node| node.is_alive && node.cordon != Cordon::Drained)
}

/// Returns the nodes that leave the pool, and may still run pods.
pub(super) fn undrained(observed: &Observed) -> impl Iterator<Item = &Name> {
    observed.former.keys().filter(|name| needs_drain(observed, name))
}

/// Brings nodes into service: registers, starts, tests and uncordons them. Refuses or waits while one of them does not serve.
pub(super) fn start(observed: &Observed) -> PhaseResult {
    let is_registered = |name: &Name| observed.node(name).is_some_and(|node| node.matches_spec);
    let unregistered = staying(observed).filter(|host| {
        !is_registered(host.name) && !observed.is_postponed(Action::Register, host.name)
    });
    let to_start = staying(observed).filter(|host| match host.facts.files {
        Files::Absent => is_registered(host.name) && !has_node_of_old_machine(observed, *host),
        Files::Outdated => observed.cordon(host.name) == Cordon::Drained,
        Files::Current => host.facts.health == Health::Down,
    });
    // A drain may need a webhook whose pod needs this kubelet.
    let to_resume = staying(observed).filter(|host| {
        let awaits_drain =
            host.facts.files == Files::Outdated && observed.cordon(host.name) != Cordon::Drained;
        awaits_drain && host.facts.is_stopped
    });
    act_on_hosts(Action::Resume, to_resume)
        .or_else(|| act_on_hosts(Action::Register, unregistered))
        .or_else(|| act_on_hosts(Action::Start, to_start))
        .or_else(|| test_and_uncordon(observed))
        .or_else(|| refuse_failed_kubelet(observed))
        .or_else(|| refuse_failed_sandbox(observed))
        .or_else(|| await_starting(observed))
}

/// Tests the restarted nodes, and uncordons those that have passed.
fn test_and_uncordon(observed: &Observed) -> PhaseResult {
    let restarted = || serving(observed, Cordon::Drained);
    let untested = restarted().filter(|host| host.facts.sandbox == Sandbox::Untested);
    let passed = restarted().filter(|host| {
        let has_failed =
            host.facts.restart_failure().is_some() || host.facts.broken_daemons().is_some();
        host.facts.sandbox != Sandbox::Untested && !has_failed
    });
    // A node whose drain has not finished has not been restarted, so it needs no test.
    let not_restarted = serving(observed, Cordon::Draining);
    let to_uncordon = passed
        .chain(not_restarted)
        .filter(|host| !observed.is_postponed(Action::Uncordon, host.name));
    act_on_hosts(Action::TestSandbox, untested)
        .or_else(|| act_on_hosts(Action::Uncordon, to_uncordon))
}

fn refuse_failed_kubelet(observed: &Observed) -> PhaseResult {
    staying(observed).find_map(|host| {
        let Health::Failed(why) = &host.facts.health else { return None };
        Some(Next::Refuse(Refusal::NotReady(host.name.clone(), why.clone())))
    })
}

fn refuse_failed_sandbox(observed: &Observed) -> PhaseResult {
    serving(observed, Cordon::Drained).find_map(|host| {
        if let Some(pods) = host.facts.broken_daemons() {
            return Some(Next::Refuse(Refusal::BrokenDaemons(host.name.clone(), pods.clone())));
        }
        let error = host.facts.restart_failure()?;
        Some(Next::Refuse(Refusal::NoSandbox(host.name.clone(), error.clone())))
    })
}

fn await_starting(observed: &Observed) -> PhaseResult {
    let starting: Vec<_> = staying(observed)
        .filter(|host| host.facts.health == Health::Starting)
        .map(|host| host.name)
        .collect();
    (!starting.is_empty()).then(|| Next::Wait(format!("{} to become ready", List(&starting))))
}

/// Chooses the nodes to drain. Unfinished drains come first, then nodes that are down anyway. Nodes that are being removed come last, so
/// that they can run evicted pods until then.
pub(super) fn drain(desired: &Desired, observed: &Observed) -> PhaseResult {
    if is_rollout_postponed(observed) {
        return None;
    }
    let names: BTreeSet<_> = observed.hosts.keys().chain(observed.former.keys()).collect();
    let facts_of = |name: &Name| observed.hosts.get(name)?.as_ref();
    let is_outdated =
        |name: &Name| facts_of(name).is_some_and(|facts| facts.files == Files::Outdated);
    let is_serving =
        |name: &Name| facts_of(name).is_some_and(|facts| facts.health == Health::Serving);
    let is_cordoned = |name: &Name| observed.cordon(name) != Cordon::None;

    let is_leaving =
        |name: &Name| observed.is_leaving(name) && !observed.is_postponed(Action::Delete, name);

    let due = names.iter().copied().filter(|name| is_leaving(name) || is_outdated(name));
    let (begun, mut not_begun): (Vec<_>, Vec<_>) = due.partition(|name| is_cordoned(name));
    if begun.is_empty() && not_begun.is_empty() {
        return None;
    }
    not_begun.sort_by_key(|name| (observed.is_leaving(name), is_serving(name)));
    let cordoned = names.iter().filter(|name| is_cordoned(name)).count();
    not_begun.truncate(desired.max_unavailable.saturating_sub(cordoned));
    match act(Action::Drain, begun.into_iter().chain(not_begun)) {
        Some(drain) => test_new_nodes(observed).or(Some(drain)),
        // Other cordoned nodes have used up `max_unavailable`.
        None => refuse_unreachable(observed, is_cordoned),
    }
}

/// Returns true if a refused write has stopped a drain, or keeps a node from taking the pods of the next drained one.
fn is_rollout_postponed(observed: &Observed) -> bool {
    let has_unjoined = staying(observed).any(|host| host.facts.files == Files::Absent);
    let stops = [Action::Drain, Action::Start, Action::Uncordon];
    has_unjoined || stops.into_iter().any(|action| observed.has_postponed(action))
}

/// Tests the new nodes before they are given the pods of a drained node. A node counts as new until its record is written at the end of
/// a run. A missing image is tolerated, because it may reach a new host only after the apply.
fn test_new_nodes(observed: &Observed) -> PhaseResult {
    let new_hosts = || {
        staying(observed).filter(|host| {
            host.facts.owner == Owner::Unfinished && host.facts.files == Files::Current
        })
    };
    let untested = new_hosts().filter(|host| host.facts.sandbox == Sandbox::Untested);
    act_on_hosts(Action::TestSandbox, untested).or_else(|| {
        new_hosts().find_map(|host| {
            let Sandbox::Failed(error) = &host.facts.sandbox else { return None };
            Some(Next::Refuse(Refusal::NoSandboxOnNewNode(host.name.clone(), error.clone())))
        })
    })
}

/// Returns the hosts that answered, except those whose Node object must be deleted.
fn staying(observed: &Observed) -> impl Iterator<Item = SeenHost<'_>> {
    seen_hosts(observed).filter(|host| !observed.is_leaving(host.name))
}

/// Returns the staying hosts that serve with the configured settings, and whose node has this cordon.
fn serving(observed: &Observed, cordon: Cordon) -> impl Iterator<Item = SeenHost<'_>> {
    staying(observed).filter(move |host| {
        host.facts.files == Files::Current
            && host.facts.health == Health::Serving
            && observed.cordon(host.name) == cordon
    })
}
