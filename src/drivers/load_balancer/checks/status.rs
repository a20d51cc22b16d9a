//! The live status of a load balancer, as its nodes report it. Reading it changes nothing and takes no lock.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::health::Unusable;
use planner::load_balancer::Files;
use planner::name::ClusterName;
use tokio::time::timeout;

use super::holders::current_virtual_ip;
use crate::drivers::load_balancer::KIND;
use crate::drivers::load_balancer::observe::proxy_status::answer;
use crate::drivers::records::{LoadBalancerRecord, RecordType as _};
use crate::drivers::{Recorded, record_name};
use crate::engine::record::{Claim, Record};
use crate::engine::{Fleet, FleetKey, unusable};
use clients::haproxy::{Server, Status};

/// The status of a load balancer.
#[derive(Debug, Default)]
pub struct Report {
    /// The node that holds the virtual IP.
    pub holder: Option<String>,
    /// The status of each node, by key.
    pub nodes: BTreeMap<FleetKey, NodeReport>,
    /// The backends as one serving node sees them, preferably the holder of the virtual IP.
    pub backends: BTreeMap<String, Server>,
}

/// The status of one node.
#[derive(Debug, Default)]
pub struct NodeReport {
    /// True if the host responds.
    pub is_reachable: bool,
    /// True if the proxy responds.
    pub serves: bool,
    /// The reason why the host does not respond.
    pub trouble: Option<Unusable>,
}

/// The response of one host.
struct Reported {
    record: Option<Record>,
    addresses: Vec<IpAddr>,
    status: Option<Status>,
}

/// Queries all nodes. A node that does not respond within `limit` is reported as unreachable.
pub async fn status(fleet: &Fleet, name: &ClusterName, id: &str, limit: Duration) -> Report {
    let claim = Claim {
        kind: KIND.to_owned(),
        name: name.to_string(),
        id: Some(id.to_owned()),
        given: None,
    };
    let asked = fleet.observe(async |_, host| {
        let reported = timeout(limit, read_status(&host, name, &claim)).await;
        reported.unwrap_or_else(|_| {
            let source = "the status query timed out".into();
            Err(HostError::Unreachable { host: host.name().clone(), source })
        })
    });
    let answers = asked.await;
    let records: Vec<_> = answers.values().flatten().filter_map(|it| it.record.as_ref()).collect();
    let virtual_ip = current_virtual_ip(&records);
    let mut report = Report::default();
    let mut best: Option<(bool, Status)> = None;
    for (key, answer) in answers {
        let node = match answer {
            Ok(reported) => {
                let is_holder = virtual_ip.is_some_and(|it| reported.addresses.contains(&it));
                if is_holder {
                    report.holder = Some(key.to_string());
                }
                let serves = reported.status.is_some();
                let is_better = best.as_ref().is_none_or(|(holds, _)| is_holder && !holds);
                if let Some(status) = reported.status.filter(|_| is_better) {
                    best = Some((is_holder, status));
                }
                NodeReport { is_reachable: true, serves, trouble: None }
            }
            Err(error) => NodeReport { trouble: Some(unusable(&error)), ..NodeReport::default() },
        };
        report.nodes.insert(key, node);
    }
    report.backends = best.map(|(_, it)| it.servers).unwrap_or_default();
    report
}

async fn read_status(
    host: &Host,
    name: &ClusterName,
    claim: &Claim,
) -> Result<Reported, HostError> {
    let records = record_name(claim);
    let (facts, records) = tokio::try_join!(host.facts(FactsRequest::default()), async {
        host.records(&[&records]).await
    })?;
    let record = Recorded::of(&records, claim).record().cloned();
    let addresses = facts.addresses.iter().filter_map(|own| own.address.parse().ok()).collect();
    let engine = record.as_ref().and_then(LoadBalancerRecord::of).unwrap_or_default().engine();
    let status = match Files::new(name, "", false) {
        Ok(files) => match answer(host, engine, &files).await {
            // A change of engine may be in progress.
            None => answer(host, engine.other(), &files).await,
            found => found,
        },
        Err(_) => None,
    };
    let status = status.map(|it| it.0);
    Ok(Reported { record, addresses, status })
}
