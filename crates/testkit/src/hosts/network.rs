//! The network checks of a fake host.

use std::net::SocketAddr;

use agent_api::opened_port::State;
use agent_api::{
    Address, CheckNetworkReply, CheckNetworkRequest, DialRequest, DiscoverReply, InterfaceAddress,
    OpenedPort, ResolvedName,
};
use tonic::Status;
use tonic::codegen::tokio_stream::{Once, once};

use super::FakeHost;
use super::forward::dial;

pub(super) type Replies = Once<Result<CheckNetworkReply, Status>>;

/// Answers a network check. No port is in use, and no name resolves.
pub(super) fn check(host: &FakeHost, request: CheckNetworkRequest) -> Replies {
    // Injected failures apply only to calls that change the host.
    host.comes(None);
    let CheckNetworkRequest { ports, targets, names, .. } = request;
    let open = |port: String| {
        let is_own = port.parse().is_ok_and(|it: SocketAddr| host.has_address(it.ip()));
        let state = if is_own { State::Open } else { State::NoAddress };
        OpenedPort { state: state.into(), error: String::new() }
    };
    let address = |Address { interface, address, prefix }: Address| InterfaceAddress {
        interface,
        address,
        prefix,
        mtu: 1500,
    };
    let resolve = |name| ResolvedName { name, ..ResolvedName::default() };
    let addresses = host.state().addresses.clone();
    once(Ok(CheckNetworkReply {
        ports: ports.into_iter().map(open).collect(),
        dialled: dial(host, DialRequest { targets, ..DialRequest::default() }).dialled,
        names: names.into_iter().map(resolve).collect(),
        addresses: addresses.into_iter().map(address).collect(),
    }))
}

/// Returns the issuer of a discovery document that the test has made reachable.
pub(super) fn discover(host: &FakeHost, url: &str) -> Result<DiscoverReply, Status> {
    let issuer = host.state().issuers.get(url).cloned();
    let issuer = issuer.ok_or_else(|| Status::failed_precondition("connection refused"))?;
    Ok(DiscoverReply { issuer })
}
