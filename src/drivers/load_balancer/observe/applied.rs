//! A typed view of the configuration in a load balancer's record.

use std::net::IpAddr;

use planner::load_balancer::Engine;
use serde::Deserialize;

use crate::drivers::Recorded;
use crate::engine::record::view;

/// The attributes that are read without a Terraform state.
#[derive(Default, Deserialize)]
pub(crate) struct Applied {
    engine: Option<String>,
    install: Option<String>,
    pub(crate) port: Option<u16>,
    virtual_ip: Option<VirtualIp>,
}

#[derive(Deserialize)]
struct VirtualIp {
    /// The address with any prefix length.
    address: String,
}

impl Applied {
    /// Reads the record of a host. Without one, the attributes have their defaults.
    pub(crate) fn of(recorded: &Recorded) -> Self {
        recorded.record().and_then(|it| view(&it.applied)).unwrap_or_default()
    }

    pub(crate) fn engine(&self) -> Engine {
        if self.engine.as_deref() == Some("nginx") { Engine::Nginx } else { Engine::Haproxy }
    }

    /// Returns true if the provider installs the packages, which `install = "never"` leaves to the user.
    pub(crate) fn installs_packages(&self) -> bool {
        self.install.as_deref() != Some("never")
    }

    pub(crate) fn virtual_ip(&self) -> Option<IpAddr> {
        self.virtual_ip.as_ref()?.address.split('/').next()?.parse().ok()
    }
}
