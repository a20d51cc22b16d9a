//! Asks hosts about the network between them: each new one opens its ports for a moment, and the others try them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use host::messages::{CheckNetworkRequest, FactsRequest};
use host::{Host, HostError, Locked};

use super::differences::{Difference, differences};
use super::routes::{BlockedRoutes, Firewall, closed};
use crate::engine::{Answers, Fleet, chain};

/// Milliseconds. The kernel repeats a first packet after 1 s and after 3 s, so two lost ones are no silence.
const LIMIT: u32 = 4000;
/// An agent tries so many at a time.
const AT_ONCE: usize = 64;

const FIREWALLD: &str = "firewalld.service";
const UFW: &str = "/etc/ufw/ufw.conf";

/// What hosts need of the network between them. Local hosts are left out: they share one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkNeeds {
    /// Where the others reach each host, by its key.
    pub hosts: BTreeMap<String, IpAddr>,
    /// On which the services of each host listen.
    pub ports: Vec<Port>,
    /// What runs elsewhere and is used by each host, by what people call it. One that it reaches is enough.
    pub servers: BTreeMap<String, SocketAddr>,
    /// DNS names that are to lead to the same address from everywhere.
    pub names: Vec<String>,
    /// The interfaces that matter, where those are not the ones of the addresses, by the keys of hosts.
    pub interfaces: BTreeMap<String, String>,
}

/// A TCP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Port {
    /// Its number.
    pub number: u16,
    /// Whether nothing works before all hosts reach it.
    pub is_vital: bool,
}

/// What was found. Where all is well, there is nothing in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkErrors {
    /// Between hosts.
    pub closed: Option<BlockedRoutes>,
    /// Among hosts.
    pub differences: Vec<Difference>,
}

impl Fleet {
    /// Tries all ways from and to the hosts that are `new`. Those that do not answer are for the planner to judge. A port of a
    /// host that was there before is left to its service, which may be starting.
    pub async fn check_network(
        &mut self,
        needs: &NetworkNeeds,
        new: &BTreeSet<String>,
    ) -> NetworkErrors {
        let keys: BTreeSet<String> = needs.hosts.keys().cloned().collect();
        if keys.is_disjoint(new) {
            return NetworkErrors::default();
        }
        let open = async |key: String, host: Locked| {
            let ports = if new.contains(&key) { needs.sockets(&key) } else { Vec::new() };
            let names = needs.names.clone();
            let request = CheckNetworkRequest {
                ports,
                names,
                limit: LIMIT,
                ..CheckNetworkRequest::default()
            };
            host.check_network(request).await
        };
        let opened = answered(self.some(&keys, open).await);
        // As long as these are there, the ports are open.
        let (mut seen, mut ports) = (BTreeMap::new(), Vec::new());
        for (key, (reply, open)) in opened {
            seen.insert(key, reply);
            ports.push(open);
        }

        // No host reaches a host that is down, and no firewall is to blame for that.
        let mut needs = needs.clone();
        needs.hosts.retain(|key, _| seen.contains_key(key));
        let routes = needs.routes(new);
        let keys = routes.keys().cloned().collect();
        let dial = async |key: String, host: Locked| {
            let mut dialled = Vec::new();
            for some in routes[&key].chunks(AT_ONCE) {
                let targets = some.iter().map(|it| it.at.to_string()).collect();
                let request =
                    CheckNetworkRequest { targets, limit: LIMIT, ..CheckNetworkRequest::default() };
                dialled.extend(host.check_network(request).await?.0.dialled);
            }
            Ok::<_, HostError>(dialled)
        };
        let dialled = answered(self.some(&keys, dial).await);
        drop(ports);

        let mut closed = closed(&needs, &routes, &seen, &dialled);
        if let Some(closed) = &mut closed {
            let ask = async |_, host: Locked| firewall(&host).await;
            closed.firewalls = answered(self.some(&closed.targets(), ask).await);
        }
        NetworkErrors { closed, differences: differences(&needs, &seen) }
    }
}

impl NetworkNeeds {
    /// Where the services of a host listen.
    fn sockets(&self, key: &str) -> Vec<String> {
        let Some(address) = self.hosts.get(key) else { return Vec::new() };
        self.ports.iter().map(|it| SocketAddr::new(*address, it.number).to_string()).collect()
    }
}

/// What is not known is no error.
fn answered<T>(answers: Answers<T>) -> BTreeMap<String, T> {
    let one = |(key, answer): (String, Result<T, HostError>)| match answer {
        Ok(answer) => Some((key, answer)),
        Err(error) => {
            tracing::warn!(host = key, error = %chain(&error), "the network of the host is not checked");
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
    // Its unit is active even where it is switched off.
    let settings = host.read(UFW, 0).await?;
    let settings = String::from_utf8_lossy(&settings.content);
    let is_on = settings.lines().any(|it| it.trim().eq_ignore_ascii_case("ENABLED=yes"));
    Ok(if is_on { Firewall::Ufw } else { Firewall::Other })
}
