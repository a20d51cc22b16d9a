//! The health check of a control plane.
#![expect(clippy::disallowed_methods, reason = "limits the wait for a leader")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::try_join_all;
use planner::control_plane::Component;
use planner::extensions::Extension;
use planner::health::{Advisory, Expiring, Fault, Health, Problem};
use planner::host::Placement;
use planner::name::{ClusterName, Name};
use planner::unit_name::Program;
use tokio::time::{Instant, timeout_at};

use super::leaders::{Evidence, lasting_leader};
use super::node_health::{Node, NodeCheck};
use super::status::{NodeReport, Report};
use crate::drivers::control_plane::access::{Access, credentials};
use crate::drivers::control_plane::perform::etcd_proxy::proxy_unit;
use crate::drivers::health::{
    HostChecks, Services, check_hosts, expiries, locate, trouble, without_credentials,
};
use crate::drivers::renewal;
use crate::engine::{Fleet, FleetKey};

/// The time limit for the check of a leader. A busy API server may throttle its requests for longer.
const LEADER_LIMIT: Duration = Duration::from_secs(22);

/// The time limit for the lists of webhooks and aggregated APIs, which lead only to advice.
const EXTENSIONS_LIMIT: Duration = Duration::from_secs(3);

/// Returns the units of the API server, the controller manager and the scheduler.
pub(crate) fn component_units(name: &ClusterName) -> [String; 3] {
    let programs = [Program::ApiServer, Program::ControllerManager, Program::Scheduler];
    programs.map(|program| program.of(name).to_string())
}

/// Returns the units of the API server, the controller manager, the scheduler, the renewal of certificates and the etcd proxy.
pub(crate) fn units(name: &ClusterName) -> [String; 5] {
    let [server, manager, scheduler] = component_units(name);
    [server, manager, scheduler, renewal::unit(&format!("kubernetes-{name}")), proxy_unit(name)]
}

/// Checks the components of each node, their connections to etcd and to their API server, the leaders, and the certificates that no
/// service renews.
pub(crate) async fn check(fleet: &Fleet, access: &Access, by: Instant) -> (Health, Report) {
    let credentials = timeout_at(by, credentials(fleet, access)).await.ok().flatten();
    let credentials = credentials.as_ref();
    let HostChecks { results: nodes, mut health, answered, .. } =
        check_hosts(fleet, access.name.as_str(), by, async |key, host, applied| {
            let Some(server) = access.nodes.get(key.as_str()).copied() else { return Ok(None) };
            let placement = Placement {
                address: server.ip(),
                is_local: fleet.is_local(&FleetKey::current(&key)),
            };
            let (name, silent) = (&access.name, fleet.silent_addresses());
            let node =
                NodeCheck { key: key.as_str(), host: &host, name, applied, placement, silent };
            Box::pin(node.run(server, credentials)).await.map(Some)
        })
        .await;
    let nodes = || nodes.iter().filter_map(|(key, it)| Some((key, it.as_ref()?)));
    let [server, manager, scheduler, ..] = units(&access.name);
    health.expiries = expiries(Expiring::Ca, &access.ca);
    health.expiries.extend(nodes().next().into_iter().flat_map(|(_, it)| it.expiries.clone()));
    health.problems.extend(nodes().flat_map(|(_, it)| it.problems.clone()));
    health.advice.extend(nodes().filter_map(|(_, it)| it.advice.clone()));
    health.advisories.extend(nodes().filter_map(|(_, it)| it.audit_loss.clone()));
    if nodes().next().is_some() && !nodes().any(|(_, it)| it.has_recipients) {
        health.advisories.push(Advisory::NoRecoveryBundle);
    }
    if 1 < nodes().count() && !nodes().any(|(_, node)| node.has_service_endpoints) {
        health.advisories.push(Advisory::DirectService);
    }
    let postponed: BTreeMap<_, _> = nodes().flat_map(|(_, it)| it.postponed.clone()).collect();
    health
        .advisories
        .extend(postponed.into_iter().map(|(work, cause)| Advisory::PostponedWork(work, cause)));
    locate(&mut health, &access.nodes);
    for (key, node) in nodes() {
        health.topology.working.extend(node.serves.then(|| key.to_string()));
        health.topology.upstream.extend(node.etcd.targets());
        // A host always reaches itself, which says nothing about its network.
        let own = access.nodes.get(key.as_str()).map(SocketAddr::ip);
        health.topology.reached.extend(node.etcd.answering().filter(|it| Some(*it) != own));
    }
    let all: Vec<_> = nodes().collect();
    let ((controller_manager, of_managers), (leading_scheduler, of_schedulers), unreached) = tokio::join!(
        check_leader(&all, (Component::ControllerManager, &manager), by),
        check_leader(&all, (Component::Scheduler, &scheduler), by),
        timeout_at(by.min(Instant::now() + EXTENSIONS_LIMIT), unreached_extensions(&all))
    );
    health.advisories.extend(unreached.ok().flatten());
    health.problems.extend(of_managers.into_iter().chain(of_schedulers));
    let serving = [&manager, &scheduler].map(|it| health.serving(&[&server, it]));
    let mut reliable = serving.into_iter().min().unwrap_or_default();

    for (key, node) in nodes().filter(|(_, it)| it.serves) {
        let is_reached = |member: &str| nodes().any(|(_, it)| it.etcd.reaches(member));
        // A member whose host refuses the connections of every node is down. The etcd health check reports that.
        let faults = node.etcd.faults(|member, is_refused| !is_refused || is_reached(member));
        health
            .problems
            .extend(faults.into_iter().map(|it| Problem::new(key.as_str(), &server, it)));
        // This API server reaches fewer members than the others do, so it would fail earlier. Do not count it as redundancy.
        let is_weaker = !node.etcd.faults(|member, _| is_reached(member)).is_empty();
        reliable = reliable.saturating_sub(is_weaker.into());
    }
    health.tolerated_failures = reliable.saturating_sub(1);
    let health = if credentials.is_some() { health } else { without_credentials(health) };
    let node_report = |key: &FleetKey| {
        let node = nodes().find(|(name, _)| name.as_str() == key.as_str()).map(|it| it.1);
        let is_ready = node.is_some_and(|it| it.serves && it.api.is_some());
        let report = NodeReport {
            is_reachable: answered.contains(key.as_str()),
            is_ready,
            version: node.and_then(|it| it.version.clone()),
            expires: node.and_then(|it| it.expires),
            trouble: trouble(&health, key.as_str(), &server).filter(|_| !is_ready),
        };
        (key.clone(), report)
    };
    let nodes = access.nodes.keys().map(node_report).collect();
    (health, Report { nodes, controller_manager, scheduler: leading_scheduler })
}

/// Returns advice if the cluster has webhooks or aggregated APIs that some API servers cannot reach.
async fn unreached_extensions(nodes: &[(&Name, &Node)]) -> Option<Advisory> {
    let cut_off = || nodes.iter().filter(|(_, node)| !node.reaches_pods);
    let api = cut_off().find_map(|(_, node)| node.api.as_ref())?;
    let collections = Extension::collections();
    let lists = collections.iter().map(|it| api.list::<Extension>(it, ""));
    let lists = try_join_all(lists).await.ok()?;
    let in_services = lists.iter().flatten().filter(|it| it.is_in_service());
    let extensions: Vec<_> = in_services.map(ToString::to_string).collect();
    if extensions.is_empty() {
        return None;
    }
    let hosts = cut_off().map(|(name, _)| name.to_string()).collect();
    Some(Advisory::UnreachedExtensions { hosts, extensions })
}

/// Returns the leader of a controller. If it has none, adds that problem on each host whose controller has no other outage.
///
/// A lease that cannot be read proves nothing, and neither does one while no API server accepts writes. Those have their own problems.
async fn check_leader(
    nodes: &[(&Name, &Node)],
    (component, unit): (Component, &str),
    by: Instant,
) -> (Option<String>, Vec<Problem>) {
    let serving = nodes.iter().filter(|(_, it)| it.serves).find_map(|(_, it)| it.api.as_ref());
    let Some(api) = serving else { return (None, Vec::new()) };
    // A leader that exits still holds its lease for a while.
    let has_exited = nodes.iter().any(|(_, it)| it.exited.contains(&component));
    let evidence = if has_exited { Evidence::Work } else { Evidence::Lease };
    let managers: Vec<_> = nodes.iter().map(|(_, it)| it.manager.clone()).collect();
    let by = by.min(Instant::now() + LEADER_LIMIT);
    match timeout_at(by, lasting_leader(api, component, evidence, &managers)).await {
        Ok(Ok(None)) => {}
        Ok(Ok(leader)) => return (leader, Vec::new()),
        Ok(Err(_)) | Err(_) => return (None, Vec::new()),
    }
    let mut problems = Vec::new();
    for (key, node) in nodes.iter().filter(|(_, it)| it.serves) {
        if node.problems.iter().any(|it| it.service == unit && it.fault.is_outage()) {
            continue;
        }
        let mut problem = Problem::new(key.as_str(), unit, Fault::NoLeader);
        if node.exited.contains(&component) {
            problem = problem.explained_by(&Services::log(&node.manager.0, unit).await);
        }
        problems.push(problem);
    }
    (None, problems)
}
