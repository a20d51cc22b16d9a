//! Repair of unhealthy nodes by a start, a reconfiguration or a rollback. This precedes all other changes.

use super::PhaseResult;
use super::redundancy::bars_restart;
use crate::Next;
use crate::control_plane::ClusterWork;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::version::Version;
use crate::control_plane::observed::Facts;
use crate::control_plane::observed::view::View;
use crate::control_plane::refusal::Refusal;
use crate::control_plane::steps::Step;
use crate::host::{Certificates, Unit};
use crate::name::Name;

/// The two components that depend on the API server of their node.
pub(crate) const CONTROLLERS: [Component; 2] = [Component::ControllerManager, Component::Scheduler];

/// Returns the next repair. API servers come first, because the other components depend on them.
pub(crate) fn next(view: &View) -> PhaseResult {
    // Missing or invalid certificates come first: no client accepts them, and replacing them needs no restart.
    let is_refused =
        |it: &Facts| matches!(it.certificates, Certificates::Missing | Certificates::Invalid);
    let refused = view.names_of(|it| takes_part(it) && is_refused(it));
    if !refused.is_empty() {
        return Some(Next::Act(Step::IssueCertificates { hosts: refused }));
    }
    // An API server needs its proxy to become ready, and the proxy may know none of the members after a restore.
    let hosts = view.names_of(|it| takes_part(it) && it.is_proxy_due(view.desired));
    if !hosts.is_empty() {
        return Some(Next::Act(Step::UpdateProxy { hosts }));
    }
    // A barred rollback must not keep a new node from joining, because that node may lift the bar.
    let can_heal = |name: &Name, it: &Facts| {
        takes_part(it) && it.serves() && !is_rollback_barred(view, name, it)
    };
    heal(view, &[Component::ApiServer], |_, it| takes_part(it))
        .or_else(|| replace_harmful_settings(view))
        .or_else(|| heal(view, &CONTROLLERS, can_heal))
}

/// Gives the desired settings to an API server that is of no use to clients. It has none to lose, so this waits neither for a leader nor
/// for other API servers.
fn replace_harmful_settings(view: &View) -> PhaseResult {
    let mut failing = view.seen().filter(|(name, it)| {
        it.is_failing && takes_part(it) && !view.observed.failed.contains_key(*name)
    });
    failing.find_map(|(name, facts)| {
        let version = repair_version(view, facts, Component::ApiServer);
        // After a manual edit of the unit, the process may have other settings than the provider gave it.
        let part = facts.part(Component::ApiServer);
        let is_outdated = part.runs_other(version) || !part.is_on_disk(version);
        is_outdated.then(|| Next::Act(reconfigure(name, facts, Component::ApiServer, version)))
    })
}

/// Returns true if a controller hangs with new settings, and the API server, which a rollback also restarts, must not be taken down.
pub(crate) fn is_rollback_barred(view: &View, name: &Name, facts: &Facts) -> bool {
    let hangs = CONTROLLERS.iter().any(|it| facts.part(*it).unit == Unit::Stuck);
    hangs && facts.previous.is_some() && bars_restart(view, name, facts)
}

/// Restores the administrators' binding if it was deleted. Without it the provider cannot read the leader leases, so every restart would
/// wait.
pub(crate) fn administrators(view: &View) -> PhaseResult {
    if view.has_postponed(ClusterWork::Bindings) {
        return None;
    }
    let can_bind = |it: &Facts| it.serves() && it.keys.is_some();
    let (on, _) = view.seen().find(|(_, it)| can_bind(it))?;
    let is_gone = view.observed.has_admins == Some(false);
    is_gone.then(|| Next::Act(Step::BindAdmins { on: on.clone() }))
}

/// Returns true if the node belongs to this control plane and its start has been requested.
fn takes_part(facts: &Facts) -> bool {
    facts.is_begun && facts.owner.is_us()
}

/// Returns the next step that makes the components `of` ready on the nodes that `is_selected` selects.
fn heal(view: &View, of: &[Component], is_selected: impl Fn(&Name, &Facts) -> bool) -> PhaseResult {
    let is_degraded = |it: &Facts| of.iter().any(|which| it.part(*which).unit != Unit::Running);
    let degraded: Vec<_> =
        view.seen().filter(|(name, it)| is_selected(name, it) && is_degraded(it)).collect();
    for (name, facts) in &degraded {
        if let Some(decision) = of.iter().find_map(|it| repair(view, name, facts, *it)) {
            return Some(decision);
        }
    }
    let is_down = |it: &Facts| of.iter().any(|which| it.part(*which).unit.is_down());
    let down: Vec<_> = degraded.iter().filter(|(_, it)| is_down(it)).collect();
    if !down.is_empty() {
        let is_any = |which: &Component| down.iter().any(|(_, it)| it.part(*which).unit.is_down());
        let components = of.iter().copied().filter(is_any).collect();
        let hosts = down.into_iter().map(|(name, _)| (*name).clone()).collect();
        return Some(Next::Act(Step::Start { hosts, components }));
    }
    let of_unit = |unit: Unit| {
        degraded.iter().find_map(|(name, it)| {
            Some((*name, *of.iter().find(|which| it.part(**which).unit == unit)?))
        })
    };
    if let Some((name, component)) = of_unit(Unit::Stuck) {
        return Some(Next::Act(Step::Restart { host: name.clone(), component }));
    }
    let (name, component) = of_unit(Unit::Starting)?;
    Some(Next::Wait(format!("{component} on {name} to become ready")))
}

/// Returns the repair for a component that needs more than a start. A component that hangs with new settings is rolled back. Otherwise
/// it gets the desired settings, which may fix it.
fn repair(view: &View, name: &Name, facts: &Facts, component: Component) -> PhaseResult {
    let part = facts.part(component);
    if matches!(part.unit, Unit::Running | Unit::Starting) {
        return None;
    }
    let host = || name.clone();
    if let Some(version) = facts.previous
        && part.unit == Unit::Stuck
    {
        // A rollback also restarts the API server, which may be the last one that is ready.
        let is_barred = facts.serves() && view.is_last(name);
        return Some(if is_barred {
            Next::Refuse(Refusal::WouldStopLast(host()))
        } else {
            Next::Act(Step::Rollback { host: host(), version })
        });
    }
    // This run has rolled the node back, so it keeps its previous settings.
    if view.observed.failed.contains_key(name) && part.on_disk.is_some() {
        return None;
    }
    let version = repair_version(view, facts, component);
    if part.is_on_disk(version) && !part.runs_other(version) {
        return None;
    }
    // A controller must not stop emulating the old version before its API server does.
    let is_early = facts.minors.running.is_some_and(|it| it < view.desired.minor_of(version));
    if component != Component::ApiServer && is_early && part.on_disk.is_some() {
        return None;
    }
    Some(Next::Act(reconfigure(name, facts, component, version)))
}

/// Returns the next step towards restarting a component with the desired settings and this version.
fn reconfigure(name: &Name, facts: &Facts, component: Component, version: Version) -> Step {
    if !facts.installed.contains(&version) {
        return Step::InstallRelease { hosts: vec![name.clone()], version };
    }
    // Controllers must not be newer than their API server, so they go back with it.
    let mut components = facts.newer_than(version);
    components.retain(|it| component == Component::ApiServer && *it != component);
    components.push(component);
    Step::Reconfigure { host: name.clone(), components, version }
}

/// Returns the version for a repaired component. A repair may install any desired version except a newer minor version, which needs a
/// rolling upgrade. Controllers get no later version than the API server of their node.
fn repair_version(view: &View, facts: &Facts, component: Component) -> Version {
    let (server, wanted) = (facts.part(Component::ApiServer), view.desired.version);
    if component != Component::ApiServer
        && let Some(running) = server.running
    {
        return running.version.min(wanted);
    }
    let others = facts.parts.iter().filter_map(|it| it.on_disk).map(|it| it.version).min();
    let own = facts.part(component).on_disk.map(|it| it.version).or(others);
    let own = own.unwrap_or_else(|| view.joining_version());
    if wanted.minor <= own.minor { wanted } else { own }
}
