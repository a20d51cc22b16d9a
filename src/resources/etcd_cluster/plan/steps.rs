//! Prediction of the steps of an apply from the configuration and the state, without contacting any host.

use std::collections::{BTreeMap, BTreeSet};

use planner::Kind;
use planner::etcd::{
    Alarm, Certificates, Cluster, ClusterId, Data, Desired, Done, Evidence, Exit, Facts, Former,
    Hashes, Host, MachineId, Member, MemberId, Name, Observed, Owner, Refusal, Settings, Status,
    Step, Storage, Unit, Version, next, predict,
};

use super::forecast::switch_off;
use crate::engine::{ApprovedChanges, End, steps_of};
use crate::lifecycle::host_resource::{PlannedSteps, possibly_replaced_hosts};
use crate::provider::host_model::HostModel;
use crate::resources::etcd_cluster::lifecycle::degraded::{self, DegradedMember};
use crate::resources::etcd_cluster::model::{
    EtcdClusterModel, EtcdMemberModel, defragmentation, has_same_settings, members, name,
};
use crate::resources::etcd_cluster::spec::placement;
use crate::resources::etcd_cluster::{EtcdCluster, PrivateState};

/// Predicts the steps of an apply. Assumes that all hosts are reachable and all members are healthy, except for the problems that the
/// last refresh recorded.
pub(crate) fn step_plan(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    desired: &Desired,
    private: &PrivateState,
) -> PlannedSteps<Step, Refusal, Observed> {
    let degraded = &private.degraded;
    let begun = private.begun.parts();
    let mut observed = with_leftovers(observed(prior, planned, desired), desired, private, &begun);
    if let Some(cluster) = observed.cluster.as_mut().filter(|_| private.is_full) {
        let quota = prior.and_then(|it| it.quota_backend_bytes.known().copied());
        exhaust(cluster, quota.unwrap_or(desired.quota));
    }
    if let Some(cluster) = observed.cluster.as_mut().filter(|_| private.consistency.has_alarm) {
        cluster.alarms.insert((MemberId(0), Alarm::Corrupt));
    }
    let apply = |it: &mut Observed, step: &Step| predict(desired, it, step);
    let predict_steps = |start: Observed| steps_of(start, |it| next(desired, it), apply);
    let mut start = observed.clone();
    let mut found = predict_steps(start.clone());
    let mut others = possibly_replaced_hosts::<EtcdCluster>(prior, planned);
    if !degraded.is_empty()
        && degraded::are_repairable(degraded, prior.map_or(0, |it| members(it).count()))
    {
        let (worse, keys) = with_degraded(observed.clone(), degraded);
        let repair = predict_steps(worse.clone());
        // Leave a refusal to the apply, which can check whether these members are still degraded.
        if !matches!(repair.end, End::Refused(_)) {
            (start, found) = (worse, repair);
        }
        others.extend(keys);
    }
    others.extend(begun.into_keys());

    let mut approved = ApprovedChanges::by(&found.steps);
    for key in others {
        for kind in [Kind::Remove, Kind::MoveAside] {
            approved.add(kind, [key.as_str()]);
        }
    }
    // A host that did not answer may be back for the apply, so the steps for a reachable host stay approved.
    if let Some(without) = with_dead_hosts(start.clone(), &private.common.unreachable) {
        let listed = predict_steps(without.clone());
        if listed.end == End::Done {
            (start, found.steps) = (without, listed.steps);
        }
    }
    // Restarts that repair drift are only listed. They affect neither the approved changes nor the refusal.
    let with_drift = prior.and_then(|it| with_drifted_units(start, it, private)).map(predict_steps);
    let steps = with_drift.filter(|it| it.end == End::Done).map_or(found.steps, |it| it.steps);
    // If hosts have already moved, only the apply can tell whether an address is still in use.
    let is_stale =
        |it: &Refusal| private.has_moved_member && matches!(it, Refusal::AddressTaken { .. });
    let refusal = found.end.refusal().filter(|it| !is_stale(it));
    PlannedSteps { steps, approved, refusal, observed }
}

/// Marks the leaving hosts that did not answer the last refresh as unreachable, and their members as down. Returns `None` if there are
/// none.
fn with_dead_hosts(mut observed: Observed, unreachable: &BTreeSet<String>) -> Option<Observed> {
    let cluster = observed.cluster.as_mut()?;
    let mut has_dead = false;
    for (name, former) in &mut observed.former {
        let Some(facts) = former.host.seen() else { continue };
        let stays =
            observed.hosts.values().filter_map(Host::seen).any(|it| it.machine == facts.machine);
        if stays || !unreachable.contains(name.as_str()) {
            continue;
        }
        switch_off(&mut former.host, Some(cluster));
        has_dead = true;
    }
    elect_leader(cluster);
    has_dead.then_some(observed)
}

/// Makes the first healthy member the leader, if there is none.
pub(crate) fn elect_leader(cluster: &mut Cluster) {
    if !cluster.members.iter().any(Member::is_leader)
        && let Some(first) = cluster.members.iter_mut().find_map(|it| it.status.as_mut())
    {
        first.is_leader = true;
    }
}

/// Marks the members that the last refresh found running with another version or other settings than the state has. Returns `None` if
/// there are none, and no downgrade is in progress.
fn with_drifted_units(
    mut observed: Observed,
    prior: &EtcdClusterModel,
    private: &PrivateState,
) -> Option<Observed> {
    if prior.drift.known().is_none_or(Vec::is_empty) {
        return None;
    }
    let (cluster, mut has_drifted) = (observed.cluster.as_mut()?, private.downgrade.is_some());
    for (name, host) in &mut observed.hosts {
        if let Host::Seen(facts) = host
            && let Some(running) = &mut facts.running
            && let Some(last) = private.last.get(name.as_str())
            && let Ok(version) = last.version.parse()
            && (!last.is_current || running.version != version)
        {
            (running.version, has_drifted) = (version, true);
            running.is_current &= last.is_current;
            facts.installed.insert(version);
            let own = cluster
                .members
                .iter_mut()
                .filter(|it| facts.data.is_some_and(|data| data.member == it.id));
            own.filter_map(|it| it.status.as_mut()).for_each(|it| it.version = version);
        }
    }
    cluster.predict_storage(private.downgrade);
    has_drifted.then_some(observed)
}

/// Adds the members that an interrupted apply began to set up. Those that are no longer in the spec become former hosts, which the
/// planner cleans up. The others count as unfinished, so that it continues with them.
fn with_leftovers(
    mut observed: Observed,
    desired: &Desired,
    private: &PrivateState,
    begun: &BTreeMap<String, EtcdMemberModel>,
) -> Observed {
    let running = |observed: &Observed| {
        let all = observed.hosts.values().filter_map(Host::seen).filter_map(|it| it.running);
        all.map(|it| it.version).min().unwrap_or(desired.version)
    };
    let version = running(&observed);
    let mut again = Vec::new();
    for (key, part) in begun {
        let (Some(name), Some(host)) = (name(key), part.host.known()) else { continue };
        let Ok(placement) = placement(key, host, &part.address) else { continue };
        let machine = host.machine();
        let mut wanted = observed.hosts.iter();
        if let Some((name, _)) =
            wanted.find(|it| it.1.seen().is_some_and(|facts| facts.machine == machine))
        {
            again.push((name.clone(), placement));
            continue;
        }
        let facts = Facts { owner: Owner::Unfinished, ..Facts::new(machine) };
        let (peer_url, host) = (desired.peer_url(placement), Host::Seen(Box::new(facts)));
        observed.former.entry(name).or_insert(Former { peer_url, host });
    }
    private.listed.put_into(&mut observed, version);
    for (name, placement) in again {
        if let Some(Host::Seen(facts)) = observed.hosts.get_mut(&name)
            && let (Some(data), Owner::Unowned) = (facts.data, &facts.owner)
        {
            let settings = Settings { version, address: placement.address, is_current: true };
            serve(facts, data, settings);
            facts.owner = Owner::Unfinished;
        }
    }
    observed
}

/// Adds the NOSPACE alarm. Assumes that each database file fills `quota`, and that a defragmentation frees enough of it.
fn exhaust(cluster: &mut Cluster, quota: u64) {
    cluster.alarms.extend(cluster.members.first().map(|it| (it.id, Alarm::NoSpace)));
    for status in cluster.members.iter_mut().filter_map(|it| it.status.as_mut()) {
        status.db_size = quota;
    }
}

/// Returns a refusal that can be determined while the members' hosts or addresses are still unknown.
pub(crate) fn early_refusal(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
) -> Option<Refusal> {
    let version = |it: &EtcdClusterModel| it.version.known()?.parse::<Version>().ok();
    let error = match (prior.map(version), version(planned)) {
        // A restore may change the version in any direction.
        _ if crate::resources::etcd_cluster::restore::raises_generation(prior, planned)
            != Some(false) =>
        {
            None
        }
        (None, Some(version)) => version.check_new().err(),
        (Some(Some(from)), Some(to)) => from.check_change(to).err(),
        _ => None,
    };
    let size = planned.members.known().map(BTreeMap::len).filter(|it| it.is_multiple_of(2));
    let is_new = prior.is_none()
        || crate::resources::etcd_cluster::restore::raises_generation(prior, planned) == Some(true);
    let even = size.filter(|_| is_new).map(Refusal::EvenStart);
    error.map(Refusal::Version).or(even)
}

/// Marks the members whose data is missing, corrupt or damaged in `observed`. Also returns their keys.
pub(crate) fn with_degraded(
    mut observed: Observed,
    degraded: &degraded::Found,
) -> (Observed, BTreeSet<String>) {
    let Some(cluster) = &mut observed.cluster else { return (observed, BTreeSet::new()) };
    let (mut keys, mut corrupt) = (BTreeSet::new(), BTreeSet::new());
    for (key, degraded) in degraded {
        let Some(member) = cluster.members.iter_mut().find(|it| it.name == *key) else { continue };
        let id = member.id;
        // Search the former hosts too, because the key may have been renamed or removed from `members`.
        let former = observed.former.iter_mut().map(|(name, it)| (name, &mut it.host));
        let hosts = observed.hosts.iter_mut().chain(former);
        for (name, host) in hosts {
            if let Host::Seen(facts) = host
                && facts.data.is_some_and(|it| it.member == id)
            {
                keys.insert(name.to_string());
                if *degraded == DegradedMember::Blank {
                    (facts.data, facts.running, facts.unit) = (None, None, Unit::Stopped);
                }
                if *degraded == DegradedMember::Damaged {
                    facts.exit = Some(Exit { is_damage: true, ..Exit::default() });
                    facts.unit = Unit::Stuck;
                }
            }
        }
        match degraded {
            DegradedMember::Blank | DegradedMember::Damaged => member.status = None,
            DegradedMember::Corrupt => drop(corrupt.insert(id)),
        }
    }
    let intact =
        cluster.members.iter().map(|it| it.id).filter(|it| !corrupt.contains(it)).collect();
    cluster.hashes = Hashes::grouped([intact, corrupt]);
    elect_leader(cluster);
    (observed, keys)
}

pub(crate) fn observed(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    desired: &Desired,
) -> Observed {
    let ids: BTreeMap<MachineId, Data> = prior
        .into_iter()
        .flat_map(members)
        .zip(1..)
        .filter_map(|((_, it), id)| Some((it.host.known()?.machine(), data(id))))
        .collect();
    let is_same = prior.is_some_and(|it| has_same_settings(it, planned));
    let sans =
        |model: &EtcdClusterModel| model.certificates.known().map(|it| it.extra_sans.clone());
    let has_same_sans = prior.is_some_and(|it| sans(it) == sans(planned));
    let was = |id: MachineId| {
        let mut all = prior.into_iter().flat_map(members);
        all.find(|(_, it)| it.host.known().map(HostModel::machine).as_ref() == Some(&id))
    };
    let facts = |key: &str, host: &HostModel, at: Option<std::net::IpAddr>| {
        let id = host.machine();
        let mut facts = Facts::new(id.clone());
        facts.is_schedule_outdated = desired.defragmentation.is_some();
        if let (Some((old_key, old)), Some(prior)) = (was(id.clone()), prior)
            && let Some(data) = ids.get(&id)
            && let Some(host) = old.host.known()
            && let Ok(before) = placement(old_key, host, &old.address)
            && let Some(version) = prior.version.known().and_then(|it| it.parse().ok())
        {
            let is_moved = at.is_some_and(|it| it != before.address);
            let is_current = is_same && old_key == key && !is_moved;
            let settings = Settings { version, address: before.address, is_current };
            serve(&mut facts, *data, settings);
            let has_other_quota = prior.quota_backend_bytes != planned.quota_backend_bytes;
            facts.is_schedule_outdated = defragmentation::policy(&prior.defragmentation)
                != desired.defragmentation
                || (is_moved || has_other_quota) && desired.defragmentation.is_some();
            if !has_same_sans || is_moved {
                facts.certificates = Certificates::OtherNames;
            }
        }
        Host::Seen(Box::new(facts))
    };
    let wanted = members(planned).filter_map(|(key, it)| {
        let name = name(key)?;
        let at = desired.members.get(&name)?.address;
        Some((name, facts(key, it.host.known()?, Some(at))))
    });
    let hosts: BTreeMap<Name, Host> = wanted.collect();
    let now: BTreeMap<_, _> = members(planned).collect();
    let former = prior.into_iter().flat_map(members).filter_map(|(key, it)| {
        let host = it.host.known()?;
        let stays = now.get(key).and_then(|member| member.host.known()).map(HostModel::machine);
        if stays == Some(host.machine()) {
            return None;
        }
        let peer_url = desired.peer_url(placement(key, host, &it.address).ok()?);
        Some((name(key)?, Former { peer_url, host: facts(key, host, None) }))
    });
    let former = former.collect();
    let cluster = prior.map(|it| cluster(it, desired));
    Observed {
        hosts,
        former,
        known: cluster.as_ref().map(|it| it.id),
        last_voters: cluster.iter().flat_map(|it| &it.members).map(|it| it.id).collect(),
        cluster,
        missing_disks: BTreeMap::new(),
        control_planes: Vec::new(),
        evidence: Evidence::default(),
        done: Done::default(),
    }
}

/// Assumes that the former machines only have new addresses, if no desired host is known to have data. The apply verifies this.
pub(crate) fn assume_same_machines(observed: &mut Observed) {
    let has_data = |host: &Host| host.seen().is_some_and(|it| it.data.is_some());
    if observed.hosts.values().any(has_data) {
        return;
    }
    for (name, former) in &observed.former {
        if let Some(host) = observed.hosts.get_mut(name) {
            host.clone_from(&former.host);
        }
    }
}

/// Sets `facts` to those of a host whose member is healthy and runs with these settings.
fn serve(facts: &mut Facts, data: Data, settings: Settings) {
    facts.owner = Owner::Ours { is_current: true };
    facts.is_formed = true;
    facts.data = Some(data);
    facts.unit = Unit::Running;
    facts.installed = BTreeSet::from([settings.version]);
    facts.reported = Some(settings.address);
    (facts.on_disk, facts.running) = (Some(settings), Some(settings));
    facts.certificates = Certificates::Good;
}

fn data(id: u64) -> Data {
    Data { cluster: ClusterId(0), member: MemberId(id) }
}

/// Returns the cluster that the state describes, with all members healthy and the first as the leader.
fn cluster(prior: &EtcdClusterModel, desired: &Desired) -> Cluster {
    let version = prior.version.known().and_then(|it| it.parse().ok());
    let member = |((key, it), id): ((&String, &EtcdMemberModel), u64)| {
        let placement = placement(key, it.host.known()?, &it.address).ok()?;
        Some(Member {
            id: MemberId(id),
            name: key.clone(),
            peer_urls: vec![desired.peer_url(placement)],
            is_learner: false,
            status: Some(Status {
                is_leader: id == 1,
                version: version.unwrap_or(desired.version),
                raft_index: 1,
                revision: 1,
                db_size: 1,
                db_size_in_use: 1,
                storage: Storage::default(),
            }),
        })
    };
    Cluster {
        id: ClusterId(0),
        members: members(prior).zip(1..).filter_map(member).collect(),
        alarms: BTreeSet::new(),
        is_settled: true,
        hashes: Hashes::Equal,
    }
}
