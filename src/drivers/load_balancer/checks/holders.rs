//! The health check of a virtual IP: exactly one node must hold it, and no other machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use host::Facts;
use host::messages::{FactsRequest, ListenRequest};
use planner::health::{Fault, Health, Problem};
use planner::name::ClusterName;

use crate::drivers::health::retry_until;
use crate::drivers::load_balancer::layout::{is_in_network, keepalived_unit};
use crate::drivers::records::{LoadBalancerRecord, RecordType as _, ResourceRecords, newest};
use crate::drivers::seen;
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey};

/// The time for which a node listens for the machines that answer for the address, in milliseconds. Each plan takes that much longer.
const LISTEN_MILLISECONDS: u32 = 100;

/// The result of the check.
pub(crate) struct Found {
    /// The checked nodes that hold the address.
    pub(crate) holders: Vec<String>,
    pub(crate) problems: Vec<Problem>,
}

/// Returns the virtual IP that clients use, given the records of the nodes. A node that has missed a change still records a former one.
pub(super) fn current_virtual_ip(records: &[&Record]) -> Option<IpAddr> {
    let current = ResourceRecords::new(records.iter().copied().enumerate()).current();
    // No record is complete until the creation has finished.
    let record = current.or_else(|| newest(records))?;
    LoadBalancerRecord::of(record)?.virtual_ip()
}

/// Checks the address on the hosts that `health` lists as checked.
pub(crate) async fn check(
    fleet: &Fleet,
    health: &Health,
    name: &ClusterName,
    address: IpAddr,
) -> Found {
    let checked = health.hosts_without(|_| false).iter().map(FleetKey::from).collect();
    let observe = async || {
        seen(
            fleet
                .observe_some(&checked, async |_, host| host.facts(FactsRequest::default()).await)
                .await,
        )
    };
    let nodes = retry_until(observe, |nodes| holders(nodes, address).len() == 1).await;
    let holders = holders(&nodes, address);
    let mut problems = address_problems(health, name, address, &holders);
    // Without a holder among these nodes, an unknown machine may be a node that was not checked.
    if let Some(holder) = holders.first() {
        let foreign = foreign_holders(fleet, &nodes, address).await;
        if !foreign.is_empty() {
            problems.push(Problem::new(
                holder,
                &keepalived_unit(name),
                Fault::ForeignHolder(foreign),
            ));
        }
    }
    Found { holders, problems }
}

fn holds(node: &Facts, address: IpAddr) -> bool {
    node.addresses.iter().any(|own| own.address.parse() == Ok(address))
}

fn holders(nodes: &BTreeMap<FleetKey, Facts>, address: IpAddr) -> Vec<String> {
    nodes.iter().filter(|(_, node)| holds(node, address)).map(|(key, _)| key.to_string()).collect()
}

/// Lets a standby ask its network for the address, and returns the MAC addresses that answer but belong to none of the `nodes`.
async fn foreign_holders(
    fleet: &Fleet,
    nodes: &BTreeMap<FleetKey, Facts>,
    address: IpAddr,
) -> Vec<String> {
    let mut standbys = nodes.iter().filter(|(_, node)| !holds(node, address));
    let witness = standbys.find_map(|(key, node)| {
        Some((key, node.addresses.iter().find(|own| is_in_network(own, address))?))
    });
    let Some((key, own)) = witness else { return Vec::new() };
    let request = ListenRequest {
        address: address.to_string(),
        own: own.address.clone(),
        interface: own.interface.clone(),
        limit: LISTEN_MILLISECONDS,
    };
    let only = BTreeSet::from([key.clone()]);
    let replies =
        fleet.observe_some(&only, async |_, host| host.listen(request.clone()).await).await;
    let owners = seen(replies).into_values().flat_map(|reply| reply.owners);
    owners.filter(|link| !nodes.values().any(|node| node.links.contains(link))).collect()
}

/// Reports a virtual IP with no holder or with several, unless another problem explains that.
fn address_problems(
    health: &Health,
    name: &ClusterName,
    address: IpAddr,
    holders: &[String],
) -> Vec<Problem> {
    let unit = keepalived_unit(name);
    let is_broken =
        |key: &String| health.problems.iter().any(|it| it.host == *key && it.fault.is_outage());
    let (hosts, fault): (Vec<_>, _) = match holders {
        // A host that was not checked may be the holder.
        [] if health.hosts.values().all(Result::is_ok) => (
            health.hosts.keys().filter(|it| !is_broken(it)).collect(),
            Fault::UnheldAddress(address),
        ),
        [_, _, ..] if !holders.iter().any(is_broken) => {
            (holders.iter().collect(), Fault::SharedAddress(address))
        }
        _ => return Vec::new(),
    };
    hosts.into_iter().map(|key| Problem::new(key, &unit, fault.clone())).collect()
}
