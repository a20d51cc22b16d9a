//! What an apply would do, from the configuration and the state alone.

use std::collections::{BTreeMap, BTreeSet};

use planner::Kind;
use planner::host::{Certificates, MachineId, Owner, Unit};
use planner::kubernetes::{
    Component, Data, Desired, Facts, Keyring, KeysId, Layout, Leader, Leaders, Node, Observed,
    Part, Refusal, Rotation, Settings, Step, StoredBundle, UnmanagedEncryption, Version,
    VersionError, files, next, predict, read_at_start, service,
};
use planner::name::Name;
use tfplugin::value::Value;

use super::model::{ControlPlaneModel, NodeModel, name, nodes};
use super::spec::desired as specified;
use super::{ControlPlane, PrivateState};
use crate::actions::kubernetes::{RETIRED_CA_DRIFT, RemoveRetiredCas, is_binding_drift};
use crate::engine::{ApprovedChanges, steps_of};
use crate::resources::host_resource::{PlannedSteps, may_be_others};

/// As if every host answered and every component served. `is_lost`: but that none has the keys. `private` has what the last
/// refresh found on the nodes.
pub(super) fn step_plan(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    desired: &Desired,
    is_lost: bool,
    private: &PrivateState,
) -> PlannedSteps<Step, Refusal, Observed> {
    let begun = private.begun.parts();
    let mut observed = observed(prior, planned, desired, is_lost, &private.unmanaged);
    add_begun(&mut observed, &begun);
    if let Some(rotation) = private.key_rotation {
        set_key_rotation(&mut observed, rotation);
    }
    let apply = |it: &mut Observed, step: &Step| predict(desired, it, step);
    let found = steps_of(observed.clone(), |it| next(desired, it), apply);
    let mut approved = ApprovedChanges::by(&found.steps);
    let others = may_be_others::<ControlPlane>(prior, planned);
    for key in others.iter().chain(begun.keys()) {
        approved.add(Kind::Remove, [key.as_str()]);
    }
    // A recovery bundle, or a creation that was interrupted, may have a previous service account key.
    if (prior.is_none() || is_lost) && !desired.trusts_previous_account_key {
        approved.add(Kind::Remove, desired.nodes.keys().map(Name::as_str));
    }
    PlannedSteps { steps: found.steps, approved, refusal: found.end.refusal(), observed }
}

/// Returns the step that removes retired CAs if the refresh found one, a rotation ends, or a restore may bring one back.
pub(super) fn retired_cas(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
) -> Option<String> {
    let prior = prior?;
    let cas = prior.cas();
    let has_rotated = cas.is_managed() || cas.generations.iter().any(|it| it.1 != Value::Known(1));
    let drops_previous = |it: &ControlPlaneModel| it.trust_previous_ca == Value::Known(false);
    let ends = drops_previous(planned) && !drops_previous(prior);
    let is_restored = prior.etcd.or_default().generation != planned.etcd.or_default().generation;
    let was_found = prior.drift.or_default().iter().any(|it| it == RETIRED_CA_DRIFT);
    (was_found || has_rotated && (ends || is_restored)).then(|| RemoveRetiredCas.to_string())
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

/// Hosts on which an apply that was stopped has begun a node, unless they are wanted again.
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

/// What can be refused while it is not known where all nodes are to be.
pub(super) fn early(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
) -> Option<VersionError> {
    let version = |it: &ControlPlaneModel| it.version.known()?.parse::<Version>().ok();
    version(prior?)?.check_upgrade(version(planned)?).err()
}

fn observed(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    desired: &Desired,
    is_lost: bool,
    unmanaged: &BTreeMap<String, UnmanagedEncryption>,
) -> Observed {
    let before = prior.and_then(specified).and_then(Result::ok);
    let old: Vec<(Name, MachineId)> = prior
        .into_iter()
        .flat_map(nodes)
        .filter_map(|(key, it)| Some((name(key)?, it.host.known()?.machine())))
        .collect();
    let sans = |it: &ControlPlaneModel| it.certificates.known().map(|it| it.extra_sans.clone());
    let has_same_sans = before.as_ref().is_some_and(|it| it.metrics == desired.metrics)
        && prior.is_some_and(|it| sans(it) == sans(planned) && it.endpoint == planned.endpoint);
    let facts = |key: &Name, machine: MachineId| {
        let was = old.iter().find(|it| it.1 == machine).map(|it| &it.0);
        let mut facts = Facts::new(machine);
        if let (Some(before), Some(was)) = (&before, was) {
            serving(&mut facts, (before, was), (desired, key));
            if prior.is_some_and(|it| {
                it.etcd.or_default().ca_certificate != planned.etcd.or_default().ca_certificate
            }) {
                facts
                    .parts
                    .iter_mut()
                    .flat_map(|it| &mut it.running)
                    .for_each(|it| it.is_current = false);
            }
            if !has_same_sans || before.nodes.get(was) != desired.nodes.get(key) {
                facts.certificates = Certificates::OtherNames;
            }
            facts.bundle = match prior.map(|it| &it.recovery_bundle) {
                Some(Value::Known(_)) if prior.is_some_and(super::recovery::is_outdated) => {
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
            // A bundle may have those keys: the apply compares them.
            let is_recovered =
                is_lost && !planned.recover_from.is_null() && desired.rotations.encryption_key != 1;
            facts.unmanaged = unmanaged.get(was.as_str()).filter(|_| !is_recovered).cloned();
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
    let may_recover = (prior.is_none() || is_lost) && !planned.recover_from.is_null();
    // Who leads is not known: the first one, most likely.
    let leader = || old.first().map_or(Leader::Vacant, |it| leader(&it.1, &wanted));
    Observed {
        former: former.collect(),
        is_known: prior.is_some(),
        data: if prior.is_some() { Data::Present } else { Data::Absent },
        leaders: prior.map(|_| Leaders { controller_manager: leader(), scheduler: leader() }),
        has_admins: prior.map(|it| {
            let mut drift = it.drift.known().into_iter().flatten();
            !drift.any(|it| is_binding_drift(it))
        }),
        recovery: may_recover.then(|| KeysId(String::new())),
        failed: BTreeMap::new(),
        nodes: wanted,
    }
}

fn leader(machine: &MachineId, nodes: &BTreeMap<Name, Node>) -> Leader {
    let is_it = |it: &Node| it.seen().is_some_and(|it| it.machine == *machine);
    let found = nodes.iter().find(|(_, it)| is_it(it));
    found.map_or(Leader::Other, |(name, _)| Leader::Node(name.clone()))
}

/// A node as the state has it.
fn serving(facts: &mut Facts, before: (&Desired, &Name), now: (&Desired, &Name)) {
    let version = before.0.version;
    facts.owner = Owner::Ours { is_current: true };
    facts.keys = Some(KeysId(String::new()));
    facts.is_begun = true;
    facts.rotation = Rotation::finished(before.0);
    facts.installed = BTreeSet::from([version]);
    facts.certificates = Certificates::Good;
    let settings = |is_current| Some(Settings { version, is_current });
    let grown = now.0.nodes.get(now.1).and_then(|it| now.0.with_first_member(*it));
    for component in Component::ALL {
        let on_disk = settings(is_same(*component, before, now, |_, it| it));
        let starts_alike = |it: &Desired| is_same(*component, before, (it, now.1), read_at_start);
        // What runs may have been started before etcd grew.
        let running = settings(starts_alike(now.0) || grown.as_ref().is_some_and(starts_alike));
        let part = Part { unit: Unit::Running, on_disk, running };
        *facts.part_mut(*component) = part;
    }
}

/// Whether all components of a node would be started alike.
pub(super) fn is_alike(before: &Desired, now: &Desired, key: &Name) -> bool {
    Component::ALL.iter().all(|it| is_same(*it, (before, key), (now, key), read_at_start))
}

/// Whether the unit of this component is the same, and what `counts` of its files.
fn is_same(
    component: Component,
    before: (&Desired, &Name),
    now: (&Desired, &Name),
    counts: for<'a> fn(&str, &'a [u8]) -> &'a [u8],
) -> bool {
    let rendered = |(desired, key): (&Desired, &Name)| {
        // The root is the same for both.
        let at = Layout::new(&desired.name, "").ok()?;
        let placement = *desired.nodes.get(key)?;
        let unit = service(desired, component, placement, before.0.version, &at);
        let files =
            files(desired, component, placement, &at, &Keyring::default()).into_iter().map(|it| {
                let content = counts(&it.path, it.content.as_bytes()).to_vec();
                (it.path, content)
            });
        // It is in the file with the keys, which only nodes have.
        let kms = desired.kms.clone().filter(|_| desired.needs_key(component));
        Some((unit, files.collect::<Vec<_>>(), kms))
    };
    match (rendered(before), rendered(now)) {
        (Some(before), Some(now)) => before == now,
        _ => false,
    }
}
