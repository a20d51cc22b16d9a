//! The health check of a load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use clients::haproxy::{Server, Status};
use formats::balancer::CheckResult;
use formats::balancer::Report;
use host::messages::{FactsRequest, Unit};
use host::{Host, HostError};
use planner::health::Evidence;
use planner::health::{Activity, Advisory, Fault, Health, Peer, Problem, Unusable};
use planner::load_balancer::{Engine, Files, fault, proxy_units};
use planner::name::{ClusterName, Name};
use tokio::time::{Instant, timeout_at};

use super::holders;
use super::reachability::blocked_address;
use super::status::{self, NodeReport};
use crate::drivers::health::{HostChecks, Services, check_hosts, retry_until};
use crate::drivers::load_balancer::LOG_LINES;
use crate::drivers::load_balancer::layout::{engine_units, hook_unit, keepalived_unit};
use crate::drivers::load_balancer::observe::programs;
use crate::drivers::load_balancer::observe::proxy_status::answer;
use crate::drivers::load_balancer::perform::peers;
use crate::drivers::records::LoadBalancerRecord;
use crate::engine::{Fleet, FleetKey};

/// The results of one host.
struct Node {
    problems: Vec<Problem>,
    pending_restarts: Vec<Problem>,
    proxy_unit: String,
    /// True if the proxy answers.
    serves: bool,
    /// The backends as the proxy sees them. Empty if it does not answer.
    backends: BTreeMap<String, Server>,
    /// The virtual IP in the node's own record, which may be outdated.
    virtual_ip: Option<IpAddr>,
    port: Option<u16>,
    monitor_unit: String,
    /// The report of the monitor. `None` unless it runs.
    report: Option<Report>,
}

/// Lists the units of both engines and of the virtual IP.
pub(crate) fn units(name: &ClusterName) -> Vec<String> {
    let proxies = [Engine::Haproxy, Engine::Nginx].map(|it| engine_units(it, name));
    proxies.concat().into_iter().chain([keepalived_unit(name), hook_unit(name)]).collect()
}

/// Checks the services of each node, the backends as each proxy sees them, and the holder of the virtual IP.
pub(crate) async fn check(
    fleet: &Fleet,
    name: &ClusterName,
    by: Instant,
) -> (Health, status::Report) {
    let HostChecks { results: nodes, records, answered, mut health } =
        check_hosts(fleet, name.as_str(), by, async |key, host, applied| {
            let is_local = fleet.is_local(&FleetKey::current(&key));
            check_node(&key, &host, &applied, name, is_local, &fleet.silent_addresses()).await
        })
        .await;
    health.problems.extend(nodes.values().flat_map(|it| it.problems.clone()));
    health.advice.extend(nodes.values().flat_map(|it| it.pending_restarts.clone()));
    health.advice.extend(monitor_advice(&nodes));
    for (key, node) in &nodes {
        let up = || node.backends.values().filter(|it| it.is_up && !it.is_drained);
        health.topology.working.extend(up().next().map(|_| key.to_string()));
        health.topology.upstream.extend(node.backends.values().map(|it| it.endpoint));
        health.topology.reached.extend(up().map(|it| it.endpoint.ip()));
    }
    let virtual_ip = holders::current_virtual_ip(&records.values().collect::<Vec<_>>());
    let mut holder = None;
    if let Some(address) = virtual_ip
        && let Ok(found) = timeout_at(by, holders::check(fleet, &health, name, address)).await
    {
        if found.holders.is_empty() {
            health.topology.working.clear();
        }
        health.problems.extend(found.problems);
        holder = found.holders.last().cloned();
        let advice = timeout_at(by, reach_holder(fleet, &nodes, address, &found.holders)).await;
        health.advisories.extend(advice.ok().flatten());
    }

    let units = units(name);
    let mut reliable = health.serving(&units.iter().map(String::as_str).collect::<Vec<_>>());
    let up = |node: &Node| node.backends.values().filter(|it| it.is_up && !it.is_drained).count();
    let backends = nodes.values().map(up).max().unwrap_or_default();
    for (key, node) in &nodes {
        let is_serving =
            !health.problems.iter().any(|it| it.host == key.as_str() && it.fault.is_outage());
        let lacks_backends = up(node) < backends;
        let has_former_address = virtual_ip.is_some() && node.virtual_ip != virtual_ip;
        if is_serving && (lacks_backends || has_former_address) {
            reliable = reliable.saturating_sub(1);
        }
        let faults = backend_faults(&node.backends, node.report.as_ref()).into_iter();
        health.problems.extend(faults.map(|it| Problem::new(key.as_str(), &node.proxy_unit, it)));
    }
    health.tolerated_failures = reliable.min(backends).saturating_sub(1);
    let report = report(&nodes, &health, &answered, holder);
    (health, report)
}

fn report(
    nodes: &BTreeMap<Name, Node>,
    health: &Health,
    answered: &BTreeSet<String>,
    holder: Option<String>,
) -> status::Report {
    let node_report = |(key, checked): (&String, &Result<(), Unusable>)| {
        let serves = nodes.iter().any(|(name, node)| name.as_str() == key && node.serves);
        let (is_reachable, trouble) = (answered.contains(key), checked.clone().err());
        (FleetKey::from(key), NodeReport { is_reachable, serves, trouble })
    };
    let serving = nodes.iter().filter(|(_, node)| node.serves);
    let witness = serving.min_by_key(|(name, _)| Some(name.as_str()) != holder.as_deref());
    let backends = witness.map(|(_, node)| node.backends.clone()).unwrap_or_default();
    status::Report { holder, nodes: health.hosts.iter().map(node_report).collect(), backends }
}

/// Returns advice if the only holder of `address` serves, but cannot be reached there.
async fn reach_holder(
    fleet: &Fleet,
    nodes: &BTreeMap<Name, Node>,
    address: IpAddr,
    holders: &[String],
) -> Option<Advisory> {
    let [holder] = holders else { return None };
    let (holder, node) = nodes.iter().find(|(name, _)| name.as_str() == holder)?;
    if node.problems.iter().any(|it| it.fault.is_outage()) {
        return None;
    }
    let standbys = nodes.keys().filter(|name| *name != holder).map(FleetKey::current).collect();
    let address = SocketAddr::new(address, node.port?);
    blocked_address(fleet, address, &FleetKey::current(holder), &standbys).await
}

/// Checks one node. `silent` has the addresses of the hosts that do not answer the provider.
async fn check_node(
    key: &Name,
    host: &Host,
    applied: &LoadBalancerRecord,
    name: &ClusterName,
    is_local: bool,
    silent: &BTreeSet<IpAddr>,
) -> Result<Node, HostError> {
    let files = if is_local { FactsRequest::default() } else { programs::request() };
    let request = FactsRequest { units: units(name), ..files };
    let services = Services::read(key.as_str(), host, request).await?;
    let recorded = applied.engine();
    // During a change of engine the record is written last, so it may still name the old engine.
    let runs = |it| services.state(&engine_units(it, name)[0]).activity == Activity::Running;
    let engine = if runs(recorded.other()) { recorded.other() } else { recorded };
    let [proxy_unit, monitor_unit] = proxy_units(engine, name).map(|it| format!("{it}.service"));
    let virtual_ip = applied.virtual_ip();
    let keepalived = keepalived_unit(name);

    let ask = async || Some(answer(host, engine, &Files::new(name, "", false).ok()?).await?.0);
    let is_settled = |status: &Option<Status>| {
        !status.iter().flat_map(|it| it.servers.values()).any(|it| may_recover(it, silent))
    };
    let probe = async || retry_until(ask, is_settled).await.ok_or(Fault::NoAnswer);
    let others = async {
        let mut problems = services.check_if_installed(&hook_unit(name)).await?.problems;
        let monitor = services.check_process(&monitor_unit).await?;
        problems.extend(monitor.problems);
        if virtual_ip.is_some() {
            problems.extend(services.check_process(&keepalived).await?.problems);
        }
        Ok((problems, monitor.answer.is_some()))
    };
    let (proxy, (mut problems, has_monitor)) =
        tokio::try_join!(services.check(&proxy_unit, probe), others)?;

    let report = match Files::new(name, "", false) {
        Ok(files) if has_monitor => peers::report(host, &files).await?,
        _ => None,
    };

    // Without a proxy, or while the node yields the virtual IP, keepalived is meant to be in its FAULT state.
    let yields = report.as_ref().is_some_and(|it| it.yields);
    let is_running = !problems.iter().any(|it| it.service == keepalived && it.fault.is_outage());
    if virtual_ip.is_some() && proxy.answer.is_some() && is_running && !yields {
        let reason = async || fault(&host.logs(&keepalived, LOG_LINES).await.ok()?);
        let log = retry_until(reason, Option::is_none).await;
        let problem = Problem::new(key.as_str(), &keepalived, Fault::VrrpFault);
        problems.extend(log.is_some().then_some(Problem { log, ..problem }));
    }
    problems.splice(0..0, proxy.problems);
    let serves = proxy.answer.is_some();
    let backends = proxy.answer.map(|it| it.servers).unwrap_or_default();
    let problem = |unit: &str, path| Problem::new(key.as_str(), unit, Fault::MissingProgram(path));
    let missing: Vec<_> = [
        programs::missing_proxy(&services.facts, engine, applied)
            .map(|it| problem(&proxy_unit, it)),
        programs::missing_keepalived(&services.facts, applied).map(|it| problem(&keepalived, it)),
    ]
    .into_iter()
    .flatten()
    .collect();
    // A restart would stop the service for good while a program is missing.
    let is_packaged =
        |it: &&Unit| missing.is_empty() && (it.name == proxy_unit || it.name == keepalived);
    let outdated =
        services.facts.units.iter().filter(is_packaged).filter(|it| !it.replaced_file.is_empty());
    let pending_restarts = outdated
        .map(|it| {
            Problem::new(key.as_str(), &it.name, Fault::RestartPending(it.replaced_file.clone()))
        })
        .collect();
    problems.extend(missing);
    Ok(Node {
        problems,
        pending_restarts,
        proxy_unit,
        serves,
        backends,
        virtual_ip,
        port: applied.port,
        monitor_unit,
        report,
    })
}

/// Lists the running monitors that cannot talk to each other, the backends that get no new clients, and the proxies that are
/// nearly full.
fn monitor_advice(nodes: &BTreeMap<Name, Node>) -> Vec<Problem> {
    let (mut advice, mut withheld) = (Vec::new(), BTreeSet::new());
    for (key, node) in nodes {
        let Some(report) = &node.report else { continue };
        let runs = |peer: &String| {
            nodes.iter().any(|(name, node)| name.as_str() == peer && node.report.is_some())
        };
        let silent = report.silent_peers.iter().filter(|it| runs(it.0));
        let silent = silent
            .map(|(peer, detail)| Fault::SilentPeer { peer: peer.clone(), detail: detail.clone() });
        // All nodes usually withhold the same backends, so each is reported once.
        let backends = node
            .backends
            .iter()
            .filter(|(name, it)| report.withheld.contains(&it.endpoint) && withheld.insert(*name));
        let faults = silent.chain(backends.map(|it| Fault::Withholds(it.0.clone())));
        advice.extend(faults.map(|it| Problem::new(key.as_str(), &node.monitor_unit, it)));
        let load = report.nearly_full.map(Fault::NearlyFull);
        advice.extend(load.map(|it| Problem::new(key.as_str(), &node.proxy_unit, it)));
    }
    advice
}

/// Returns true if a backend is down but may pass its next health checks. A backend on a host that does not answer will not.
fn may_recover(backend: &Server, silent: &BTreeSet<IpAddr>) -> bool {
    !backend.is_up && !backend.is_drained && !silent.contains(&backend.endpoint.ip())
}

/// Lists the backends whose health checks fail. A backend that an administrator has drained is drift instead.
fn backend_faults(backends: &BTreeMap<String, Server>, report: Option<&Report>) -> Vec<Fault> {
    let down: Vec<_> = backends.iter().filter(|(_, it)| !it.is_up && !it.is_drained).collect();
    let detail = |it: &Server| {
        let state = if it.last_check.is_empty() { &it.state } else { &it.last_check };
        let error = match report.and_then(|report| report.results.get(&it.endpoint)) {
            Some(CheckResult::Failed(error)) => format!("; {error}"),
            Some(CheckResult::Late) => "; no answer in time".to_owned(),
            Some(CheckResult::Passed) | None => String::new(),
        };
        format!("{}: {}{error}", it.endpoint, state.trim_start_matches("* "))
    };
    if 1 < down.len() && down.len() == backends.len() {
        let detail = down.iter().map(|(_, it)| detail(it)).collect::<Vec<_>>().join(", ");
        let evidence = Evidence::of_health_check(&detail);
        return vec![Fault::CutOff { from: "any backend".to_owned(), detail, evidence }];
    }
    let fault = |(name, it): (&String, &Server)| Fault::Unreached {
        peer: Peer { role: "backend", name: name.clone(), address: it.endpoint },
        evidence: Evidence::of_health_check(&detail(it)),
        detail: detail(it),
    };
    down.into_iter().map(fault).collect()
}
