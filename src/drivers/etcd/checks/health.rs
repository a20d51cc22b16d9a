//! The health check of an etcd cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use clients::etcd::AlarmType;
use clients::etcd::Credentials;
use formats::defragmentation::Activity;
use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::etcd::{ClusterName, MemberId, quorum};
use planner::health::Space;
use planner::health::{Advisory, Expiring, Fault, Health, Problem};
use planner::name::Name;
use planner::unit_name::Program;
use time::OffsetDateTime;
use tokio::time::{Instant, timeout_at};

use super::freed_space;
use super::status::{Report, Seen, conclude, reported};
use crate::drivers::etcd::observe::hashes::lagging;
use crate::drivers::etcd::observe::members::{Answer, ask_through};
use crate::drivers::etcd::run_config::PEER;
use crate::drivers::etcd_client::{Access, SERVER, certificates, credentials};
use crate::drivers::health::{
    Checked, HostChecks, Links, Services, check_hosts, expiries, first_expiry, locate, retry_until,
    trouble, without_credentials,
};
use crate::drivers::records::EtcdRecord;
use crate::drivers::{backup, renewal};
use crate::engine::{Fleet, FleetKey};

/// The results of one host.
struct Member {
    answer: Option<Answer>,
    problems: Vec<Problem>,
    peers: Links,
    quota: u64,
    has_backup: bool,
    activity: Activity,
    /// The earliest expiry of the member's certificates.
    expires: Option<OffsetDateTime>,
}

/// Returns the unit of the member, and the units that renew its certificates and defragment it.
pub(crate) fn units(cluster: &ClusterName) -> [String; 3] {
    let member = format!("etcd-{cluster}");
    [
        Program::Etcd.of(cluster).to_string(),
        renewal::unit(&member),
        crate::drivers::etcd::perform::space::unit(cluster),
    ]
}

/// Checks each member, its connections to the others, and its space.
pub(crate) async fn check(fleet: &Fleet, access: &Access, by: Instant) -> (Health, Report) {
    let credentials = timeout_at(by, credentials(fleet, access)).await.ok().flatten();
    let credentials = credentials.as_ref();
    let HostChecks { results: members, mut health, .. } =
        check_hosts(fleet, access.name.as_str(), by, async |key, host, applied| {
            let lost = fleet.lost_addresses();
            Box::pin(check_member(&key, &host, &applied, access, credentials, &lost)).await
        })
        .await;
    let answers = || members.iter().filter_map(|(key, it)| Some((key, it.answer.as_ref()?)));
    let list = answers().find_map(|(_, it)| it.members.as_ref());
    health.alarms = report(&members, access, &health).alarms;
    let space = |member: &Member| {
        let Answer { status, alarms, .. } = member.answer.as_ref()?;
        let space =
            Space { file: status.db_size, in_use: status.db_size_in_use, quota: member.quota };
        alarms.iter().any(|it| it.alarm() == AlarmType::Nospace).then_some(space)
    };
    health.exhausted = members.values().filter_map(space).max_by_key(|it| it.file);
    let activities: Vec<_> = members.iter().map(|(key, it)| (key.as_str(), &it.activity)).collect();
    health.advisories.extend(freed_space::advisories(&activities, health.exhausted.is_some()));
    health.expiries = expiries(Expiring::Ca, &access.ca);

    locate(&mut health, &access.members);
    health
        .topology
        .working
        .extend(answers().filter(|it| it.1.members.is_some()).map(|it| it.0.to_string()));
    health.topology.reached.extend(members.values().flat_map(|it| it.peers.answering()));
    if !members.is_empty() && !members.values().any(|it| it.has_backup) {
        health.advisories.push(Advisory::NoBackup);
    }

    let [unit, ..] = units(&access.name);
    let all: Vec<_> = answers().map(|(_, answer)| answer).collect();
    let lagging = timeout_at(by, lagging(&all)).await.unwrap_or_default();
    let mut reliable_voters = 0_usize;
    for (key, member) in &members {
        health.problems.extend(member.problems.iter().cloned());
        let Some(answer) = &member.answer else { continue };
        // A member that is down has a problem of its own, for which the others are not blamed.
        let mut faults =
            member.peers.faults(|peer, _| answers().any(|(name, _)| name.as_str() == peer));
        if !answer.serves && faults.is_empty() {
            faults.push(list.map_or(Fault::NoQuorum, |_| Fault::NotReady(Vec::new())));
        }
        // These connections show whether a host that could not be checked is down.
        faults.extend(member.peers.faults(|peer, is_refused| {
            !is_refused && !members.keys().any(|name| name.as_str() == peer)
        }));
        let reaches_voters = answers().all(|(peer, it)| {
            peer == key
                || !it.serves
                || member.peers.faults(|other, _| other == peer.as_str()).is_empty()
        });
        if lagging.contains(&MemberId(answer.id)) {
            faults.push(Fault::Lags);
        } else if answer.members.is_some() && reaches_voters {
            reliable_voters += 1;
        }
        if health.alarms.is_empty() {
            faults.extend(Fault::of_quota(answer.status.db_size, member.quota));
        }
        health.problems.extend(faults.into_iter().map(|it| Problem::new(key.as_str(), &unit, it)));
    }
    // An alarm makes etcd refuse writes, which is already an outage.
    if let Some(list) = list.filter(|_| health.alarms.is_empty()) {
        let voters = list.members.iter().filter(|it| !it.is_learner).count();
        health.tolerated_failures = reliable_voters.saturating_sub(quorum(voters));
    }
    let health = if credentials.is_some() { health } else { without_credentials(health) };
    let report = report(&members, access, &health);
    (health, report)
}

fn report(members: &BTreeMap<Name, Member>, access: &Access, health: &Health) -> Report {
    let [unit, ..] = units(&access.name);
    let seen = |key: &FleetKey| {
        let member = key.as_current().and_then(|name| members.get(name));
        let answer = member.and_then(|it| it.answer.as_ref());
        let serves = answer.is_some_and(|it| it.serves);
        let seen = Seen {
            reported: answer.map(reported),
            expires: member.and_then(|it| it.expires),
            trouble: trouble(health, key.as_str(), &unit).filter(|_| !serves),
        };
        (key.clone(), seen)
    };
    conclude(access.members.keys().map(seen).collect())
}

async fn check_member(
    key: &Name,
    host: &Host,
    applied: &EtcdRecord,
    access: &Access,
    credentials: Option<&Credentials>,
    lost: &BTreeSet<IpAddr>,
) -> Result<Member, HostError> {
    let (Some(peer_port), Some(quota)) = (applied.peer_port, applied.quota_backend_bytes) else {
        return Err(HostError::Failed {
            host: host.name().clone(),
            call: "read the record of the etcd cluster".to_owned(),
            reason: "it lacks `peer_port` or `quota_backend_bytes`".to_owned(),
        });
    };
    let units = units(&access.name);
    let data_dir =
        applied.data_dir.clone().unwrap_or_else(|| format!("/var/lib/etcd/{}", access.name));
    let disks = [data_dir].into_iter().chain(applied.wal_dir.clone()).map(Into::into).collect();
    let directories = vec![backup::SETTINGS.into()];
    let request =
        FactsRequest { units: units.to_vec(), disks, directories, ..FactsRequest::default() };
    let services = Services::read(key.as_str(), host, request).await?;

    let ask = async || ask_through(host, *access.members.get(key.as_str())?, credentials?).await;
    let is_settled = |answer: &Option<Answer>| answer.as_ref().is_none_or(|it| it.serves);
    let probe = async || match retry_until(ask, is_settled).await {
        None if credentials.is_some() => Err(Fault::NoAnswer),
        answer => Ok(answer),
    };
    let others = access.members.iter().filter(|(other, _)| other.as_current() != Some(key));
    let peers: BTreeMap<_, _> = others
        .map(|(other, client)| (other.to_string(), SocketAddr::new(client.ip(), peer_port)))
        .collect();
    let directory = certificates(access.name.as_str());
    let files = ["ca.crt", &format!("{PEER}.crt"), &format!("{PEER}.key")]
        .map(|it| format!("{directory}/{it}"));
    let leaves = [SERVER, PEER].map(|leaf| format!("{directory}/{leaf}.crt"));
    let (member, renewal, defragmentation, activity, peers, expires) = tokio::join!(
        services.check(&units[0], probe),
        services.check_if_installed(&units[1]),
        services.check_if_installed(&units[2]),
        freed_space::read(host, &access.name),
        Links::dial(host, &peers, files, lost),
        first_expiry(host, &leaves)
    );

    let Checked { answer, mut problems } = member?;
    let mut disks: Vec<_> = services.facts.disks.iter().filter(|it| it.error.is_empty()).collect();
    disks.dedup_by_key(|it| &it.mount);
    if disks.iter().any(|disk| disk.is_read_only) {
        for problem in problems.iter_mut().filter(|it| it.fault == Fault::RestartLoop) {
            problem.fault = Fault::ReadOnlyDisk;
        }
    }
    let full = disks
        .into_iter()
        .filter_map(|it| Fault::of_disk(&String::from_utf8_lossy(&it.path), it.used, it.available));
    problems.extend(full.map(|it| Problem::new(key.as_str(), &units[0], it)));
    problems.extend(renewal?.problems);
    problems.extend(defragmentation?.problems);
    let prefix = backup::RunConfig::called(access.name.as_str(), "");
    let has_backup = services
        .facts
        .directories
        .iter()
        .flat_map(|it| &it.names)
        .any(|it| it.starts_with(&prefix));
    Ok(Member { answer: answer.flatten(), problems, peers, quota, has_backup, activity, expires })
}
