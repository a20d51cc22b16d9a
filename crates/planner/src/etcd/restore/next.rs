//! The entry point of the restore planner, and its phases.

use std::net::IpAddr;

use super::{
    Begun, Foreign, Found, Observed, Origin, Progress, Refusal, Step, Wanted, are_related,
    must_stop_survivors,
};
use crate::Next;
use crate::etcd::bootstrap::{names_of, prepare_hosts, too_small};
use crate::etcd::finish::{is_for_others, is_refused};
use crate::etcd::next::{name_disk, refuse_hosts};
use crate::etcd::observed::{Facts, Former, Host, Unit};
use crate::etcd::rescue::reconfigure;
use crate::etcd::view::others;
use crate::etcd::{self, ClusterName, Desired, Name, Version};

/// Returns the generation of an interrupted restore that must be finished, because some hosts have already switched to its data.
pub fn unfinished_generation<'a>(
    progress: impl Iterator<Item = &'a Progress> + Clone,
) -> Option<u64> {
    let done = progress.clone().map(|it| it.generation).max().unwrap_or_default();
    let switched = progress.filter(|it| it.is_switched);
    let begun = switched.filter_map(|it| it.begun.as_ref()).map(|it| it.generation);
    begun.filter(|it| done < *it).max()
}

/// Returns the next step of a restore.
///
/// # Guarantees
/// - No member stops before every host has prepared the restored data, unless it could overwrite the data of the chosen survivor.
/// - No member starts with the restored data while another may still run with the old data.
/// - A generation that was restored once is never restored again.
pub fn next(desired: &Desired, wanted: &Wanted, observed: &Observed) -> Next<Step, Refusal> {
    let all = observed.progress.iter();
    if observed.progress.values().any(|it| wanted.generation <= it.generation) {
        let left = all.filter(|(_, it)| it.begun.is_some());
        let hosts: Vec<_> = left.map(|(name, _)| name.clone()).collect();
        let generation = wanted.generation;
        return if hosts.is_empty() {
            Next::Done
        } else {
            Next::Act(Step::Finish { hosts, generation })
        };
    }
    // The switched members may have accepted writes, so only a higher generation may replace their data again.
    let outdated = observed.progress.values().filter(|it| it.is_for_other_members);
    if let Some(generation) = unfinished_generation(outdated).filter(|it| wanted.generation <= *it)
    {
        return Next::Refuse(Refusal::OtherMembers(generation));
    }
    let facts = |it: &Name| observed.etcd.hosts.get(it).and_then(Host::seen);
    let hosts: Vec<_> = desired
        .members
        .keys()
        .filter_map(|it| Some(MemberView::new(it, facts(it)?, observed)))
        .collect();
    if hosts.len() < desired.members.len() {
        let unreachable = desired.members.keys().filter(|it| facts(it).is_none());
        let unreachable: Vec<_> = unreachable.cloned().collect();
        let disks = etcd::Refusal::Unreachable(unreachable.clone());
        return Next::Refuse(match name_disk(&observed.etcd, disks) {
            missing @ etcd::Refusal::DiskMissing { .. } => Refusal::Cluster(missing),
            _ => Refusal::Unreachable(unreachable),
        });
    }
    let is_switched = hosts.iter().any(|it| it.progress.is_switched);
    if !is_switched && let Some(refusal) = refuse(desired, wanted, observed, &hosts) {
        return Next::Refuse(refusal);
    }
    let Some(begun) = restore_in_progress(wanted, observed, &hosts) else {
        return find(desired, wanted, observed, &hosts);
    };
    let out_of_date = names(&hosts, |it| it.progress.begun.as_ref() != Some(begun));
    if !out_of_date.is_empty() {
        return Next::Act(Step::Begin { hosts: out_of_date, like: Some(begun.clone()) });
    }
    let prepares = prepare(desired, &hosts);
    if let Some(step) = prepares.or_else(|| switch(observed, &hosts)) {
        return Next::Act(step);
    }
    finish(wanted, observed, &hosts, begun)
}

/// A desired host, with its facts and its progress.
struct MemberView<'a> {
    name: &'a Name,
    facts: &'a Facts,
    progress: Progress,
}

impl<'a> MemberView<'a> {
    fn new(name: &'a Name, facts: &'a Facts, observed: &Observed) -> Self {
        let progress = observed.progress.get(name).filter(|it| !it.is_for_other_members);
        Self { name, facts, progress: progress.cloned().unwrap_or_default() }
    }
}

fn names(hosts: &[MemberView], is_it: impl Fn(&MemberView) -> bool) -> Vec<Name> {
    hosts.iter().filter(|it| is_it(it)).map(|it| it.name.clone()).collect()
}

/// Checks the preconditions of a restore. They apply until the first host has switched.
fn refuse(
    desired: &Desired,
    wanted: &Wanted,
    observed: &Observed,
    hosts: &[MemberView],
) -> Option<Refusal> {
    if let Some(refusal) = refuse_hosts(&without_own_data(&observed.etcd)) {
        return Some(Refusal::Cluster(refusal));
    }
    let seen: Vec<_> = hosts.iter().map(|it| (it.name, it.facts)).collect();
    if let Some(refusal) = too_small(&seen, desired) {
        return Some(Refusal::Cluster(refusal));
    }
    let gone = hosts.iter().find_map(|it| {
        let wanted = address(desired, it)?;
        let is_gone = it.facts.is_address_gone && it.facts.on_disk?.address == wanted;
        is_gone.then(|| etcd::Refusal::AddressGone { name: it.name.clone(), address: wanted })
    });
    if let Some(refusal) = gone {
        return Some(Refusal::Cluster(refusal));
    }
    let size = desired.members.len();
    if size.is_multiple_of(2) {
        return Some(Refusal::Cluster(etcd::Refusal::EvenStart(size)));
    }
    // A quorum that exists after the data was copied may have accepted writes, no matter who started its members.
    let is_copied = observed.found.is_some();
    let keeps_all_writes = !is_copied && must_stop_survivors(desired, wanted, &observed.etcd);
    if observed.etcd.cluster.is_some() && !wanted.discards && !keeps_all_writes {
        return Some(Refusal::HasQuorum);
    }
    let unreachable = others(&observed.etcd).filter(|(_, it)| it.host.seen().is_none());
    // If a reachable host with our data last announced the former member's address, it is the same machine at a new address.
    let has_moved = |former: &Former| {
        hosts.iter().filter(|it| it.facts.is_ours() && it.facts.data.is_some()).any(|it| {
            let is_new = |at: &IpAddr| address(desired, it) != Some(*at);
            it.facts.reported.filter(is_new).is_some_and(|at| former.peer_url.is_at(at))
        })
    };
    let unreachable = unreachable
        .filter(|(name, former)| !desired.lost_hosts.contains(*name) && !has_moved(former));
    let unreachable: Vec<_> = unreachable.map(|(name, _)| name.clone()).collect();
    if !unreachable.is_empty() {
        return Some(Refusal::UnreachableMembers(unreachable));
    }
    let unknown = &observed.clients.unknown;
    (!unknown.is_empty() && !wanted.clients_stopped)
        .then(|| Refusal::Clients(unknown.iter().cloned().collect()))
}

/// Hides the data on this resource's own hosts. An abandoned restore leaves data with another cluster id there, and a restore may
/// replace that data like any other.
fn without_own_data(observed: &etcd::Observed) -> etcd::Observed {
    let mut observed = observed.clone();
    observed.known = observed.cluster.as_ref().map(|it| it.id).or(observed.known);
    for host in observed.hosts.values_mut() {
        if let Host::Seen(facts) = host
            && facts.is_ours()
        {
            facts.data = None;
        }
    }
    observed
}

fn address(desired: &Desired, member_view: &MemberView) -> Option<IpAddr> {
    desired.members.get(member_view.name).map(|it| it.address)
}

/// Returns the restore in progress that this run continues. A host that has already switched takes precedence over the configuration.
///
/// Before that, the cluster may have served for days since an earlier run, so the survivors or `latest` may have newer data than that
/// run has copied. Its copy is used only if this run has found the same data.
fn restore_in_progress<'a>(
    wanted: &Wanted,
    observed: &Observed,
    hosts: &'a [MemberView],
) -> Option<&'a Begun> {
    let begun = |it: &'a MemberView| it.progress.begun.as_ref();
    if let Some(switched) = hosts.iter().find(|it| it.progress.is_switched) {
        return begun(switched);
    }
    let found = observed.found.as_ref()?;
    let is_it = |it: &&Begun| {
        it.generation == wanted.generation
            && it.source == wanted.source
            && it.digest == found.digest
    };
    hosts.iter().filter(|it| it.progress.has_file).filter_map(begun).find(is_it)
}

/// Returns the next step towards finding and verifying the snapshot, and then begins the restore.
fn find(
    desired: &Desired,
    wanted: &Wanted,
    observed: &Observed,
    hosts: &[MemberView],
) -> Next<Step, Refusal> {
    if let Some(found) = &observed.found {
        return match refuse_snapshot(desired, wanted, found) {
            Some(refusal) => Next::Refuse(refusal),
            None => Next::Act(Step::Begin { hosts: names(hosts, |_| true), like: None }),
        };
    }
    if wanted.is_from_survivor
        && let Some(decision) = start_survivors(desired, wanted, observed, hosts)
    {
        return decision;
    }
    Next::Act(Step::Find { source: wanted.source.clone() })
}

/// Starts the surviving members and waits for them. The most recent data can be chosen only after all of them have reported.
fn start_survivors(
    desired: &Desired,
    wanted: &Wanted,
    observed: &Observed,
    hosts: &[MemberView],
) -> Option<Next<Step, Refusal>> {
    let is_chosen = |it: &MemberView| wanted.member.as_ref().is_none_or(|name| name == it.name);
    let has_data = |it: &MemberView| it.facts.has_member_data() && is_chosen(it);
    let unowned = names(hosts, |it| has_data(it) && !it.facts.is_ours());
    if !unowned.is_empty() {
        return Some(Next::Act(Step::PrepareHost(etcd::Step::TakeOwnership { hosts: unowned })));
    }
    // A new machine with an old data volume has no unit. Its database is read from the disk.
    let holds = |it: &MemberView| has_data(it) && it.facts.unit != Unit::Absent;
    if !hosts.iter().any(has_data) {
        let refusal = wanted.member.clone().map_or(Refusal::NoSurvivor, Refusal::EmptyMember);
        return Some(Next::Refuse(refusal));
    }
    let unheard = hosts.iter().filter(|it| holds(it) && !observed.heard.contains(it.name));
    if let Some(step) = relocate(desired, unheard) {
        return Some(Next::Act(Step::PrepareHost(step)));
    }
    let down = names(hosts, |it| holds(it) && it.facts.unit.is_down());
    if !down.is_empty() {
        // A member that starts may replace its data with that of the leader, which may be wrong.
        let evidence = &observed.etcd.evidence;
        if wanted.member.is_none() && !evidence.dispute.is_empty() {
            return None;
        }
        if evidence.is_suspect()
            && let Some(step) = stop(observed, hosts, |it| !is_chosen(it))
        {
            return Some(Next::Act(step));
        }
        return Some(Next::Act(Step::PrepareHost(etcd::Step::Start { hosts: down })));
    }
    let is_heard = |it: &MemberView| observed.heard.contains(it.name);
    let starts = |it: &&MemberView| holds(it) && !is_heard(it) && it.facts.unit != Unit::Stuck;
    // A member that starts without a quorum never answers, but has applied its log by the time that it counts as stuck.
    let name = hosts.iter().find(starts)?.name;
    Some(Next::Wait(format!("{name} to report how recent its data is")))
}

/// Moves a member whose host has lost its address to the new address. Its peers cannot find it there, but it can report its position.
fn relocate<'a>(
    desired: &Desired,
    unheard: impl Iterator<Item = &'a MemberView<'a>>,
) -> Option<etcd::Step> {
    let is_moved = |host: &&MemberView| {
        let on_disk = host.facts.on_disk.map(|it| it.address);
        host.facts.is_address_gone && on_disk != address(desired, host)
    };
    let moved: Vec<_> = unheard.filter(is_moved).map(|it| (it.name, it.facts)).collect();
    let refused = names_of(&moved, |it| is_refused(it) || is_for_others(it));
    if !refused.is_empty() {
        return Some(etcd::Step::IssueCertificates { hosts: refused });
    }
    let (name, facts) = moved.first()?;
    let version = facts.on_disk.map_or(desired.version, |it| it.version);
    Some(reconfigure(name, facts, version))
}

/// Returns a refusal if the snapshot belongs to an unrelated cluster or to another minor version.
fn refuse_snapshot(desired: &Desired, wanted: &Wanted, found: &Found) -> Option<Refusal> {
    if let Some(foreign) = &found.foreign {
        return refuse_foreign(desired, foreign);
    }
    refuse_origin(&desired.name, desired.version, wanted, found.origin.as_ref()?)
}

/// Returns a refusal if a manifest names a cluster that is unrelated to `cluster`, or another minor version than that of `version`.
pub fn refuse_origin(
    cluster: &ClusterName,
    version: Version,
    wanted: &Wanted,
    origin: &Origin,
) -> Option<Refusal> {
    let is_same = match &wanted.resource {
        Some(resource) => are_related(resource, &origin.resource),
        None => origin.cluster == cluster.as_str(),
    };
    let name = origin.name.clone();
    if !is_same {
        let (cluster, resource) = (origin.cluster.clone(), origin.resource.clone());
        return Some(Refusal::OtherCluster { name, cluster, resource });
    }
    let is_fit = origin.version.is_some_and(|it| it.minor == version.minor);
    (!is_fit).then_some(Refusal::OtherMinor { name, version: origin.version, wanted: version })
}

/// Returns a refusal if etcd cannot start from a snapshot without a manifest, or if no API server can read its Secrets. As in an
/// upgrade, etcd reads the data of its own minor version and of the one before.
fn refuse_foreign(desired: &Desired, foreign: &Foreign) -> Option<Refusal> {
    let wanted = desired.version;
    match foreign.minor {
        Some(minor) if wanted.minor < minor => Some(Refusal::NewerMinor { minor, wanted }),
        Some(minor) if 1 < wanted.minor - minor => Some(Refusal::OlderMinor { minor, wanted }),
        _ if foreign.unreadable.is_empty() => None,
        _ => Some(Refusal::UnreadableSecrets(foreign.unreadable.clone())),
    }
}

/// Returns the next of the steps that run while the cluster keeps serving.
fn prepare(desired: &Desired, hosts: &[MemberView]) -> Option<Step> {
    let pending: Vec<_> = hosts.iter().filter(|it| !it.progress.is_switched).collect();
    let unprepared = || pending.iter().filter(|it| !it.progress.is_prepared);
    let bare: Vec<_> = unprepared().map(|it| (it.name, it.facts)).collect();
    match prepare_hosts(&bare, desired.version, None) {
        // The restore's own `Prepare` step writes the unit and the settings along with the data.
        None | Some(etcd::Step::Prepare { .. }) => {}
        Some(step) => return Some(Step::PrepareHost(step)),
    }
    let without: Vec<_> =
        unprepared().filter(|it| !it.progress.has_file).map(|it| it.name.clone()).collect();
    if !without.is_empty() {
        return Some(Step::CopySnapshot { hosts: without });
    }
    let bare = names_of(&bare, |_| true);
    (!bare.is_empty()).then_some(Step::Prepare { hosts: bare })
}

/// Returns the next of the disruptive steps: stop the clients, stop the members, then switch to the restored data.
fn switch(observed: &Observed, hosts: &[MemberView]) -> Option<Step> {
    let pending = names(hosts, |it| !it.progress.is_switched);
    if pending.is_empty() {
        return None;
    }
    let clients: Vec<_> = observed.clients.up.iter().cloned().collect();
    if !clients.is_empty() {
        return Some(Step::StopClients { clients });
    }
    stop(observed, hosts, |it| !it.progress.is_switched).or(Some(Step::Switch { hosts: pending }))
}

/// Returns the step that stops the selected members and all former ones, if any of them runs.
fn stop(
    observed: &Observed,
    hosts: &[MemberView],
    is_selected: impl Fn(&MemberView) -> bool,
) -> Option<Step> {
    let up = names(hosts, |it| is_selected(it) && !it.facts.unit.is_down());
    let is_up = |it: &Facts| it.is_ours() && !it.unit.is_down();
    let former = others(&observed.etcd).filter(|(_, it)| it.host.seen().is_some_and(is_up));
    let former: Vec<_> = former.map(|(name, _)| name.clone()).collect();
    (!up.is_empty() || !former.is_empty()).then_some(Step::Stop { hosts: up, former })
}

fn finish(
    wanted: &Wanted,
    observed: &Observed,
    hosts: &[MemberView],
    begun: &Begun,
) -> Next<Step, Refusal> {
    let down = names(hosts, |it| it.facts.unit.is_down());
    if !down.is_empty() {
        return Next::Act(Step::Start { hosts: down });
    }
    if let Some(member_view) = hosts.iter().find(|it| it.facts.unit == Unit::Stuck) {
        let host = member_view.name.clone();
        return Next::Act(Step::PrepareHost(etcd::Step::Restart { host }));
    }
    let serves = observed.etcd.cluster.as_ref().is_some_and(|it| it.id == begun.cluster);
    if !serves || hosts.iter().any(|it| it.facts.unit != Unit::Running) {
        return Next::Wait("the restored members to become healthy".to_owned());
    }
    let clients: Vec<_> = observed.clients.stopped.iter().cloned().collect();
    if !clients.is_empty() {
        return Next::Act(Step::StartClients { clients });
    }
    // The configured generation may have been raised since this restore began. Record the one that was actually restored.
    let generation = begun.generation.min(wanted.generation);
    Next::Act(Step::Finish { hosts: names(hosts, |_| true), generation })
}
