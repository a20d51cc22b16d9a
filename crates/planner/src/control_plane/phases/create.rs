//! The creation of a control plane. It requires that all hosts are reachable.

use super::rescue::CONTROLLERS;
use super::{
    PhaseResult, all_hosts, differ, recovery_bundle, remove_nodes, strays, unusable_bundle,
};
use crate::Next;
use crate::control_plane::ClusterWork;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::version::Version;
use crate::control_plane::observed::view::View;
use crate::control_plane::observed::{Data, Facts};
use crate::control_plane::refusal::Refusal;
use crate::control_plane::steps::Step;
use crate::host::{Certificates, Owner, Unit};
use crate::name::Name;

/// Returns the next step of a creation: ownership, certificates, files, API servers, the administrators' binding, controllers, and
/// finally the record that marks the creation as complete.
pub(crate) fn next(view: &View) -> Next<Step, Refusal> {
    let observed = view.observed;
    let unobserved: Vec<_> =
        view.node_views.iter().filter(|it| it.facts.is_none()).map(|it| it.name.clone()).collect();
    if !unobserved.is_empty() {
        return Next::Refuse(Refusal::StateUnknown(unobserved));
    }
    if let Some(obstacle) = &observed.cutover {
        return Next::Refuse(Refusal::Cutover(obstacle.clone()));
    }
    let is_begun = all_hosts(observed).any(|(_, it)| it.owner.is_us() && it.is_begun);
    // A host that has the keys of the existing data may continue with that data. A former node may have been started and then lost its
    // keys.
    let holds = |it: &Facts| it.owner.is_us() && it.is_begun && it.keys.is_some();
    let recovers = observed.recovery.is_some() && !all_hosts(observed).any(|(_, it)| holds(it));
    if !is_begun && !recovers {
        let unusable = unusable_bundle(observed);
        match observed.data {
            Data::Absent => {}
            // An adoption replaces the CAs, so a user who has a bundle must decline it first.
            Data::Adoptable if unusable.is_none() || view.desired.recipients.is_empty() => {}
            Data::Present | Data::Adoptable => {
                return Next::Refuse(
                    unusable.unwrap_or_else(|| Refusal::ForeignData(prefix(view))),
                );
            }
            Data::Unknown => {
                return Next::Wait(format!(
                    "etcd to report whether it has objects below {}",
                    prefix(view)
                ));
            }
        }
    }
    if let Some(refusal) = differ(observed) {
        return Next::Refuse(refusal);
    }
    let hosts = strays(view);
    if !hosts.is_empty() {
        return Next::Act(Step::CleanUp { hosts });
    }
    let hosts: Vec<_> = view.seen().collect();
    let version = view.desired.version;
    let bare = view.names_of(|it| it.owner == Owner::Unfinished && it.keys.is_none());
    let are_claimed = hosts.iter().all(|(_, it)| it.owner.is_us());
    if recovers && are_claimed && !bare.is_empty() {
        return Next::Act(Step::Recover { hosts: bare });
    }
    if let Some(step) = prepare_hosts(view, &hosts, version) {
        return Next::Act(step);
    }
    servers(view, &hosts, version)
        .or_else(|| administrators(view))
        .or_else(|| controllers(view, version))
        // No client uses the control plane yet, so the load balancers do not matter.
        .or_else(|| remove_nodes::next(view, |_| false))
        .or_else(|| recovery_bundle::next(view).map(Next::Act))
        .unwrap_or_else(|| {
            let hosts = view.names_of(|it| !matches!(it.owner, Owner::Ours { .. }));
            if hosts.is_empty() { Next::Done } else { Next::Act(Step::Record { hosts }) }
        })
}

fn prefix(view: &View) -> String {
    view.desired.etcd_prefix.to_string()
}

/// Returns the next step that prepares hosts for their first start, both at creation and when nodes join.
pub(crate) fn prepare_hosts(
    view: &View,
    hosts: &[(&Name, &Facts)],
    version: Version,
) -> Option<Step> {
    let names_of = |is_it: &dyn Fn(&Facts) -> bool| -> Option<Vec<Name>> {
        let names: Vec<_> =
            hosts.iter().filter(|(_, it)| is_it(it)).map(|(name, _)| (*name).clone()).collect();
        (!names.is_empty()).then_some(names)
    };
    if let Some(hosts) = names_of(&|it| it.owner == Owner::Unowned) {
        return Some(Step::TakeOwnership { hosts });
    }
    let is_bare = |it: &Facts| {
        it.keys.is_none() || !matches!(it.certificates, Certificates::Good | Certificates::Due)
    };
    if let Some(hosts) = names_of(&is_bare) {
        return Some(Step::IssueCertificates { hosts });
    }
    if let Some(hosts) = names_of(&|it| it.is_proxy_due(view.desired)) {
        return Some(Step::UpdateProxy { hosts });
    }
    if let Some(hosts) = names_of(&|it| !it.installed.contains(&version)) {
        return Some(Step::InstallRelease { hosts, version });
    }
    let is_ready = |facts: &Facts| facts.parts.iter().all(|it| it.is_on_disk(version));
    names_of(&|it| !is_ready(it)).map(|hosts| Step::Prepare { hosts, version })
}

/// Starts all API servers concurrently. A ready API server is not restarted while another one is not ready.
fn servers(view: &View, hosts: &[(&Name, &Facts)], version: Version) -> PhaseResult {
    let down = view.names_of(|it| it.part(Component::ApiServer).unit.is_down());
    if !down.is_empty() {
        return Some(Next::Act(Step::Begin { hosts: down }));
    }
    let unit = |it: &Facts| it.part(Component::ApiServer).unit;
    let stale = |it: &&(&Name, &Facts)| stale(it.0, it.1, version);
    let (served, away): (Vec<_>, Vec<_>) =
        hosts.iter().partition(|(_, it)| unit(it) == Unit::Running);
    if let Some(step) = away.iter().find_map(stale) {
        return Some(Next::Act(step));
    }
    if let Some((name, _)) = away.iter().find(|(_, it)| unit(it) == Unit::Stuck) {
        let host = (*name).clone();
        return Some(Next::Act(Step::Restart { host, component: Component::ApiServer }));
    }
    if let Some((name, _)) = away.first() {
        return Some(Next::Wait(format!("the API server on {name} to become ready")));
    }
    served.iter().find_map(stale).map(Next::Act)
}

/// Returns the step that restarts components which an earlier attempt started with a different spec.
fn stale(name: &Name, facts: &Facts, version: Version) -> Option<Step> {
    let components = facts.which(|it| it.runs_other(version));
    let host = name.clone();
    (!components.is_empty()).then_some(Step::Reconfigure { host, components, version })
}

fn administrators(view: &View) -> PhaseResult {
    if view.has_postponed(ClusterWork::Bindings) {
        return None;
    }
    match view.observed.has_admins {
        Some(true) => None,
        None => Some(Next::Wait("an API server to answer".to_owned())),
        Some(false) => {
            let (on, _) = view.seen().next()?;
            Some(Next::Act(Step::BindAdmins { on: on.clone() }))
        }
    }
}

fn controllers(view: &View, version: Version) -> PhaseResult {
    let is_down = |it: &Facts| CONTROLLERS.iter().any(|c| it.part(*c).unit.is_down());
    let hosts = view.names_of(is_down);
    if !hosts.is_empty() {
        return Some(Next::Act(Step::Start { hosts, components: CONTROLLERS.to_vec() }));
    }
    for (name, facts) in view.seen() {
        if let Some(step) = stale(name, facts, version) {
            return Some(Next::Act(step));
        }
        let of = |unit: Unit| CONTROLLERS.into_iter().find(|it| facts.part(*it).unit == unit);
        if let Some(component) = of(Unit::Stuck) {
            return Some(Next::Act(Step::Restart { host: name.clone(), component }));
        }
        if let Some(component) = of(Unit::Starting) {
            return Some(Next::Wait(format!("{component} on {name} to become ready")));
        }
    }
    // The load balancers and the kubelets come after this resource, and may be what an election needs.
    if view.has_postponed(ClusterWork::Election) || view.observed.in_cluster.is_election_overdue {
        return None;
    }
    let missing = view.observed.leaders.as_ref()?.missing()?;
    Some(Next::Wait(format!("a {missing} to be elected leader")))
}
