//! The choice of the form in which a node holds each virtual IP, from its addresses and its present configuration.

use std::net::IpAddr;

use host::messages::Address;
use planner::load_balancer::{Desired, Interface, Network, binding, is_bound};

use crate::drivers::load_balancer::HostLayout;
use crate::drivers::load_balancer::layout::network_of;

/// Returns each virtual IP with the prefix that the node should give it. `config` is the node's keepalived configuration.
pub(crate) fn choose(
    layout: &HostLayout,
    desired: &Desired,
    addresses: &[Address],
    config: &str,
) -> Vec<Network> {
    let (Some(virtual_ip), Some(usual)) =
        (&desired.virtual_ip, layout.interface(desired, addresses))
    else {
        return Vec::new();
    };
    let additional = virtual_ip
        .additional
        .values()
        .map(|it| (it.address, it.interface.as_ref().unwrap_or(&usual)));
    let configured: Vec<_> = [(virtual_ip.address, &usual)].into_iter().chain(additional).collect();
    let is_virtual = |address: IpAddr| {
        is_bound(config, address) || configured.iter().any(|(it, _)| it.address() == address)
    };
    let networks_on = |interface: &Interface| -> Vec<Network> {
        let found =
            addresses.iter().filter(|it| it.interface == interface.as_str()).filter_map(network_of);
        found.filter(|it| !is_virtual(it.address())).collect()
    };
    let own = layout.placement.address;
    configured
        .iter()
        .map(|(network, interface)| binding(*network, own, &networks_on(interface)))
        .collect()
}
