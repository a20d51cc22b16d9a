//! Calls that check the network from a host, or close its connections.

use std::net::{IpAddr, SocketAddr};

use async_recursion::async_recursion as boxed;
use tonic::{Response, Streaming};

use super::messages::{CheckNetworkReply, CheckNetworkRequest, DisconnectRequest, DiscoverRequest};
use super::{Host, HostError, Locked};

/// A guard for the ports that a network check opened on a host. Dropping it closes the ports.
#[derive(Debug)]
pub struct OpenPorts {
    _call: Streaming<CheckNetworkReply>,
}

impl Host {
    /// Opens ports on the host, connects from there to the targets, and resolves names.
    ///
    /// # Errors
    /// Fails if the connection to the agent fails or the agent rejects the request. Failed probes are reported in the reply.
    #[boxed]
    pub async fn check_network(
        &self,
        request: CheckNetworkRequest,
    ) -> Result<(CheckNetworkReply, OpenPorts), HostError> {
        let checked = self.call("run the network check", async |mut it| {
            let mut replies = it.check_network(request).await?.into_inner();
            let reply = replies.message().await?.unwrap_or_default();
            Ok(Response::new((reply, OpenPorts { _call: replies })))
        });
        checked.await
    }

    /// Makes the host fetch an OIDC discovery document, and returns the issuer that it names. Takes at most 3 s.
    ///
    /// Without `ca_bundle`, the host's own CAs are trusted.
    ///
    /// # Errors
    /// Returns [`HostError::Failed`] if the host cannot fetch the document.
    #[boxed]
    pub async fn discover_issuer(
        &self,
        url: &str,
        ca_bundle: Option<&str>,
    ) -> Result<String, HostError> {
        let ca_bundle = ca_bundle.unwrap_or_default().to_owned();
        let request = DiscoverRequest { url: url.to_owned(), ca_bundle };
        let call = "read an OIDC discovery document";
        Ok(self.call(call, async |mut it| it.discover(request).await).await?.issuer)
    }
}

impl Locked {
    /// Closes the connections that the listener at `local` has accepted from `remote`.
    #[boxed]
    pub async fn disconnect(&self, local: SocketAddr, remote: IpAddr) -> Result<(), HostError> {
        let call = format!("close the connections from {remote}");
        let (local, remote) = (local.to_string(), remote.to_string());
        let request = DisconnectRequest { claim: self.claim(), local, remote };
        self.call(call, async |mut it| it.disconnect(request).await).await.map(drop)
    }
}
