//! Connections to the ports of this host.
#![expect(clippy::disallowed_methods, reason = "opens sockets")]

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clients::kubernetes::{Api, CallError, Credentials};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::facts;
use crate::error::AgentError;

const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// Connects to a TCP port and returns the stream with the parsed address. Refuses addresses that do not belong to this host.
pub(crate) async fn connect(address: &str) -> Result<(TcpStream, SocketAddr), AgentError> {
    let target: SocketAddr = address.parse().map_err(|_| {
        AgentError::Invalid(format!("{address:?} is not an IP address with a port"))
    })?;
    if !is_own(target.ip())? {
        return Err(AgentError::Refused(format!("{} is not an address of this host", target.ip())));
    }
    let connected = in_time(address, TcpStream::connect(target)).await?;
    connected
        .set_nodelay(true)
        .map_err(AgentError::failed(format!("configure the connection to {address}")))?;
    Ok((connected, target))
}

/// Connects to an API server over a stream from [`connect`], and again whenever the server ends the connection.
pub(crate) async fn open_api(
    stream: TcpStream,
    server: SocketAddr,
    credentials: &Credentials,
) -> Result<Api, CallError> {
    let reconnect = move || async move { Some(connect(&server.to_string()).await.ok()?.0) };
    Api::open_reconnecting(stream, reconnect, server.ip(), credentials).await
}

/// Waits for a connection to `target`, for at most [`CONNECT_LIMIT`].
pub(crate) async fn in_time<T>(
    target: &str,
    connecting: impl Future<Output = std::io::Result<T>>,
) -> Result<T, AgentError> {
    let connected = timeout(CONNECT_LIMIT, connecting).await;
    let connected = connected.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
    connected.map_err(AgentError::failed(format!("connect to {target}")))
}

/// Returns true if `address` belongs to this host. The check keeps the agent from being a proxy into the host's network.
fn is_own(address: IpAddr) -> Result<bool, AgentError> {
    if address.is_loopback() {
        return Ok(true);
    }
    let own = facts::network::addresses()?;
    Ok(own.iter().any(|it| it.address.parse() == Ok(address)))
}
