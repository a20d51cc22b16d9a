//! The connection to the API server of one host.

use std::net::{IpAddr, SocketAddr};

use async_recursion::async_recursion as boxed;
use clients::kubernetes::{Api, CallError, Credentials};
use host::{Host, Stream};

/// The address and TLS identity of an API server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Server {
    pub(crate) at: SocketAddr,
    /// An IP address that is in the server's certificate.
    pub(crate) identity: IpAddr,
}

impl Server {
    /// Returns the server at this address. Its certificate must contain that address.
    pub(crate) fn at(at: SocketAddr) -> Self {
        Self { at, identity: at.ip() }
    }

    /// Connects through the agent on the server's host. Returns `None` if the agent cannot open a connection to the server's port.
    pub(crate) async fn open(
        self,
        host: &Host,
        credentials: &Credentials,
    ) -> Option<Result<Api, CallError>> {
        let stream = host.forward(&self.at.to_string()).await.ok()?;
        Some(self.open_over(Box::new(stream), host, credentials).await)
    }

    /// Connects over `stream`, which `host` forwards to the server. If the server later ends the connection, the client asks `host` for
    /// a new stream.
    #[boxed]
    pub(crate) async fn open_over(
        self,
        stream: Box<dyn Stream>,
        host: &Host,
        credentials: &Credentials,
    ) -> Result<Api, CallError> {
        let host = host.clone();
        let reconnect = move || {
            let host = host.clone();
            async move { host.forward(&self.at.to_string()).await.ok() }
        };
        Api::open_reconnecting(stream, reconnect, self.identity, credentials).await
    }
}
