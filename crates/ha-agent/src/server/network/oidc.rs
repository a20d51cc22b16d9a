//! OIDC discovery documents, fetched from the network of this host.

use agent_api::{DiscoverReply, DiscoverRequest};

use crate::error::{AgentError, chain};

/// Returns the issuer that a discovery document names.
pub(crate) async fn discover(request: DiscoverRequest) -> Result<DiscoverReply, AgentError> {
    let ca_bundle = Some(request.ca_bundle.as_str()).filter(|it| !it.is_empty());
    let issuer = clients::oidc::issuer(&request.url, ca_bundle).await;
    Ok(DiscoverReply { issuer: issuer.map_err(|it| AgentError::Refused(chain(&it)))? })
}
