//! Comparison of each configured OIDC issuer with the issuer that its discovery document names.
//!
//! An API server requires both to be equal. If they differ for one issuer, it refuses to reload the whole list.

use std::time::Duration;

use futures_util::future::join_all;
use host::HostError;
use planner::control_plane::{Component, Jwt, Keyring, issuer_section};
use tokio::time::timeout;

use crate::drivers::control_plane::ControlPlane;
use crate::drivers::control_plane::observe::host_facts::HostReply;
use crate::engine::{Fleet, causes};

/// The agent gives up after 3 s. This timeout also covers a node that does not answer.
const TIMEOUT: Duration = Duration::from_secs(4);

/// An issuer whose discovery document names another issuer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`authentication.jwt[{index}].issuer.url` is {configured:?}, but the discovery document {document} names the issuer {published:?}. The API servers reject all tokens of this issuer and do not load changes to any other issuer. Set `url` to {published:?}, or correct the identity provider"
)]
pub struct IssuerMismatch {
    /// The position of the issuer in `authentication.jwt`.
    pub index: usize,
    /// The URL in the configuration.
    pub configured: String,
    /// The URL of the discovery document.
    pub document: String,
    /// The field `issuer` of the discovery document.
    pub published: String,
}

/// Returns the issuers whose discovery documents name another issuer, as seen by the first node that can fetch each document.
///
/// An issuer that no node reaches is only logged: it may run in the cluster, or be reachable only through a proxy.
pub async fn issuer_mismatches(fleet: &Fleet, issuers: &[Jwt]) -> Vec<IssuerMismatch> {
    let checks = issuers.iter().enumerate().map(|(index, jwt)| compare(fleet, index, jwt));
    join_all(checks).await.into_iter().flatten().collect()
}

async fn compare(fleet: &Fleet, index: usize, jwt: &Jwt) -> Option<IssuerMismatch> {
    let (configured, document) = (jwt.issuer.to_string(), jwt.document_url());
    let ca_bundle = jwt.certificate_authority.as_deref();
    let asked = fleet.first(async |_, host| host.discover_issuer(&document, ca_bundle).await);
    let reason = match timeout(TIMEOUT, asked).await {
        Ok(Ok(published)) if published == configured => return None,
        Ok(Ok(published)) => {
            return Some(IssuerMismatch { index, configured, document, published });
        }
        Ok(Err(errors)) => causes(&errors),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(
        issuer = configured,
        reason,
        "cannot fetch the discovery document, so the OIDC issuer is not checked"
    );
    None
}

impl HostReply<'_> {
    /// Returns whether the authentication configuration on the host lists exactly the desired issuers.
    pub(crate) fn has_desired_issuers(&self) -> Result<bool, HostError> {
        let (desired, keyring) = (&self.run_config.desired, Keyring::default());
        let wanted =
            self.layout.wanted(desired, Component::ApiServer, desired.version, &keyring)?;
        Ok(wanted.files.iter().all(|it| {
            let found = self.content(&it.path).unwrap_or_default();
            issuer_section(&it.path, found) == issuer_section(&it.path, &it.content)
        }))
    }
}

impl ControlPlane<'_> {
    /// Refuses a new or changed list of issuers if a discovery document contradicts it.
    ///
    /// A list that a node already has is not checked, so that it blocks no repair. A refresh warns about that list.
    pub(crate) async fn check_new_issuers(&self) -> Result<(), HostError> {
        if self.observations.values().any(|it| it.has_desired_issuers) {
            return Ok(());
        }
        let found = issuer_mismatches(self.fleet, &self.run_config.desired.jwt).await;
        if found.is_empty() {
            return Ok(());
        }
        Err(HostError::Failed {
            host: self.run_config.called.clone(),
            call: "configure the OIDC issuers".to_owned(),
            reason: found.iter().map(ToString::to_string).collect::<Vec<_>>().join(". "),
        })
    }
}
