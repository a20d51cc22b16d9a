//! The expected effect of each step, used to list the steps of a plan. An apply never relies on it and observes again instead.

use super::Step;
use crate::etcd::desired::version::Version;
use crate::etcd::desired::{Desired, Name, Placement};
use crate::etcd::observed::comparison::Hashes;
use crate::etcd::observed::{
    Alarm, Certificates, Cluster, ClusterId, Data, Facts, Host, Member, MemberId, Observed, Owner,
    Settings, Status, Token, Unit,
};
use crate::etcd::phases::downgrade::Storage;

/// Updates `observed` as if the step had succeeded and the affected members had become ready.
pub fn predict(desired: &Desired, observed: &mut Observed, step: &Step) {
    let on = |observed: &mut Observed, hosts: &[Name], edit: &dyn Fn(&mut Facts)| {
        for name in hosts {
            if let Some(Host::Seen(facts)) = observed.hosts.get_mut(name) {
                edit(facts);
            }
        }
    };
    observed.done.note(step);
    let mut downgrade = observed.cluster.as_ref().and_then(Cluster::downgrade);
    match step {
        Step::TakeOwnership { hosts } => on(observed, hosts, &|it| {
            it.owner = Owner::Unfinished;
            it.token = Some(Token(String::new()));
        }),
        Step::CleanUp { hosts } => on(observed, hosts, &clean),
        Step::IssueCertificates { hosts } => {
            on(observed, hosts, &|it| it.certificates = Certificates::Good);
        }
        Step::InstallRelease { hosts, version } => on(observed, hosts, &|it| {
            it.installed.insert(*version);
        }),
        Step::Prepare { hosts, version } => {
            let is_formed = observed.cluster.is_some();
            let seeds = desired.members.iter();
            let seeds = seeds.map(|(name, at)| (name.clone(), desired.peer_url(*at))).collect();
            let seeds = (!is_formed).then_some(seeds);
            put(desired, observed, hosts, *version);
            on(observed, hosts, &|it| {
                it.seeds.clone_from(&seeds);
                it.is_formed |= is_formed;
                it.unit = Unit::Stopped;
            });
        }
        Step::Bootstrap { .. } => bootstrap(desired, observed),
        Step::RecordFormed { hosts } => on(observed, hosts, &|it| {
            it.is_formed = true;
            it.seeds = None;
        }),
        Step::Start { hosts } => hosts.iter().for_each(|it| run(observed, it)),
        Step::CorrectOwner { hosts } => on(observed, hosts, &|it| it.misowned = None),
        Step::Restart { host } => run(observed, host),
        Step::Reconfigure { host, version } => {
            put(desired, observed, std::slice::from_ref(host), *version);
            run(observed, host);
        }
        Step::StartLearner { host } => {
            let cluster = observed.cluster.as_ref();
            let learner =
                cluster.and_then(|cluster| cluster.members.iter().find(|it| it.is_learner));
            let data = cluster
                .zip(learner)
                .map(|(it, learner)| Data { cluster: it.id, member: learner.id });
            on(observed, std::slice::from_ref(host), &|it| it.data = data);
            run(observed, host);
        }
        Step::MoveAside { host } | Step::ResetLearner { host, .. } => {
            on(observed, std::slice::from_ref(host), &|it| {
                it.unit = Unit::Stopped;
                (it.data, it.running, it.exit, it.misowned) = (None, None, None, None);
            });
            update_member_list(observed, step);
        }
        Step::Decommission { host } | Step::Purge { host } => clean_former(observed, host),
        Step::Snapshot { .. } | Step::ForceRaftSnapshot { .. } | Step::Compact { .. } => {}
        Step::EnableDowngrade { minor } => downgrade = Some(*minor),
        Step::CancelDowngrade { .. } => downgrade = None,
        Step::RestartApiServer { id, node, .. } => restart_api_server(observed, id, node),
        Step::RemoveCopies { hosts } => on(observed, hosts, &forget_copies),
        Step::Schedule { hosts, .. } => on(observed, hosts, &|it| it.is_schedule_outdated = false),
        Step::Rewrite { hosts } => put(desired, observed, hosts, desired.version),
        Step::Record { hosts } => {
            on(observed, hosts, &|it| it.owner = Owner::Ours { is_current: true });
        }
        Step::Destroy { hosts, .. } => {
            on(observed, hosts, &clean);
            for name in hosts {
                clean_former(observed, name);
            }
        }
        Step::AddLearner { .. }
        | Step::Promote { .. }
        | Step::DropLearner { .. }
        | Step::RemoveMember { .. }
        | Step::MoveLeader { .. }
        | Step::UpdatePeerUrl { .. }
        | Step::Defragment { .. }
        | Step::AcceptWrites
        | Step::Disarm { .. } => update_member_list(observed, step),
    }
    if let Some(cluster) = &mut observed.cluster {
        cluster.is_settled = true;
        cluster.predict_storage(downgrade);
    }
}

/// Applies a step's effect on the member list, the members' status and the alarms.
fn update_member_list(observed: &mut Observed, step: &Step) {
    match step {
        Step::AddLearner { peer_url, .. } => {
            let Some(cluster) = &mut observed.cluster else { return };
            // Count down from the largest id, where a collision with a real member is unlikely.
            let made = cluster.members.iter().map(|it| it.id.0).filter(|it| u64::MAX - 1000 < *it);
            let id = MemberId(made.min().unwrap_or(u64::MAX) - 1);
            cluster.members.push(Member {
                id,
                name: String::new(),
                peer_urls: vec![peer_url.clone()],
                is_learner: true,
                status: None,
            });
        }
        Step::Promote { member, .. } => edit(observed, *member, |it| it.is_learner = false),
        Step::DropLearner { member, .. }
        | Step::ResetLearner { member, .. }
        | Step::RemoveMember { member, .. } => {
            if let Some(cluster) = &mut observed.cluster {
                cluster.members.retain(|it| it.id != *member);
                if let Hashes::Differ(groups) = &cluster.hashes {
                    let removed = [*member].into();
                    cluster.hashes = Hashes::grouped(groups.iter().map(|it| it - &removed));
                }
            }
        }
        Step::MoveLeader { member, .. } => {
            let members = observed.cluster.iter_mut().flat_map(|it| &mut it.members);
            for it in members {
                let is_leader = it.id == *member;
                it.status = it.status.map(|status| Status { is_leader, ..status });
            }
        }
        Step::UpdatePeerUrl { member, peer_url, .. } => {
            // The other members cannot reach it at the new URL until it has restarted.
            let is_alone = observed.cluster.as_ref().is_some_and(|it| it.voters() == 1);
            edit(observed, *member, |it| {
                it.peer_urls = vec![peer_url.clone()];
                it.status = it.status.filter(|_| is_alone);
            });
        }
        Step::Disarm { member } => {
            if let Some(cluster) = &mut observed.cluster {
                cluster.alarms.remove(&(*member, Alarm::Corrupt));
            }
        }
        Step::Defragment { member, .. } => edit(observed, *member, |it| {
            it.status = it.status.map(|status| Status { db_size: status.db_size_in_use, ..status });
        }),
        Step::AcceptWrites => {
            if let Some(cluster) = &mut observed.cluster {
                cluster.alarms.retain(|(_, it)| *it != Alarm::NoSpace);
            }
        }
        _ => {}
    }
}

fn restart_api_server(observed: &mut Observed, id: &str, node: &str) {
    let planes = observed.control_planes.iter_mut().filter(|it| it.id == id);
    for server in planes.filter_map(|it| it.api_servers.get_mut(node)) {
        server.running.clone_from(&server.in_unit);
    }
}

fn edit(observed: &mut Observed, id: MemberId, edit: impl FnOnce(&mut Member)) {
    let mut members = observed.cluster.iter_mut().flat_map(|it| &mut it.members);
    if let Some(member) = members.find(|it| it.id == id) {
        edit(member);
    }
}

/// Removes the copies of the database. Their size is unknown, and so is the free space afterwards.
fn forget_copies(facts: &mut Facts) {
    (facts.database_copies, facts.data_free_space) = (Vec::new(), None);
}

fn clean_former(observed: &mut Observed, name: &Name) {
    if let Some(Host::Seen(facts)) = observed.former.get_mut(name).map(|it| &mut it.host) {
        clean(facts);
    }
}

fn clean(facts: &mut Facts) {
    *facts = Facts {
        memory: facts.memory,
        installed: std::mem::take(&mut facts.installed),
        ..Facts::new(facts.machine.clone())
    };
}

/// Sets the on-disk settings of these hosts to the spec.
fn put(desired: &Desired, observed: &mut Observed, hosts: &[Name], version: Version) {
    for name in hosts {
        if let Some(Host::Seen(facts)) = observed.hosts.get_mut(name)
            && let Some(Placement { address, .. }) = desired.members.get(name).copied()
        {
            facts.on_disk = Some(Settings { version, address, is_current: true });
            facts.is_address_gone = false;
        }
    }
}

/// Marks the host's unit as running and its member as serving.
fn run(observed: &mut Observed, host: &Name) {
    let Some(Host::Seen(facts)) = observed.hosts.get_mut(host) else { return };
    facts.unit = Unit::Running;
    facts.running = facts.on_disk;
    let (Some(data), Some(settings)) = (facts.data, facts.on_disk) else { return };
    let cluster = observed.cluster.iter();
    let statuses = cluster.flat_map(|it| &it.members).filter_map(|it| it.status);
    let ahead = statuses.map(|it| it.raft_index).max().unwrap_or_default();
    edit(observed, data.member, |it| {
        it.name = host.to_string();
        it.status = Some(Status {
            is_leader: it.is_leader(),
            version: settings.version,
            raft_index: ahead,
            revision: 0,
            db_size: it.status.map_or(0, |status| status.db_size),
            db_size_in_use: it.status.map_or(0, |status| status.db_size_in_use),
            storage: Storage::default(),
        });
    });
}

fn bootstrap(desired: &Desired, observed: &mut Observed) {
    let id = ClusterId(0);
    let members = desired.members.iter().zip(1..).map(|((name, placement), at)| Member {
        id: MemberId(at),
        name: name.to_string(),
        peer_urls: vec![desired.peer_url(*placement)],
        is_learner: false,
        status: Some(Status {
            is_leader: at == 1,
            version: desired.version,
            raft_index: 0,
            revision: 0,
            db_size: 0,
            db_size_in_use: 0,
            storage: Storage::default(),
        }),
    });
    let members: Vec<_> = members.collect();
    for (name, member) in desired.members.keys().zip(&members) {
        if let Some(Host::Seen(facts)) = observed.hosts.get_mut(name) {
            facts.data = Some(Data { cluster: id, member: member.id });
            facts.unit = Unit::Running;
            facts.running = facts.on_disk;
        }
    }
    let alarms = std::collections::BTreeSet::new();
    observed.cluster =
        Some(Cluster { id, members, alarms, is_settled: true, hashes: Hashes::Equal });
}
