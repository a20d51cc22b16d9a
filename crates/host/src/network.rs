//! What a host finds on its network.

use tonic::{Response, Streaming};

use super::messages::{CheckNetworkReply, CheckNetworkRequest, DiscoverRequest};
use super::{Host, HostError};

/// Ports of a host that others can try to reach. They are closed when this is dropped.
#[derive(Debug)]
pub struct OpenPorts {
    _call: Streaming<CheckNetworkReply>,
}

impl Host {
    /// Opens ports of the host, and tries to reach others from there.
    ///
    /// # Errors
    /// As every call.
    pub async fn check_network(
        &self,
        request: CheckNetworkRequest,
    ) -> Result<(CheckNetworkReply, OpenPorts), HostError> {
        let checked = self.call("check its network", async |mut it| {
            let mut replies = it.check_network(request).await?.into_inner();
            let reply = replies.message().await?.unwrap_or_default();
            Ok(Response::new((reply, OpenPorts { _call: replies })))
        });
        checked.await
    }

    /// Fetches an OIDC discovery document from the host, and returns the issuer that it names. Takes 3 s at most.
    ///
    /// Without `ca_bundle`, the CAs of the host are trusted.
    ///
    /// # Errors
    /// [`HostError::Failed`]: the host cannot fetch the document.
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
