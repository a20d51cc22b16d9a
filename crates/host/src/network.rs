//! Calls that check the network from a host.

use async_recursion::async_recursion as boxed;
use tonic::{Response, Streaming};

use super::messages::{CheckNetworkReply, CheckNetworkRequest, DiscoverRequest};
use super::{Host, HostError};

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
