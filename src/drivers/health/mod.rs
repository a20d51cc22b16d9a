//! Health checks of the services that a resource has installed (ADR 0026). A check takes no lock and changes nothing.
//!
//! A check needs no configuration: it reads what was applied from the record on each host. So a refresh, a data source and the
//! `status` command get the same result. Each kind of resource has its own probes, in `checks::health`.
#![expect(clippy::disallowed_methods, reason = "judges certificates by the clock")]

mod network;
mod repair;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use formats::service::AGENT_STATE;
use futures_util::future::join_all;
use host::messages::{Disk, FactsRequest};
use host::{Host, HostError};
use planner::health::clocks::{self, Offset};
use planner::health::{Advisory, Expiring, Expiry, Finding, Health, Unusable};
use planner::name::Name;
use planner::pki::Certificate;
use time::OffsetDateTime;
use tokio::time::{Instant, timeout_at};

pub(super) use self::network::{Links, reach, reach_api};
pub use self::repair::Repairs;
pub(super) use self::services::{Checked, Services, retry_until, service};
use super::ownership::called;
use super::records::{RecordType, read_record};
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey, unusable};

/// The reason for a host that has accepted the login, but has not finished its check in time.
const TOO_SLOW: &str = "the host accepted the login, but was too slow to finish its check: look for high load there with `top`";

/// The outcome of the check of one host.
struct HostCheck<T> {
    name: Name,
    result: Result<T, Unusable>,
    /// True if the time ran out after the login. Such a machine is running, so nobody should declare it lost.
    is_slow: bool,
    has_answered: bool,
}

/// The outcome of the checks of all hosts of a resource.
pub(super) struct HostChecks<T> {
    /// The results of the hosts that were checked.
    pub(super) results: BTreeMap<Name, T>,
    /// The records of those hosts.
    pub(super) records: BTreeMap<Name, Record>,
    /// The hosts that have accepted the login, even if their check has failed.
    pub(super) answered: BTreeSet<String>,
    /// A report that lists all hosts, and no problem yet.
    pub(super) health: Health,
}

/// Runs `check` on all current hosts of the resource `name` at once, each with the configuration from its own record.
pub(super) async fn check_hosts<R, T, F, A>(
    fleet: &Fleet,
    name: &str,
    by: Instant,
    check: F,
) -> HostChecks<T>
where
    R: RecordType + Send,
    T: Send,
    F: Fn(Name, Host, R) -> A + Sync,
    A: Future<Output = Result<T, HostError>> + Send,
{
    let (record_name, check) = (&called(R::KIND, name), &check);
    let check_host = async |name: Name| {
        let only = BTreeSet::from([FleetKey::current(&name)]);
        let has_answered = AtomicBool::new(false);
        let checked = fleet.observe_some(&only, async |_, host| {
            has_answered.store(true, Ordering::Relaxed);
            let request =
                FactsRequest { disks: vec![AGENT_STATE.into()], ..FactsRequest::default() };
            let (record, facts) =
                tokio::try_join!(read_record(&host, record_name), host.facts(request))?;
            let applied = record.as_ref().and_then(R::of);
            let (Some(record), Some(applied)) = (record, applied) else {
                return Ok(Err(format!("the host has no readable record {record_name}").into()));
            };
            Ok(Ok((check(name.clone(), host, applied).await?, record, facts)))
        });
        // Each host has its own limit, which covers the connection too.
        let answer = timeout_at(by, checked).await.ok().and_then(|it| it.into_values().next());
        let is_slow = answer.is_none() && has_answered.load(Ordering::Relaxed);
        let result = match answer {
            Some(answer) => answer.unwrap_or_else(|error| Err(unusable(&error))),
            None if is_slow => Err(TOO_SLOW.into()),
            None => Err(Unusable::silent("the check did not finish within `timeouts.read`")),
        };
        HostCheck { name, result, is_slow, has_answered: has_answered.load(Ordering::Relaxed) }
    };
    let names: Vec<Name> = fleet.keys().filter_map(FleetKey::as_current).cloned().collect();
    let (mut results, mut records) = (BTreeMap::new(), BTreeMap::new());
    let (mut clocks, mut health) = (BTreeMap::new(), Health::default());
    let mut answered = BTreeSet::new();
    for HostCheck { name, result, is_slow, has_answered } in
        join_all(names.into_iter().map(check_host)).await
    {
        let is_silent = result.as_ref().is_err_and(|it| it.is_silent);
        answered.extend((has_answered && !is_silent).then(|| name.to_string()));
        let checked = result.map(|(result, record, facts)| {
            records.insert(name.clone(), record);
            results.insert(name.clone(), result);
            clocks.insert(name.to_string(), Offset(facts.ahead));
            health
                .advisories
                .extend(facts.disks.iter().filter_map(|disk| unwritable(name.as_str(), disk)));
        });
        if let Some(address) = fleet.ssh_address(&FleetKey::current(&name)) {
            health.topology.addresses.insert(name.to_string(), address);
            if is_slow {
                health.topology.reached.insert(address);
            }
        }
        health.hosts.insert(name.to_string(), checked);
    }
    health.advisories.extend(clocks::advisories(&clocks));
    HostChecks { results, records, answered, health }
}

/// Returns the reason why a host could not be checked, or else the first outage of a service on it.
pub(super) fn trouble(health: &Health, host: &str, unit: &str) -> Option<Unusable> {
    if let Some(Err(reason)) = health.hosts.get(host) {
        return Some(reason.clone());
    }
    let mut problems = health.problems.iter();
    let outage =
        problems.find(|it| it.host == host && it.service == unit && it.fault.is_outage())?;
    Some(Finding::from(outage).text.into())
}

/// Returns advice if nothing can be written to this disk of a host.
fn unwritable(host: &str, disk: &Disk) -> Option<Advisory> {
    if disk.is_read_only {
        Some(Advisory::ReadOnlyDisk(host.to_owned()))
    } else if is_full(disk) {
        Some(Advisory::FullDisk(host.to_owned()))
    } else {
        None
    }
}

/// Returns true if only root can still write to a disk.
pub(super) fn is_full(disk: &Disk) -> bool {
    0 < disk.used && disk.available == 0
}

/// Records the addresses at which the next layer uses the hosts.
pub(super) fn locate(health: &mut Health, servers: &BTreeMap<FleetKey, SocketAddr>) {
    for (key, address) in servers {
        health.topology.addresses.insert(key.to_string(), address.ip());
        health.topology.port = address.port();
    }
}

/// Marks all hosts as unchecked, for a check that could inspect the processes but had no client certificate to query the servers.
pub(super) fn without_credentials(mut health: Health) -> Health {
    for checked in health.hosts.values_mut().filter(|it| it.is_ok()) {
        *checked = Err(
            "no host could sign a client certificate with the CA that is in the Terraform state"
                .into(),
        );
    }
    Health { tolerated_failures: 0, ..health }
}

/// Returns the earliest expiry of the certificates in these files of a host, or `None` if one is missing or unreadable.
pub(super) async fn first_expiry(host: &Host, paths: &[String]) -> Option<OffsetDateTime> {
    let mut ends = Vec::new();
    for read in join_all(paths.iter().map(|it| host.read(it, 1 << 16))).await {
        ends.push(Certificate::parse(&read.ok()?.content).ok()?.not_after);
    }
    ends.into_iter().min()
}

/// Returns the certificates of a PEM bundle that expire soon.
pub(super) fn expiries(purpose: Expiring, bundle: impl AsRef<[u8]>) -> Vec<Expiry> {
    Expiry::find(purpose, bundle.as_ref(), SystemTime::now().into())
}
