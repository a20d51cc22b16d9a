//! Comparison of the DNS results and MTUs that must be the same on all hosts of a network. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use host::messages::{CheckNetworkReply, InterfaceAddress};
use planner::load_balancer::Network;
use planner::name::List;

use super::network::NetworkNeeds;
use crate::engine::FleetKey;

/// A network setting that differs between hosts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Difference {
    /// A DNS name resolves differently on different hosts.
    #[error(
        "{name} resolves {}: give all hosts the same name servers, and the same entry in /etc/hosts if there is one",
        Groups(found)
    )]
    Name {
        /// The DNS name.
        name: String,
        /// The keys of the hosts, grouped by their result of the lookup.
        found: BTreeMap<String, Vec<String>>,
    },
    /// Hosts in the same subnet have different MTUs.
    #[error(
        "the MTU is {}: large packets are dropped between these hosts, so set the same MTU on all of them, for example with `ip link set dev {interface} mtu {least}` on {host}, and persist it in that host's network configuration",
        Groups(found)
    )]
    Mtu {
        /// The names of the hosts, grouped by MTU in bytes.
        found: BTreeMap<u32, Vec<String>>,
        /// The smallest MTU.
        least: u32,
        /// A host with a larger MTU, used as the example in the message.
        host: String,
        /// The network interface of `host`.
        interface: String,
    },
}

/// Hosts grouped by a value, displayed as `1500 on a, b, and 9000 on c`.
struct Groups<'a, T>(&'a BTreeMap<T, Vec<String>>);

impl<T: fmt::Display> fmt::Display for Groups<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (what, hosts)) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", and " };
            write!(f, "{comma}{what} on {}", List(hosts))?;
        }
        Ok(())
    }
}

/// Returns the differences in DNS results and MTUs among the hosts' replies.
pub(super) fn differences(
    needs: &NetworkNeeds,
    seen: &BTreeMap<FleetKey, CheckNetworkReply>,
) -> Vec<Difference> {
    let names = needs.names.iter().filter_map(|it| name(it, seen));
    names.chain(mtus(needs, seen)).collect()
}

fn name(name: &str, seen: &BTreeMap<FleetKey, CheckNetworkReply>) -> Option<Difference> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (host, reply) in seen {
        let Some(resolved) = reply.names.iter().find(|it| it.name == name) else { continue };
        // Ignore a name that resolves to the host itself: a node may use its own API server.
        let is_own = |address: &String| {
            address.parse().is_ok_and(|it: IpAddr| it.is_loopback())
                || reply.addresses.iter().any(|own| own.address == *address)
        };
        let to = match &resolved.addresses[..] {
            [] => "to no address".to_owned(),
            all if all.iter().all(is_own) => continue,
            all => format!("to {}", List(all)),
        };
        found.entry(to).or_default().push(host.to_string());
    }
    (1 < found.len()).then(|| Difference::Name { name: name.to_owned(), found })
}

/// The interface that connects a host to its peers.
struct Link<'a> {
    host: &'a str,
    address: &'a InterfaceAddress,
    network: Network,
}

/// Compares MTUs within each subnet. Different subnets may differ, because the routers between them report oversized packets.
fn mtus(needs: &NetworkNeeds, seen: &BTreeMap<FleetKey, CheckNetworkReply>) -> Vec<Difference> {
    let links = seen.iter().filter_map(|(host, reply)| link(needs, host.as_str(), reply));
    let mut links: Vec<_> = links.collect();
    let mut differences = Vec::new();
    while let Some(network) = links.first().map(|it| it.network) {
        let (near, far): (Vec<_>, _) =
            links.into_iter().partition(|it| network.has(it.network.address()));
        links = far;
        differences.extend(mtu(&near));
    }
    differences
}

fn link<'a>(needs: &NetworkNeeds, host: &'a str, reply: &'a CheckNetworkReply) -> Option<Link<'a>> {
    let (own, named) = (*needs.hosts.get(host)?, needs.interfaces.get(host));
    let is_it = |it: &&InterfaceAddress| match named {
        Some(named) => it.interface == *named,
        None => it.address.parse() == Ok(own),
    };
    let address = reply.addresses.iter().filter(|it| it.mtu != 0).find(is_it)?;
    let network = Network::new(address.address.parse().ok()?, address.prefix.try_into().ok()?)?;
    Some(Link { host, address, network })
}

fn mtu(links: &[Link<'_>]) -> Option<Difference> {
    let least = links.iter().map(|it| it.address.mtu).min()?;
    let larger = links.iter().find(|it| least < it.address.mtu)?;
    let mut found: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for link in links {
        found.entry(link.address.mtu).or_default().push(link.host.to_owned());
    }
    let (host, interface) = (larger.host.to_owned(), larger.address.interface.clone());
    Some(Difference::Mtu { found, least, host, interface })
}

#[cfg(test)]
mod tests {
    use host::messages::ResolvedName;

    use super::*;

    const NAME: &str = "api.example.test";

    /// Checks hosts written as "a 10.0.0.1/24 eth0 1500 10.0.0.100". The last field is the address that `NAME` resolves to.
    fn check(hosts: &[&str], interfaces: &[(&str, &str)], expected: &[&str]) {
        let mut needs = NetworkNeeds { names: vec![NAME.to_owned()], ..NetworkNeeds::default() };
        let mut seen = BTreeMap::new();
        for host in hosts {
            let words: [&str; 5] = host.split(' ').collect::<Vec<_>>().try_into().unwrap();
            let [key, own, interface, mtu, leads] = words;
            let (address, prefix) = own.split_once('/').unwrap();
            needs.hosts.insert(key.into(), address.parse().unwrap());
            let own = InterfaceAddress {
                interface: interface.to_owned(),
                address: address.to_owned(),
                prefix: prefix.parse().unwrap(),
                mtu: mtu.parse().unwrap(),
            };
            let other = InterfaceAddress {
                interface: "vip0".to_owned(),
                address: format!("192.168.0.{}", seen.len() + 1),
                prefix: 24,
                mtu: 1400 + u32::try_from(seen.len()).unwrap(),
            };
            let resolved = ResolvedName {
                name: NAME.to_owned(),
                addresses: leads.split(',').filter(|it| *it != "-").map(str::to_owned).collect(),
                error: String::new(),
            };
            let reply = CheckNetworkReply {
                addresses: vec![other, own],
                names: vec![resolved],
                ..CheckNetworkReply::default()
            };
            seen.insert(key.into(), reply);
        }
        let interfaces = interfaces.iter().map(|(key, it)| ((*key).into(), (*it).to_owned()));
        needs.interfaces = interfaces.collect();
        let found: Vec<_> = differences(&needs, &seen).iter().map(ToString::to_string).collect();
        assert_eq!(found, expected, "{hosts:?}");
    }

    #[test]
    fn compares_resolved_names() {
        let a = "a 10.0.0.1/24 eth0 1500 10.0.0.100";
        check(&[a, "b 10.0.0.2/24 eth0 1500 10.0.0.100"], &[], &[]);
        let differs = "api.example.test resolves to 10.0.0.100 on a, c, and to no address on b: give all hosts the same name servers, and the same entry in /etc/hosts if there is one";
        let (b, c) = ("b 10.0.0.2/24 eth0 1500 -", "c 10.0.0.3/24 eth0 1500 10.0.0.100");
        check(&[a, b, c], &[], &[differs]);
        // The DNS record does not exist yet.
        check(&[b, "d 10.0.0.4/24 eth0 1500 -"], &[], &[]);
        // Each host uses its own API server through an entry in /etc/hosts.
        let own = ["d 10.0.0.4/24 eth0 1500 10.0.0.4", "e 10.0.0.5/24 eth0 1500 127.0.0.1"];
        check(&[a, own[0], own[1]], &[], &[]);
    }

    #[test]
    fn compares_mtu_in_network() {
        let (a, b) = ("a 10.0.0.1/24 eth0 9000 -", "b 10.0.0.2/24 eth1 1500 -");
        let differs = "the MTU is 1500 on b, and 9000 on a: large packets are dropped between these hosts, so set the same MTU on all of them, for example with `ip link set dev eth0 mtu 1500` on a, and persist it in that host's network configuration";
        check(&[a, b], &[], &[differs]);
        // Host b is behind a router, and the MTU of c is unknown.
        check(&[a, "b 10.0.1.2/24 eth0 1500 -", "c 10.0.0.3/24 eth0 0 -"], &[], &[]);
        let differs = "the MTU is 1400 on a, and 1401 on b: large packets are dropped between these hosts, so set the same MTU on all of them, for example with `ip link set dev vip0 mtu 1400` on b, and persist it in that host's network configuration";
        check(&[a, b], &[("a", "vip0"), ("b", "vip0")], &[differs]);
    }
}
