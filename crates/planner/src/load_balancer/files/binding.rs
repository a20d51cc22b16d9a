//! The form in which a node puts a virtual IP on its interface, so that it never becomes the node's source address (ADR 0036).

use std::net::IpAddr;

use crate::load_balancer::desired::value_types::Network;

/// Returns a virtual IP as keepalived gets it, on a node that has the address `own`, and these networks on the interface of the virtual
/// IP. Only an IPv4 address on a network that the node does not reach otherwise keeps its prefix. IPv6 addresses are marked as deprecated
/// instead.
pub fn binding(configured: Network, own: IpAddr, networks: &[Network]) -> Network {
    let address = configured.address();
    let has_route = configured.has(own) || networks.iter().any(|network| network.has(address));
    if address.is_ipv4() && has_route { Network::single(address) } else { configured }
}

/// Returns true if this keepalived configuration has the address as a virtual IP.
pub fn is_bound(config: &str, address: IpAddr) -> bool {
    let mut networks = config.lines().filter_map(|line| line.trim().split_once(" dev "));
    networks.any(|(network, _)| network.parse::<Network>().is_ok_and(|it| it.address() == address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_prefix_only_where_it_adds_needed_route() {
        let bound = |configured: &str, network: &str| {
            binding(configured.parse().unwrap(), [10, 0, 0, 1].into(), &[network.parse().unwrap()])
                .to_string()
        };
        for configured in ["10.0.0.200", "10.0.0.200/25", "10.0.0.200/24", "10.0.0.200/16"] {
            assert_eq!(bound(configured, "10.0.0.1/24"), "10.0.0.200/32");
        }
        assert_eq!(bound("10.0.0.200/24", "10.0.0.1/32"), "10.0.0.200/32");
        assert_eq!(bound("10.9.0.200/24", "10.0.0.1/24"), "10.9.0.200/24");
        assert_eq!(bound("fd00::100/64", "fd00::1/64"), "fd00::100/64");
    }

    #[test]
    fn finds_only_virtual_ips() {
        let config = "unicast_src_ip 10.0.0.1\n  10.0.0.100/25 dev eth0\n";
        assert!(is_bound(config, [10, 0, 0, 100].into()));
        assert!(!is_bound(config, [10, 0, 0, 1].into()));
    }
}
