//! Preflight check of the network: each new host briefly opens its ports, and the other hosts connect to them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use host::messages::{CheckNetworkReply, CheckNetworkRequest, Dialled, FactsRequest};
use host::{Host, HostError, Locked, OpenPorts};
use planner::host::Firewall;
use tokio::time::sleep;

use super::differences::{Difference, differences};
use super::routes::{BlockedRoutes, Route, closed, lacks_address};
use crate::engine::{Answers, Fleet, FleetKey, chain};

/// Timeout of a probe, in milliseconds. The kernel retransmits a SYN after 1 s and after 3 s, so two lost packets are tolerated.
const PROBE_TIMEOUT_MS: u32 = 4000;
/// Maximum number of targets that an agent accepts in one request.
const MAX_TARGETS_PER_REQUEST: usize = 64;

/// The number of seconds for which a new host may lack its address. A cloud may attach the private network after the boot, and the host
/// then still has to notice the interface and ask for its address.
const ADDRESS_WAIT_SECONDS: u32 = 30;

const FIREWALLD: &str = "firewalld.service";
const UFW: &str = "/etc/ufw/ufw.conf";

/// The network requirements of a resource's hosts. Local hosts are excluded, because they share one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkNeeds {
    /// The address at which the other hosts reach each host, by the host's key.
    pub hosts: BTreeMap<FleetKey, IpAddr>,
    /// The ports that the services on each host listen on.
    pub ports: Vec<Port>,
    /// External servers that every host uses, by display name. A host must reach at least one of them.
    pub servers: BTreeMap<String, SocketAddr>,
    /// DNS names that must resolve to the same addresses on all hosts.
    pub names: Vec<String>,
    /// The interface whose MTU is compared, by the host's key. The default is the interface that has the host's address.
    pub interfaces: BTreeMap<FleetKey, String>,
}

/// A TCP port that hosts must reach on each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Port {
    /// The port number.
    pub number: u16,
    /// True if the resource cannot work at all unless every host reaches this port.
    pub is_vital: bool,
}

/// The problems that the network check found. Empty if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkErrors {
    /// Blocked connections, if any.
    pub closed: Option<BlockedRoutes>,
    /// DNS results and MTUs that differ between hosts.
    pub differences: Vec<Difference>,
}

impl Fleet {
    /// Probes all connections from and to the hosts in `new`. Unreachable hosts are skipped and left to the planner. Ports are opened
    /// only on new hosts: on an existing host the port belongs to its service, which may be starting.
    pub async fn check_network(
        &mut self,
        needs: &NetworkNeeds,
        new: &BTreeSet<FleetKey>,
    ) -> NetworkErrors {
        if !needs.hosts.keys().any(|it| new.contains(it)) {
            return NetworkErrors::default();
        }
        let (seen, ports) = self.open_ports(needs, new).await;

        // Skip hosts that are down, so that failed connections to them are not blamed on a firewall.
        let mut needs = needs.clone();
        needs.hosts.retain(|key, _| seen.contains_key(key));
        let routes = needs.routes(new);
        let keys = routes.keys().cloned().collect();
        let probe = async |key: FleetKey, host: Locked| dial(&host, &routes[&key]).await;
        let dialled = answered(self.some(&keys, probe).await);
        drop(ports);

        let mut closed = closed(&needs, &routes, &seen, &dialled);
        if let Some(closed) = &mut closed {
            closed.firewalls = self.firewalls(&closed.targets()).await;
        }
        NetworkErrors { closed, differences: differences(&needs, &seen) }
    }

    /// Probes the connections from the hosts of another resource, `clients`, to the ports of all hosts in `needs`, which must be new.
    /// Unreachable hosts are skipped.
    pub async fn check_ports_from(
        &mut self,
        clients: &Self,
        needs: &NetworkNeeds,
    ) -> Option<BlockedRoutes> {
        let (seen, ports) = self.open_ports(needs, &needs.hosts.keys().cloned().collect()).await;
        let mut needs = needs.clone();
        needs.hosts.retain(|key, _| seen.contains_key(key));
        let targets = needs.routes_from_outside();
        let probe = async |_, host: Host| dial(&host, &targets).await;
        let dialled = answered(clients.observe(probe).await);
        drop(ports);

        let routes = dialled.keys().map(|key| (key.clone(), targets.clone())).collect();
        let mut closed = closed(&needs, &routes, &seen, &dialled)?;
        closed.firewalls = self.firewalls(&closed.targets()).await;
        Some(closed)
    }

    /// Returns the active firewall of each host in `keys` that answers.
    pub async fn firewalls(&mut self, keys: &BTreeSet<FleetKey>) -> BTreeMap<FleetKey, Firewall> {
        answered(self.some(keys, async |_, host: Locked| firewall(&host).await).await)
    }

    /// Opens the ports on the hosts in `new`, and resolves the names on all hosts. The ports stay open until the guards are dropped. Waits
    /// up to [`ADDRESS_WAIT_SECONDS`] until the configured IP address of each new host is on one of its interfaces.
    async fn open_ports(
        &mut self,
        needs: &NetworkNeeds,
        new: &BTreeSet<FleetKey>,
    ) -> (BTreeMap<FleetKey, CheckNetworkReply>, Vec<OpenPorts>) {
        for waited in 0..ADDRESS_WAIT_SECONDS {
            let (seen, ports) = self.try_open_ports(needs, new).await;
            let Some((host, _)) = seen.iter().find(|it| lacks_address(it.1)) else {
                return (seen, ports);
            };
            if waited == 0 {
                tracing::info!("waiting for {host} to get the address {}", needs.hosts[host]);
            }
            drop(ports);
            sleep(Duration::from_secs(1)).await;
        }
        self.try_open_ports(needs, new).await
    }

    async fn try_open_ports(
        &mut self,
        needs: &NetworkNeeds,
        new: &BTreeSet<FleetKey>,
    ) -> (BTreeMap<FleetKey, CheckNetworkReply>, Vec<OpenPorts>) {
        let keys: BTreeSet<FleetKey> = needs.hosts.keys().cloned().collect();
        let open = async |key: FleetKey, host: Locked| {
            let ports = if new.contains(&key) { needs.sockets(&key) } else { Vec::new() };
            let names = needs.names.clone();
            let request = CheckNetworkRequest {
                ports,
                names,
                limit: PROBE_TIMEOUT_MS,
                ..CheckNetworkRequest::default()
            };
            host.check_network(request).await
        };
        let opened = answered(self.some(&keys, open).await);
        opened.into_iter().map(|(key, (reply, guard))| ((key, reply), guard)).unzip()
    }
}

async fn dial(host: &Host, routes: &[Route]) -> Result<Vec<Dialled>, HostError> {
    let mut dialled = Vec::new();
    for some in routes.chunks(MAX_TARGETS_PER_REQUEST) {
        let targets = some.iter().map(|it| it.at.to_string()).collect();
        let request = CheckNetworkRequest {
            targets,
            limit: PROBE_TIMEOUT_MS,
            full_packets: true,
            ..CheckNetworkRequest::default()
        };
        dialled.extend(host.check_network(request).await?.0.dialled);
    }
    Ok(dialled)
}

impl NetworkNeeds {
    /// Returns the socket addresses that the services of the host `key` listen on.
    fn sockets(&self, key: &FleetKey) -> Vec<String> {
        let Some(address) = self.hosts.get(key) else { return Vec::new() };
        self.ports.iter().map(|it| SocketAddr::new(*address, it.number).to_string()).collect()
    }
}

/// Returns the successful results and logs the failures. A host that cannot be checked does not fail the preflight.
fn answered<T>(answers: Answers<T>) -> BTreeMap<FleetKey, T> {
    let one = |(key, answer): (FleetKey, Result<T, HostError>)| match answer {
        Ok(answer) => Some((key, answer)),
        Err(error) => {
            tracing::warn!(host = %key, error = %chain(&error), "could not run the network check on the host");
            None
        }
    };
    answers.into_iter().filter_map(one).collect()
}

async fn firewall(host: &Host) -> Result<Firewall, HostError> {
    let units = vec![FIREWALLD.to_owned()];
    let facts = host.facts(FactsRequest { units, ..FactsRequest::default() }).await?;
    if facts.units.iter().any(|it| it.active == "active") {
        return Ok(Firewall::Firewalld);
    }
    // The ufw unit is active even when the firewall is disabled, so read its configuration instead.
    let settings = host.read(UFW, 0).await?;
    let settings = String::from_utf8_lossy(&settings.content);
    let is_on = settings.lines().any(|it| it.trim().eq_ignore_ascii_case("ENABLED=yes"));
    Ok(if is_on { Firewall::Ufw } else { Firewall::Other })
}
