//! The health check of the backup service and its destination. The refresh of the resource also checks that the snapshots are there.

use std::collections::BTreeMap;

use formats::backup::{Activity, Settings, activity_path, disk_record};
use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::health::{Advisory, Fault, Health, Problem};
use planner::name::Name;
use tokio::time::Instant;

use crate::drivers::backup::layout::{settings_path, unit};
use crate::drivers::backup::observe::{directory_fault, is_share};
use crate::drivers::health::{HostChecks, Services, check_hosts, reach};
use crate::drivers::records::BackupRecord;
use crate::engine::Fleet;

/// The results of one host.
#[derive(Default)]
struct Destination {
    problems: Vec<Problem>,
    /// True if the snapshots of this host stay on its own disk.
    is_local: bool,
    /// True if this host keeps its own snapshot of each slot.
    is_on_every_member: bool,
    /// True if this host has deleted snapshots for lack of space.
    has_short_history: bool,
    activity: Activity,
}

/// Checks the service on each host, its snapshot directory, and its connection to the object store.
pub(crate) async fn check(fleet: &Fleet, title: &str, by: Instant) -> Health {
    let HostChecks { results: hosts, mut health, .. } =
        check_hosts(fleet, title, by, async |key, host, _: BackupRecord| {
            let unit = unit(title);
            let process = async {
                let request = FactsRequest { units: vec![unit.clone()], ..FactsRequest::default() };
                Services::read(key.as_str(), &host, request).await?.check_process(&unit).await
            };
            let (process, mut destination) =
                tokio::try_join!(process, check_destination(&key, &host, title))?;
            destination.problems.splice(0..0, process.problems);
            Ok(destination)
        })
        .await;
    health.advisories.extend(advisories(&hosts));
    let stored = hosts.values().filter_map(|host| Some(host.activity.snapshot.as_ref()?.at)).max();
    for (key, Destination { problems, activity, .. }) in hosts {
        // A failure that only waits for etcd is reported with etcd.
        let failure = activity
            .snapshot_failure
            .filter(|it| problems.is_empty() && !activity.awaits_etcd && stored < Some(it.at));
        health.problems.extend(problems);
        health.problems.extend(
            failure.map(|it| {
                Problem::new(key.as_str(), &unit(title), Fault::FailedSnapshot(it.reason))
            }),
        );
    }
    health.topology.working = health.hosts_without(|it| it.fault.is_outage());
    // Any host can take the snapshot of a slot.
    health.tolerated_failures = health.topology.working.len().saturating_sub(1);
    health
}

/// Returns the advice about the places and the number of the snapshots.
fn advisories(hosts: &BTreeMap<Name, Destination>) -> Vec<Advisory> {
    let mut found = Vec::new();
    if hosts.values().any(|host| host.is_local) {
        let is_single = 1 < hosts.len() && !hosts.values().any(|host| host.is_on_every_member);
        found.push(if is_single { Advisory::SingleCopy } else { Advisory::LocalSnapshots });
    }
    let short = hosts.iter().filter(|(_, host)| host.has_short_history);
    let short: Vec<_> = short.map(|(key, _)| key.to_string()).collect();
    if !short.is_empty() {
        found.push(Advisory::ShortHistory(short));
    }
    found
}

async fn check_destination(key: &Name, host: &Host, title: &str) -> Result<Destination, HostError> {
    // The refresh reports settings that are missing or were edited.
    let Ok((settings, _)) = Settings::parse(&host.read(&settings_path(title), 0).await?.content)
    else {
        return Ok(Destination::default());
    };
    let store = async {
        match settings.store.as_ref().and_then(|store| store.bucket.first_hop()) {
            Some((server, port)) => reach(host, "the object store", (&server, port)).await,
            None => Ok(None),
        }
    };
    let (directory, record) = (&settings.directory, disk_record(&settings.directory));
    let request = FactsRequest { disks: vec![directory.clone().into()], ..FactsRequest::default() };
    let records = async { host.records(&[&record]).await };
    let activity =
        async { host.read(&activity_path(&settings.cluster.name, &settings.name), 0).await };
    let (store, facts, records, activity) =
        tokio::try_join!(store, host.facts(request), records, activity)?;
    let activity = serde_json::from_slice(&activity.content)
        .ok()
        .filter(|it: &Activity| it.cluster_resource == settings.cluster.resource)
        .unwrap_or_default();
    let unusable = directory_fault(directory, &facts, &records).map(Fault::UnusableDirectory);
    let problem = |fault| Problem::new(key.as_str(), &unit(title), fault);
    let is_elsewhere = settings.store.is_some() || is_share(&facts);
    Ok(Destination {
        // The disk of a directory that cannot be used is not known.
        is_local: !is_elsewhere && unusable.is_none(),
        problems: store.into_iter().chain(unusable).map(problem).collect(),
        is_on_every_member: settings.is_on_every_member(is_share(&facts)),
        has_short_history: activity.short_history == Some(settings.fingerprint()),
        activity,
    })
}
