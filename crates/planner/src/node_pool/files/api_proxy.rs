//! The service and the settings of a node's proxy for the API (ADR 0031).

use std::net::{Ipv4Addr, SocketAddr};

use formats::node::ApiProxy;
use formats::service::{AgentService, Service};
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
    AgentService::API_PROXY.program(&host.binaries, None)
}

/// Returns the service of the proxy.
pub fn service(host: &HostSettings, port: u16) -> Service {
    let (name, about) = (UNIT.trim_end_matches(".service"), "Proxy for the Kubernetes API");
    let mut it = AgentService::API_PROXY.service(name, about, &program(host), false);
    it.arguments.extend([paths::API_PROXY.to_owned(), port.to_string()]);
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
