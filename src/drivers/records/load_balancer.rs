//! The record of a load balancer.

use std::collections::BTreeMap;
use std::net::IpAddr;

use planner::load_balancer::Engine;
use serde::Deserialize;

use super::{HostEntries, RecordType, null_as_default};

/// The recorded configuration of an `ha_load_balancer`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct LoadBalancerRecord {
    #[serde(deserialize_with = "null_as_default")]
    pub nodes: HostEntries,
    pub port: Option<u16>,
    /// The addresses of the backends, by name.
    pub backends: Option<BTreeMap<String, String>>,
    engine: Option<String>,
    install: Option<String>,
    virtual_ip: Option<VirtualIp>,
}

#[derive(Debug, Deserialize)]
struct VirtualIp {
    /// The address with any prefix length.
    address: String,
    router_id: Option<u8>,
}

impl RecordType for LoadBalancerRecord {
    const KIND: &'static str = "load_balancer";
}

impl LoadBalancerRecord {
    pub fn engine(&self) -> Engine {
        if self.engine.as_deref() == Some("nginx") { Engine::Nginx } else { Engine::Haproxy }
    }

    /// Returns true if the provider installs the packages, which `install = "never"` leaves to the user.
    pub fn installs_packages(&self) -> bool {
        self.install.as_deref() != Some("never")
    }

    /// Returns true if the load balancer runs a virtual router with this ID, in the address family of `address`.
    pub fn has_router(&self, id: u8, address: IpAddr) -> bool {
        let has_id = self.virtual_ip.as_ref().is_some_and(|it| it.router_id == Some(id));
        has_id && self.virtual_ip().is_some_and(|it| it.is_ipv4() == address.is_ipv4())
    }

    pub fn virtual_ip(&self) -> Option<IpAddr> {
        self.virtual_ip.as_ref()?.address.split('/').next()?.parse().ok()
    }
}
