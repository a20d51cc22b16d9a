//! The service and the settings of a node's proxy for the API (ADR 0031).

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use formats::node::ApiProxy;
use formats::service::{Hardening, Service};
use sha256::Sha256;

use super::{ClusterSettings, HostSettings, paths};

/// The unit of the proxy.
pub const UNIT: &str = "kube-api-proxy.service";

/// Returns the address on which the proxy listens.
pub fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Returns the path of the proxy's copy of the agent.
pub fn program(host: &HostSettings) -> String {
    format!("{}/api-proxy/ha-agent", host.binaries)
}

/// Returns the service of the proxy.
pub fn service(host: &HostSettings, port: u16) -> Service {
    let mut it = Service::new(
        UNIT.trim_end_matches(".service"),
        "Proxy for the Kubernetes API",
        &program(host),
    );
    it.arguments = vec!["api-proxy".to_owned(), paths::API_PROXY.to_owned(), port.to_string()];
    (it.restart_delay, it.stop_timeout) = (Duration::from_millis(200), Duration::from_secs(2));
    it.open_files = Some(65_536);
    it.hardening = Hardening::ALL.iter().copied().collect();
    it.capabilities = Some(Vec::new());
    it.is_killed_last = true;
    it
}

/// Returns the settings of a node's proxy. It prefers the API server on its own host. Otherwise the order follows from a hash, so that
/// the nodes spread evenly over the API servers, also over those that remain after a failure.
pub fn settings(
    cluster: &ClusterSettings,
    host: &HostSettings,
    servers: impl IntoIterator<Item = SocketAddr>,
) -> ApiProxy {
    let mut servers: Vec<_> = servers.into_iter().collect();
    servers.sort_by_cached_key(|it| {
        (it.ip() != host.address, Sha256::digest(format!("{} {it}", host.name)))
    });
    ApiProxy { servers, endpoint: cluster.endpoint.clone(), ca: paths::CA.to_owned() }
}
