//! Checks for conflicts before a node is set up: processes on its ports, and other machines that use the virtual IP or its router id.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use host::messages::{ListenReply, ListenRequest};
use host::{HostError, Locked};
use planner::load_balancer::{Desired, NetworkConflicts, Placement};
use planner::name::Name;
use tokio::task::JoinSet;

use crate::drivers::load_balancer::layout::is_in_network;
use crate::drivers::load_balancer::perform::keys;
use crate::drivers::load_balancer::{Balancer, HostLayout, RunConfig};
use crate::drivers::{Recorded, record_name};
use crate::engine::preflight::{Needs, NetworkNeeds, Port};
use crate::engine::{FleetKey, most_severe};

/// The time to listen for other virtual routers, which advertise once a second by default.
const LISTEN_TIME: Duration = Duration::from_millis(2500);

/// The time to wait for a holder of the address to reply, which normally takes milliseconds.
pub(crate) const ADDRESS_PROBE_TIME: Duration = Duration::from_millis(500);

/// Returns the preflight requirements of a host. Ports must be free only if the host has no record of this load balancer yet.
///
/// # Errors
/// Fails if the host's record cannot be read.
pub async fn needs(
    host: &Locked,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<Needs, HostError> {
    let records = host.records(&[&record_name(&run_config.own.claim)]).await?;
    let root = !layout.placement.is_local;
    if Recorded::of(&records, &run_config.own.claim) != Recorded::Absent {
        return Ok(Needs { root, ..Needs::default() });
    }
    let front = run_config.desired.binds(&layout.placement).into_iter();
    let metrics =
        run_config.desired.metrics_port.map(|it| (layout.placement.address.to_string(), it));
    let ports = front.map(|it| (it.ip().to_string(), it.port())).chain(metrics).collect();
    Ok(Needs { root, ports, ..Needs::default() })
}

/// Returns the network requirements for preflight. Nodes do not depend on each other's port, but reaching it suggests that clients can
/// too.
pub fn network_needs(desired: &Desired) -> NetworkNeeds {
    let nodes = || desired.nodes.iter().filter(|(_, it)| !it.is_local);
    let common = desired.virtual_ip.as_ref().and_then(|it| it.interface.as_ref());
    let interface = |(key, it): (&Name, &Placement)| {
        let named = it.interface.as_ref().or(common)?;
        Some((FleetKey::current(key), named.to_string()))
    };
    // With a `bind_address`, the port is not meant to be reachable at the node's own address.
    let is_reached = desired.bind_address.is_none();
    let port = is_reached.then_some(Port { number: desired.port, is_vital: false });
    NetworkNeeds {
        hosts: nodes().map(|(key, it)| (FleetKey::current(key), it.address)).collect(),
        ports: port.into_iter().collect(),
        interfaces: nodes().filter_map(interface).collect(),
        ..NetworkNeeds::default()
    }
}

impl Balancer<'_> {
    /// Lists the foreign machines that have one of the additional virtual IPs. An address is checked from the hosts in its network.
    async fn owners_of_additional_ips(
        &mut self,
        hosts: &[Name],
    ) -> Result<BTreeSet<String>, HostError> {
        let limit = u32::try_from(ADDRESS_PROBE_TIME.as_millis()).unwrap_or(u32::MAX);
        let mut owners = BTreeSet::new();
        for additional in
            self.run_config.desired.virtual_ip.iter().flat_map(|it| it.additional.values())
        {
            let (address, observations) = (additional.address.address(), &self.observations);
            let listen = async |key: FleetKey, host: Locked| {
                let node = observations.get(&key).filter(|it| !it.holds());
                let own =
                    node.and_then(|it| it.addresses.iter().find(|own| is_in_network(own, address)));
                let Some(own) = own.cloned() else { return Ok(ListenReply::default()) };
                host.listen(ListenRequest {
                    address: address.to_string(),
                    own: own.address,
                    interface: own.interface,
                    limit,
                })
                .await
            };
            let heard = most_severe(self.fleet.some(&keys(hosts), listen).await)?
                .into_values()
                .collect::<Vec<_>>();
            owners.extend(
                self.foreign_owners(&heard).iter().map(|link| format!("{link} ({address})")),
            );
        }
        Ok(owners)
    }

    /// Lists the owners that are none of the nodes. A node that does not answer could be any of them.
    fn foreign_owners(&self, heard: &[ListenReply]) -> BTreeSet<String> {
        if self.layouts.keys().any(|it| !self.observations.contains_key(it)) {
            return BTreeSet::new();
        }
        let own: BTreeSet<&String> = self.observations.values().flat_map(|it| &it.links).collect();
        heard.iter().flat_map(|it| &it.owners).filter(|it| !own.contains(it)).cloned().collect()
    }

    /// Checks that no other machine uses the virtual IP or its router id. If the nodes serve that address already, the check continues in
    /// the background while the proxies change.
    pub(crate) async fn listen(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        let requests = self.listen_requests(hosts, LISTEN_TIME);
        if self.listening.is_none() && !requests.is_empty() && self.keeps_virtual_ip() {
            let asked = requests.keys().cloned().collect();
            let connected = most_severe(self.fleet.some(&asked, async |_, host| Ok(host)).await)?;
            let tasks = self.listening.insert(JoinSet::new());
            for (key, host) in connected {
                let request = requests[&key].clone();
                tasks.spawn(async move { host.listen(request).await });
            }
            return Ok(());
        }
        let mut conflicts = self.conflicts(hosts, LISTEN_TIME).await?;
        conflicts.owners.extend(self.owners_of_additional_ips(hosts).await?);
        self.before = Some(conflicts);
        Ok(())
    }

    /// Returns true if no file that this run writes can make a node claim another address or router id, even after a reboot.
    fn keeps_virtual_ip(&self) -> bool {
        let (nodes, desired) = (|| self.observations.values(), &self.run_config.desired);
        desired.virtual_ip.as_ref().is_some_and(|it| it.additional.is_empty())
            && nodes().any(|it| it.holds() && it.facts.is_ours() && it.facts.runs_keepalived())
            && !nodes().any(|it| it.facts.moves_vrrp)
    }

    /// Collects the replies of a background [`Self::listen`], and stores the conflicts once all hosts have replied. If a request has
    /// failed, nothing is stored, and the planner repeats the step in the foreground.
    pub(crate) fn collect_listening(&mut self) {
        let Some(tasks) = self.listening.as_mut().filter(|it| !it.is_empty()) else { return };
        while let Some(ended) = tasks.try_join_next() {
            let Ok(Ok(reply)) = ended else {
                self.listening = Some(JoinSet::new());
                return;
            };
            self.heard.push(reply);
        }
        if tasks.is_empty() {
            self.before = Some(self.judge(&self.heard));
        }
    }

    /// Listens on these hosts for foreign users of the virtual IP or its router id.
    pub(crate) async fn conflicts(
        &mut self,
        hosts: &[Name],
        limit: Duration,
    ) -> Result<NetworkConflicts, HostError> {
        let requests = self.listen_requests(hosts, limit);
        let asked = requests.keys().cloned().collect();
        let listen = async |key: FleetKey, host: Locked| host.listen(requests[&key].clone()).await;
        let heard: Vec<ListenReply> =
            most_severe(self.fleet.some(&asked, listen).await)?.into_values().collect();
        Ok(self.judge(&heard))
    }

    /// Returns the request for each of these hosts, except for the holder, which cannot probe for its own address.
    fn listen_requests(
        &self,
        hosts: &[Name],
        limit: Duration,
    ) -> BTreeMap<FleetKey, ListenRequest> {
        let Some(virtual_ip) = &self.run_config.desired.virtual_ip else { return BTreeMap::new() };
        let limit = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
        let request = |key: &FleetKey| {
            let observation = self.observations.get(key).filter(|it| !it.holds())?;
            let address = virtual_ip.address.address();
            // A host with a strict reverse path filter ignores a question from an address of another network.
            let own = match observation.addresses.iter().find(|own| is_in_network(own, address)) {
                Some(own) => own.address.clone(),
                None => self.layouts.get(key)?.placement.address.to_string(),
            };
            Some(ListenRequest {
                address: address.to_string(),
                own,
                interface: observation.wanted.interface.as_ref()?.to_string(),
                limit,
            })
        };
        keys(hosts).into_iter().filter_map(|it| Some((it.clone(), request(&it)?))).collect()
    }

    /// Returns the foreign machines in the replies.
    fn judge(&self, heard: &[ListenReply]) -> NetworkConflicts {
        let locations: BTreeSet<IpAddr> =
            self.layouts.values().map(|it| it.placement.address).collect();
        let id =
            self.run_config.desired.virtual_ip.as_ref().map(|it| u32::from(it.router_id.get()));
        let routers = heard.iter().flat_map(|it| &it.routers).filter(|it| Some(it.id) == id);
        let routers = routers.filter_map(|it| it.address.parse().ok());
        NetworkConflicts {
            owners: self.foreign_owners(heard),
            routers: routers.filter(|it| !locations.contains(it)).collect(),
        }
    }
}
