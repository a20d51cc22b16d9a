//! Simulation of steps for the Terraform plan. An apply never relies on it, and observes the hosts again after each step.

use super::Step;
use crate::control_plane::desired::Desired;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::version::Version;
use crate::control_plane::files::etcd_proxy::ProxyState;
use crate::control_plane::observed::{
    Data, Facts, KeysId, Leader, Leaders, Node, Observed, Part, Settings, StoredBundle,
};
use crate::control_plane::phases::all_hosts;
use crate::control_plane::phases::key_rotation::{Phase, Rotation};
use crate::control_plane::phases::minor_versions::Minors;
use crate::host::{Certificates, Owner, Unit};
use crate::name::Name;

/// Updates an observation as if the step had succeeded and its components had become ready.
pub fn predict(desired: &Desired, observed: &mut Observed, step: &Step) {
    match step {
        Step::TakeOwnership { hosts } => on(observed, hosts, |it| it.owner = Owner::Unfinished),
        Step::CleanUp { hosts } | Step::Destroy { hosts, .. } => {
            on(observed, hosts, clean);
            former(observed, hosts);
        }
        Step::Reset { hosts } => on(observed, hosts, clean),
        Step::Recover { hosts } => {
            let keys = observed.recovery.clone();
            on(observed, hosts, |it| it.keys.clone_from(&keys));
        }
        Step::IssueCertificates { hosts } => {
            let keys = observed.nodes.values().find_map(|it| it.seen()?.keys.clone());
            let keys = keys.unwrap_or_else(|| KeysId(String::new()));
            on(observed, hosts, |it| {
                it.certificates = Certificates::Good;
                it.keys.get_or_insert_with(|| keys.clone());
            });
        }
        Step::UpdateProxy { hosts } => on(observed, hosts, |it| it.proxy = ProxyState::Current),
        Step::InstallRelease { hosts, version } => on(observed, hosts, |it| {
            it.installed.insert(*version);
        }),
        Step::Prepare { hosts, version } => on(observed, hosts, |facts| {
            put(desired, facts, Component::ALL, *version);
            let absent = facts.parts.iter_mut().filter(|it| it.unit == Unit::Absent);
            absent.for_each(|it| it.unit = Unit::Stopped);
        }),
        Step::Begin { hosts } => {
            on(observed, hosts, begin);
            observed.data = Data::Present;
            observed.has_admins.get_or_insert(false);
        }
        Step::Join { hosts } => on(observed, hosts, begin),
        Step::BindAdmins { .. } => observed.has_admins = Some(true),
        Step::Start { hosts, components } => {
            on(observed, hosts, |it| run(it, components));
            elect_leaders(observed, hosts, components);
        }
        Step::Restart { host, component } => {
            on(observed, std::slice::from_ref(host), |it| run(it, &[*component]));
        }
        Step::Reconfigure { host, components, version } => {
            on(observed, std::slice::from_ref(host), |facts| {
                let before = facts.part(Component::ApiServer).on_disk.map(|it| it.version);
                facts.previous =
                    facts.previous.or(before.filter(|_| !facts.minors.is_ahead_of_data()));
                put(desired, facts, components, *version);
                run(facts, components);
            });
        }
        Step::FollowRestore { hosts, minor } => {
            on(observed, hosts, |it| follow_restore(it, *minor));
        }
        Step::RecordMinor { hosts, minor, from } => {
            observed.has_upgrade_snapshot |= from.is_some();
            on(observed, hosts, |it| it.minors.recorded = Some(*minor));
        }
        Step::Confirm { hosts, .. } => on(observed, hosts, |it| it.previous = None),
        Step::Rollback { host, version } => {
            observed.failed.insert(host.clone(), None);
            on(observed, std::slice::from_ref(host), |it| {
                let settings = Settings { version: *version, is_current: false };
                for part in &mut it.parts {
                    part.on_disk = Some(settings);
                }
                it.minors.on_disk = it.minors.on_disk.min(Some(version.minor));
                it.previous = None;
                run(it, Component::ALL);
            });
        }
        Step::Decommission { host, .. } => former(observed, std::slice::from_ref(host)),
        Step::Rewrite { hosts } => {
            on(observed, hosts, |it| put(desired, it, Component::ALL, desired.version));
        }
        Step::StoreBundle { from, hosts } => store_bundle(observed, from.as_ref(), hosts),
        Step::UpdateEtcdBundle { .. } => observed.in_cluster.is_bundle_outdated = false,
        Step::ForgetBundle { hosts } => {
            on(observed, hosts, |it| it.bundle = StoredBundle::Absent);
        }
        Step::ShareKeyring { hosts } => {
            let latest = Facts::with_latest_keyring(all_hosts(observed).map(|it| it.1));
            let rotation = latest.map(|it| it.rotation).unwrap_or_default();
            on(observed, hosts, |it| it.rotation = rotation);
        }
        Step::RotateKeys { phase, hosts } => on(observed, hosts, |it| rotate(it, *phase, desired)),
        Step::Record { hosts } => {
            on(observed, hosts, |it| it.owner = Owner::Ours { is_current: true });
        }
    }
}

fn on(observed: &mut Observed, hosts: &[Name], edit: impl Fn(&mut Facts)) {
    for name in hosts {
        if let Some(Node::Seen(facts)) = observed.nodes.get_mut(name) {
            edit(facts);
        }
    }
}

/// Resets the facts of the former hosts with these names.
fn former(observed: &mut Observed, hosts: &[Name]) {
    for name in hosts {
        if let Some(Node::Seen(facts)) = observed.former.get_mut(name) {
            clean(facts);
        }
    }
}

fn store_bundle(observed: &mut Observed, from: Option<&Name>, hosts: &[Name]) {
    observed.in_cluster.is_bundle_outdated |= from.is_none();
    let from = from.and_then(|it| observed.nodes.get(it)?.seen());
    let fresh = StoredBundle::Current(String::new());
    let bundle = from.map_or(fresh, |it| it.bundle.clone());
    on(observed, hosts, |it| it.bundle.clone_from(&bundle));
}

fn clean(facts: &mut Facts) {
    facts.owner = Owner::Unowned;
    facts.keys = None;
    facts.rotation = Rotation::default();
    facts.is_begun = false;
    facts.previous = None;
    (facts.parts, facts.minors) = ([Part::ABSENT; 3], Minors::default());
    facts.proxy = ProxyState::Absent;
    (facts.etcd_servers, facts.socket) = (None, None);
    facts.certificates = Certificates::Missing;
    facts.bundle = StoredBundle::Absent;
}

fn put(desired: &Desired, facts: &mut Facts, components: &[Component], version: Version) {
    if components.contains(&Component::ApiServer) && std::mem::take(&mut facts.stores_plaintext) {
        let running = &mut facts.part_mut(Component::ApiServer).running;
        *running = running.map(|it| Settings { is_current: false, ..it });
    }
    if components.contains(&Component::ApiServer) {
        facts.minors.on_disk = Some(desired.minor_of(version));
        facts.minors.predates_restore = false;
    }
    for component in components {
        facts.part_mut(*component).on_disk = Some(Settings { version, is_current: true });
    }
}

fn run(facts: &mut Facts, components: &[Component]) {
    if components.contains(&Component::ApiServer) {
        (facts.etcd_servers, facts.socket) = (None, None);
        facts.minors.running = facts.minors.on_disk;
    }
    for component in components {
        let part = facts.part_mut(*component);
        (part.unit, part.running) = (Unit::Running, part.on_disk);
    }
}

fn rotate(facts: &mut Facts, phase: Phase, desired: &Desired) {
    let (before, after) = (facts.rotation, facts.rotation.after(phase, desired));
    facts.rotation = after;
    if before.bundle_mark() != after.bundle_mark() && facts.bundle != StoredBundle::Absent {
        facts.bundle = StoredBundle::Stale;
    }
    let has_same_signer = before.active.service_account_key == after.active.service_account_key;
    // With a single encryption key, these phases have no key to add or remove.
    let has_same_keys = matches!(phase, Phase::RequireRewrite | Phase::Rewrite)
        && after.newest.encryption_key == 1
        && before.borrows == after.borrows;
    for (component, is_same) in
        [(Component::ApiServer, has_same_keys), (Component::ControllerManager, has_same_signer)]
    {
        let part = facts.part_mut(component);
        part.on_disk.iter_mut().chain(&mut part.running).for_each(|it| it.is_current &= is_same);
    }
}

fn follow_restore(facts: &mut Facts, minor: u16) {
    (facts.minors.recorded, facts.previous) = (Some(minor), None);
    if Some(minor) < facts.minors.on_disk {
        facts.minors.running = None;
        for part in &mut facts.parts {
            (part.unit, part.running) = (Unit::Stopped, None);
        }
    }
}

fn begin(facts: &mut Facts) {
    facts.is_begun = true;
    facts.minors.recorded = facts.minors.recorded.max(facts.minors.on_disk);
    run(facts, &[Component::ApiServer]);
}

/// Assigns each vacant lease of the started components to the first host.
fn elect_leaders(observed: &mut Observed, hosts: &[Name], components: &[Component]) {
    let Some(first) = hosts.first() else { return };
    let vacant = Leaders { controller_manager: Leader::Vacant, scheduler: Leader::Vacant };
    let leaders = observed.leaders.get_or_insert(vacant);
    for component in components {
        let leader = match component {
            Component::ApiServer => continue,
            Component::ControllerManager => &mut leaders.controller_manager,
            Component::Scheduler => &mut leaders.scheduler,
        };
        if *leader == Leader::Vacant {
            *leader = Leader::Node(first.clone());
        }
    }
}
