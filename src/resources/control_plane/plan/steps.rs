//! Prediction of an apply's steps from the configuration and the state, without contacting any host.

use std::collections::{BTreeMap, BTreeSet};

use planner::Kind;
use planner::control_plane::{
    Component, Data, Desired, Facts, InCluster, KeysId, Leader, Leaders, Minors, Node, Observed,
    Part, ProxyState, Refusal, Rotation, Route, Settings, Step, StoredBundle, Version,
    changed_settings, describe_steps, is_sufficient, next, predict, renders_same, starts_same,
};
use planner::health::About;
use planner::host::{Certificates, MachineId, Owner, Unit};
use planner::name::Name;
use tfplugin::value::Value;

use super::postponement;
use super::upgrade::Change;
use crate::drivers::control_plane::{RemoveRetiredCas, SNAPSHOT_STEP, with_generation};
use crate::engine::{ApprovedChanges, steps_of};
use crate::lifecycle::host_resource::instances::old_machines;
use crate::lifecycle::host_resource::{PlannedSteps, possibly_replaced_hosts};
use crate::resources::control_plane::model::{ControlPlaneModel, NodeModel, name, nodes};
use crate::resources::control_plane::spec::desired as specified;
use crate::resources::control_plane::{ControlPlane, Last, PrivateState};

/// Predicts the steps, assuming that every host is reachable and every component is ready. `is_lost` is true if no host has the keys.
/// `recovers` is true if a bundle is expected to bring them. `private` holds the findings of the last refresh.
pub(crate) fn step_plan(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    desired: &Desired,
    (is_lost, recovers): (bool, bool),
    private: &PrivateState,
) -> PlannedSteps<Step, Refusal, Observed> {
    let begun = private.begun.parts();
    let mut observed = observed(prior, planned, desired, (is_lost, recovers), private);
    observed.in_cluster.is_bundle_outdated =
        prior.is_some_and(|it| is_etcd_bundle_outdated(it, planned, desired, private));
    private.remaining.add_to(&mut observed);
    add_begun(&mut observed, &begun);
    if let Some(rotation) = private.key_rotation {
        set_key_rotation(&mut observed, rotation);
    }
    if let Some(before) = prior.and_then(specified).and_then(Result::ok) {
        require_older_keys(&mut observed, &before, desired);
    }
    let apply = |it: &mut Observed, step: &Step| predict(desired, it, step);
    let found = steps_of(observed.clone(), |it| next(desired, it), apply);
    let mut approved = ApprovedChanges::by(&found.steps);
    let others = possibly_replaced_hosts::<ControlPlane>(prior, planned);
    // A removal that is predicted to be postponed may turn out to be possible.
    for key in others.iter().chain(begun.keys()).chain(private.departing.keys()) {
        approved.add(Kind::Remove, [key.as_str()]);
    }
    // A recovery bundle, or a creation that was interrupted, may have a previous service account key.
    if (prior.is_none() || is_lost) && !desired.trusts_previous_account_key {
        approved.add(Kind::Remove, desired.nodes.keys().map(Name::as_str));
    }
    // Only the apply sees whether etcd has objects and their bundle. It writes these keys only to hosts that have none.
    if prior.is_none() || is_lost {
        approved.add(Kind::Restore, desired.nodes.keys().map(Name::as_str));
    }
    PlannedSteps { steps: found.steps, approved, refusal: found.end.refusal(), observed }
}

/// Returns the lines that the plan shows for `steps`, which were predicted from `observed`. Each restart names its reasons.
pub(crate) fn describe(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    desired: &Desired,
    observed: &Observed,
    steps: &[Step],
) -> Vec<String> {
    let before = prior.and_then(specified).and_then(Result::ok);
    let old = prior_machines(prior);
    let prior_name = |key: &Name| {
        let machine = &observed.nodes.get(key)?.seen()?.machine;
        old.iter().find(|it| it.1 == *machine).map(|it| &it.0)
    };
    describe_steps(desired, observed, steps, |key, component| {
        let (Some(before), Some(was)) = (&before, prior_name(key)) else { return Vec::new() };
        let mut reasons = changed_settings(component, (before, was), (desired, key));
        if is_etcd_ca_changed(prior, planned) {
            let is_known = planned.etcd.or_default().ca_certificate.known().is_some();
            reasons.push(if is_known { "the etcd CA changed" } else { "the etcd CA may change" });
        }
        reasons
    })
}

/// Returns the name and machine of each node in the state.
fn prior_machines(prior: Option<&ControlPlaneModel>) -> Vec<(Name, MachineId)> {
    prior
        .into_iter()
        .flat_map(nodes)
        .filter_map(|(key, it)| Some((name(key)?, it.host.known()?.machine())))
        .collect()
}

fn is_etcd_ca_changed(prior: Option<&ControlPlaneModel>, planned: &ControlPlaneModel) -> bool {
    prior.is_some_and(|it| {
        it.etcd.or_default().ca_certificate != planned.etcd.or_default().ca_certificate
    })
}

/// Returns the step that removes retired CAs if the refresh found one, a rotation ends, or a restore may bring one back.
pub(crate) fn retired_cas(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    private: &PrivateState,
) -> Option<String> {
    let prior = prior?;
    let cas = prior.cas();
    let has_rotated = cas.is_managed() || cas.generations.iter().any(|it| it.1 != Value::Known(1));
    let drops_previous = |it: &ControlPlaneModel| it.trust_previous_ca == Value::Known(false);
    let ends = drops_previous(planned) && !drops_previous(prior);
    let is_restored = prior.etcd.or_default().generation != planned.etcd.or_default().generation;
    let was_found = private.common.findings.has(About::RetiredCa);
    (was_found || has_rotated && (ends || is_restored)).then(|| RemoveRetiredCas.to_string())
}

/// Returns true if the bundle in etcd may differ from the wanted one, even if the nodes keep theirs.
fn is_etcd_bundle_outdated(
    prior: &ControlPlaneModel,
    planned: &ControlPlaneModel,
    desired: &Desired,
    private: &PrivateState,
) -> bool {
    if desired.recipients.is_empty() {
        return prior.recovery_bundle.is_known();
    }
    let (was, is) = (prior.etcd.or_default(), planned.etcd.or_default());
    let is_restored = was.generation != is.generation || was.id != is.id;
    is_restored || private.common.findings.has(About::EtcdBundle)
}

/// Returns the step that takes snapshots, if the bundle is sealed again or etcd lacks it. `changes_cas` is true if a CA rotation follows
/// the `steps`.
pub(crate) fn snapshot(
    desired: &Desired,
    steps: &[Step],
    changes_cas: bool,
    private: &PrivateState,
) -> Option<String> {
    let seals = steps.iter().any(|it| matches!(it, Step::StoreBundle { from: None, .. }));
    let is_due = seals || changes_cas || private.common.findings.has(About::EtcdBundle);
    (is_due && !desired.recipients.is_empty()).then(|| SNAPSHOT_STEP.to_owned())
}

/// Replaces the keyring that follows from the state by the observed one. They differ after an interrupted apply.
fn set_key_rotation(observed: &mut Observed, rotation: Rotation) {
    for node in observed.nodes.values_mut().chain(observed.former.values_mut()) {
        if let Node::Seen(facts) = node
            && facts.keys.is_some()
        {
            facts.rotation = rotation;
        }
    }
}

/// Marks the API servers as outdated if a restore may bring back Secrets whose keys they no longer load.
fn require_older_keys(observed: &mut Observed, before: &Desired, desired: &Desired) {
    for node in observed.nodes.values_mut() {
        if let Node::Seen(facts) = node
            && !facts.rotation.needs_rewrite(before)
            && facts.rotation.needs_rewrite(desired)
            && 1 < facts.rotation.active.encryption_key
            && let Some(running) = &mut facts.part_mut(Component::ApiServer).running
        {
            running.is_current = false;
        }
    }
}

/// Adds the hosts on which an interrupted apply began to set up a node as former nodes, unless they are desired again.
fn add_begun(observed: &mut Observed, begun: &BTreeMap<String, NodeModel>) {
    for (key, node) in begun {
        let (Some(name), Some(host)) = (name(key), node.host.known()) else { continue };
        let facts = Facts { owner: Owner::Unfinished, ..Facts::new(host.machine()) };
        let mut wanted = observed.nodes.values().filter_map(Node::seen);
        if !wanted.any(|it| it.machine == facts.machine) {
            observed.former.entry(name).or_insert_with(|| Node::Seen(Box::new(facts)));
        }
    }
}

fn observed(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    desired: &Desired,
    (is_lost, recovers): (bool, bool),
    private: &PrivateState,
) -> Observed {
    let before = prior.and_then(specified).and_then(Result::ok);
    let old = prior_machines(prior);
    let sans = |model: &ControlPlaneModel| {
        crate::resources::control_plane::model::endpoints::certificates(model)
            .into_known()
            .map(|it| it.extra_sans)
    };
    let has_same_sans = before.as_ref().is_some_and(|it| it.metrics == desired.metrics)
        && prior.is_some_and(|it| sans(it) == sans(planned) && it.endpoint == planned.endpoint);
    let replaced = old_machines::<ControlPlane>(prior, planned);
    let goes_back = Change::of(prior, planned).is_some_and(|it| it.is_way_back());
    // A replaced machine is empty. If no machine stays, `is_lost` describes the nodes instead.
    let is_empty =
        |key: &Name| !is_lost && replaced.len() < old.len() && replaced.contains(key.as_str());
    let facts = |key: &Name, machine: MachineId| {
        let was = old.iter().find(|it| it.1 == machine && !is_empty(&it.0)).map(|it| &it.0);
        let mut facts = Facts::new(machine);
        if let (Some(before), Some(was)) = (&before, was) {
            set_healthy(&mut facts, (before, was), (desired, key));
            set_last_members(&mut facts, private, was);
            if goes_back {
                set_restored(&mut facts, desired);
            } else if let Some(last) =
                private.last.get(was.as_str()).filter(|_| !private.common.findings.is_empty())
            {
                set_last_version(&mut facts, last, desired);
            }
            if is_etcd_ca_changed(prior, planned) {
                facts
                    .parts
                    .iter_mut()
                    .flat_map(|it| &mut it.running)
                    .for_each(|it| it.is_current = false);
            }
            // The step that issues certificates also gives `service_endpoints` to the renewal service.
            if before.service_endpoints != desired.service_endpoints {
                facts.certificates = desired.outdated_renewal();
            }
            if !has_same_sans || before.nodes.get(was) != desired.nodes.get(key) {
                facts.certificates = Certificates::OtherNames;
            }
            facts.bundle = match prior.map(|it| &it.recovery_bundle) {
                Some(Value::Known(_)) if private.common.findings.has(About::Bundle) => {
                    StoredBundle::Stale
                }
                Some(Value::Known(_)) if before.recipients == desired.recipients => {
                    StoredBundle::Current(String::new())
                }
                Some(Value::Known(_)) => StoredBundle::Stale,
                _ => StoredBundle::Absent,
            };
            if is_lost {
                facts.keys = None;
            }
            // A recovery bundle may contain the unmanaged keys, so the apply compares them.
            let is_recovered = is_lost
                && recovers
                && (desired.rotations.encryption_key != 1
                    || private.key_rotation.is_some_and(|it| 0 < it.revision));
            facts.unmanaged =
                private.unmanaged.get(was.as_str()).filter(|_| !is_recovered).cloned();
        }
        Node::Seen(Box::new(facts))
    };
    let wanted = nodes(planned).filter_map(|(key, it)| {
        let name = name(key)?;
        let node = facts(&name, it.host.known()?.machine());
        Some((name, node))
    });
    let wanted: BTreeMap<Name, Node> = wanted.collect();
    let stays =
        |it: &MachineId| wanted.values().filter_map(Node::seen).any(|facts| facts.machine == *it);
    let former = old.iter().filter(|it| !stays(&it.1));
    let former = former.map(|(key, machine)| (key.clone(), facts(key, machine.clone())));
    // The plan does not know the leader, and assumes that it is the first node.
    let leader = || old.first().map_or(Leader::Vacant, |it| leader(&it.1, &wanted));
    let mut former: BTreeMap<_, _> = former.collect();
    stop_unreachable(&mut former, private);
    Observed {
        former,
        balanced: postponement::balanced(prior, private).filter(|_| !is_lost),
        is_known: prior.is_some(),
        data: if prior.is_some() { Data::Present } else { Data::Absent },
        leaders: prior.map(|_| Leaders { controller_manager: leader(), scheduler: leader() }),
        cutover: None,
        applied_minor: before.as_ref().map(Desired::minor),
        has_upgrade_snapshot: false,
        in_cluster: InCluster::default(),
        has_admins: prior.map(|_| !private.common.findings.has(About::Binding)),
        recovery: recovers.then(|| KeysId(String::new())),
        failed: BTreeMap::new(),
        nodes: wanted,
    }
}

fn leader(machine: &MachineId, nodes: &BTreeMap<Name, Node>) -> Leader {
    let is_machine = |node: &Node| node.seen().is_some_and(|it| it.machine == *machine);
    let found = nodes.iter().find(|(_, it)| is_machine(it));
    found.map_or(Leader::Other, |(name, _)| Leader::Node(name.clone()))
}

/// Fills in the facts of a healthy node that runs the spec `before`, compared with the spec `now`.
fn set_healthy(facts: &mut Facts, before: (&Desired, &Name), now: (&Desired, &Name)) {
    let version = before.0.version;
    facts.owner = Owner::Ours { is_current: true };
    facts.keys = Some(KeysId(String::new()));
    (facts.is_begun, facts.minors) = (true, Minors::all(before.0.minor()));
    facts.rotation = Rotation::finished(before.0);
    facts.installed = BTreeSet::from([version]);
    facts.certificates = Certificates::Good;
    let settings = |is_current| Some(Settings { version, is_current });
    facts.socket = before.0.nodes.get(before.1).map(|it| before.0.socket(*it));
    let members = &before.0.etcd.endpoints;
    facts.etcd_servers = (*members != now.0.etcd.endpoints).then(|| members.clone());
    let preferred =
        |(it, key): (&Desired, &Name)| it.nodes.get(key).map(|at| it.preferred_members(*at));
    facts.proxy = match before.0.route {
        Route::Direct => ProxyState::Absent,
        Route::Proxy if preferred(before) == preferred(now) => ProxyState::Current,
        Route::Proxy => ProxyState::Outdated,
    };
    // The planner decides whether other etcd members require a restart, and a restore starts the components by itself.
    let equivalent = now.0.with_members(members);
    let generation = before.0.etcd.generation.min(now.0.etcd.generation);
    let equivalent = with_generation(&equivalent, generation).unwrap_or(equivalent);
    for component in Component::ALL {
        let on_disk = settings(renders_same(*component, before, now));
        let running = settings(starts_same(*component, before, (&equivalent, now.1)));
        let part = Part { unit: Unit::Running, on_disk, running };
        *facts.part_mut(*component) = part;
    }
}

/// Marks the components as stopped by the restore of the snapshot from before an upgrade.
fn set_restored(facts: &mut Facts, desired: &Desired) {
    (facts.minors.recorded, facts.minors.running) = (Some(desired.minor()), None);
    for part in &mut facts.parts {
        (part.unit, part.running) = (Unit::Stopped, None);
    }
}

/// Replaces the version in the state by the one that an interrupted apply has left, if this apply is going to change that.
fn set_last_version(facts: &mut Facts, last: &Last, desired: &Desired) {
    let version = last.version.parse::<Version>().ok().filter(|it| *it != desired.version);
    let minors = last.minors.filter(|it| it.written() <= Some(desired.minor()));
    if let Some((version, minors)) = version.zip(minors)
        && version.check_change(desired.version).is_ok()
    {
        facts.minors = minors;
        facts.parts.iter_mut().flat_map(|it| &mut it.running).for_each(|it| it.version = version);
    }
}

/// Replaces the etcd members that follow from the state by those with which the API server of the node `key` was last seen.
fn set_last_members(facts: &mut Facts, private: &PrivateState, key: &Name) {
    let Some(last) = private.last.get(key.as_str()) else { return };
    if last.uses_proxy {
        facts.etcd_servers = None;
    } else if let Some(list) = &last.etcd_servers {
        facts.etcd_servers = list.iter().map(|it| it.parse().ok()).collect();
    }
}

/// Marks the departing nodes that did not answer in the last refresh as stopped, because no restart can rely on them.
fn stop_unreachable(former: &mut BTreeMap<Name, Node>, private: &PrivateState) {
    for (key, node) in former {
        if let Node::Seen(facts) = node
            && private.unreachable.contains(key.as_str())
        {
            for part in &mut facts.parts {
                (part.unit, part.running) = (Unit::Stopped, None);
            }
        }
    }
}

/// Returns true if no component of the node needs a restart to go from the settings of `before` to those of `now`.
pub(crate) fn is_alike(before: &Desired, now: &Desired, key: &Name, uses_proxy: bool) -> bool {
    let members = &before.etcd.endpoints;
    let at = now.nodes.get(key);
    let equivalent = now.with_members(members);
    at.is_some_and(|it| uses_proxy || is_sufficient(members, &now.etcd.endpoints, it.address))
        && Component::ALL.iter().all(|it| starts_same(*it, (before, key), (&equivalent, key)))
}
