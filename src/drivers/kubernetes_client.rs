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
    /// Verifies the server by the address at which it is asked.
    pub(crate) fn at(at: SocketAddr) -> Self {
        Self { at, identity: at.ip() }
    }

    /// Connects through the server's host. Returns `None` if nothing listens.
    pub(crate) async fn open(
        self,
        host: &Host,
        credentials: &Credentials,
    ) -> Option<Result<Api, CallError>> {
        let stream = host.forward(&self.at.to_string()).await.ok()?;
        Some(self.open_over(Box::new(stream), host, credentials).await)
    }

    /// Connects over a stream that `host` forwards to the server, and over further ones whenever the server ends the connection.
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
