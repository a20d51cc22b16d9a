//! A control plane as those see it who use it: where its API servers are, and a certificate for a client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use clients::kubernetes::Credentials;
pub use planner::kubernetes::ADMINISTRATORS;
use planner::kubernetes::CaKind;
use planner::name::ClusterName;
use planner::pki::Certificate;
use planner::pki::rotation::issuers;

use super::layout::ca;
use crate::actions::Issued;
use crate::actions::signing::Issuer;
use crate::engine::Fleet;

/// The user and the group of the provider in the API.
pub(super) const PROVIDER: (&str, &str) = ("terraform-provider-ha", ADMINISTRATORS);

/// What is known of a control plane without being asked.
#[derive(Clone, Debug)]
pub struct Access {
    /// Part of its paths.
    pub name: ClusterName,
    /// Its CA, PEM.
    pub ca: String,
    /// Where the API server of each node listens, by its name.
    pub nodes: BTreeMap<String, SocketAddr>,
}

impl Access {
    /// The CAs without those above them, whose other clients a kubelet must not accept.
    pub(super) fn trusted(&self) -> String {
        issuers(&self.ca).iter().map(Certificate::pem).collect()
    }
}

/// Has a certificate for a user in a group (empty: in none) signed by the first node that can, for at most 24 hours. Nothing
/// is written anywhere.
///
/// # Errors
/// Why no node has signed, by its key.
pub async fn issue(
    fleet: &Fleet,
    access: &Access,
    client_subject: (&str, &str),
    lifetime: Duration,
) -> Result<Issued, BTreeMap<String, String>> {
    let directory = ca(&access.name, CaKind::Cluster);
    let of = "the control plane";
    let issuer = Issuer { of, certificate: &access.ca, directory: &directory };
    issuer.issue(fleet, client_subject, lifetime).await
}

/// Returns credentials for the questions of one read, or `None` if no node signs a certificate.
pub(super) async fn credentials(fleet: &Fleet, access: &Access) -> Option<Credentials> {
    let issued = issue(fleet, access, PROVIDER, Duration::from_mins(10)).await.ok()?;
    Credentials::new(&access.ca, &issued.certificate, &issued.key).ok()
}
