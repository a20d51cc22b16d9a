//! A probe of the API at its endpoint, as clients see it.
#![expect(clippy::disallowed_methods, reason = "connects from this machine, for a limited time")]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use clients::kubernetes::Api;
use host::HostError;
use host::messages::CheckNetworkRequest;
use planner::control_plane::Endpoint;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::drivers::health::{reach, retry_until};
use crate::engine::{Fleet, chain};

/// The time in which the endpoint must accept a connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(3);
/// The time in which a host must have tried to connect.
pub(super) const HOST_LIMIT: Duration = Duration::from_secs(10);

/// The result of a probe. Each reason is a clause for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probed {
    /// An API server is ready at the endpoint.
    Answers,
    /// Hosts of the control plane can connect to the endpoint. This machine cannot, for this reason.
    OnlyFromHosts(String),
    /// No API server is ready at the endpoint, for this reason.
    Fails(String),
}

/// Asks for `/readyz` from this machine. If that cannot connect, tries from the hosts, because it may be outside their network.
pub async fn probe_endpoint(fleet: &Fleet, endpoint: &Endpoint) -> Probed {
    let server = (endpoint.host().trim_matches(['[', ']']), endpoint.port());
    // A virtual IP may be moving.
    let reason = match retry_until(|| ask(server), |it| matches!(it, Ok(Probed::Answers))).await {
        Ok(probed) => return probed,
        Err(reason) => reason,
    };
    let from_hosts =
        fleet.first(async |_, host| match reach(&host, "the endpoint", server).await? {
            None => Ok(()),
            Some(fault) => Err(HostError::Unreachable {
                host: host.name().clone(),
                source: fault.headline().into(),
            }),
        });
    match timeout(HOST_LIMIT, from_hosts).await {
        Ok(Ok(())) => Probed::OnlyFromHosts(reason),
        _ => Probed::Fails(reason),
    }
}

/// Returns the addresses that a name has on this machine or on the first host that answers. An IP address stands for itself.
pub async fn resolve(fleet: &Fleet, name: &str) -> BTreeSet<IpAddr> {
    if let Ok(address) = name.parse() {
        return [address].into();
    }
    let on_host = fleet.first(async |_, host| {
        let limit = CONNECT_LIMIT.as_millis().try_into().unwrap_or(u32::MAX);
        let request = CheckNetworkRequest {
            names: vec![name.to_owned()],
            limit,
            ..CheckNetworkRequest::default()
        };
        Ok(host.check_network(request).await?.0.names)
    });
    let (here, on_host) =
        tokio::join!(timeout(CONNECT_LIMIT, lookup_host((name, 0))), timeout(HOST_LIMIT, on_host));
    let mut addresses = BTreeSet::new();
    if let Ok(Ok(found)) = here {
        addresses.extend(found.map(|socket| socket.ip()));
    }
    if let Ok(Ok(names)) = on_host {
        addresses.extend(
            names.iter().flat_map(|it| &it.addresses).filter_map(|it| it.parse::<IpAddr>().ok()),
        );
    }
    addresses
}

/// Asks once.
///
/// # Errors
/// Returns the reason if no TCP connection was made.
async fn ask(server: (&str, u16)) -> Result<Probed, String> {
    let stream = connect(server).await?;
    let address = stream.peer_addr().map_err(|it| chain(&it))?.ip();
    let asked = async { Api::open_anonymous(stream, address).await?.is_ready_or_refuses().await };
    Ok(match asked.await {
        Ok(true) => Probed::Answers,
        Ok(false) => Probed::Fails("the API server there is not ready".to_owned()),
        Err(_) => {
            Probed::Fails("the connection is accepted, but no API server answers on it".to_owned())
        }
    })
}

/// Connects from this machine.
///
/// # Errors
/// Returns the reason if no connection was made.
pub(super) async fn connect(server: (&str, u16)) -> Result<TcpStream, String> {
    let connected = timeout(CONNECT_LIMIT, TcpStream::connect(server)).await;
    connected.map_err(|_| "the connection timed out".to_owned())?.map_err(|it| chain(&it))
}
