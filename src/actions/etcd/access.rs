//! A cluster as those see it who use it: where its members are, and a certificate for a client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::Credentials;
use planner::etcd::ClusterName;

use super::layout::ca;
use crate::actions::Issued;
use crate::actions::signing::Issuer;
use crate::engine::Fleet;

/// What is known of a cluster without being asked.
#[derive(Clone, Debug)]
pub struct Access {
    /// Part of its paths.
    pub name: ClusterName,
    /// Its CA, PEM.
    pub ca: String,
    /// Where clients reach each member, by its name.
    pub members: BTreeMap<String, SocketAddr>,
}

/// Has a certificate for `user` signed by the first host that can, for at most 24 hours. Nothing is written anywhere.
///
/// # Errors
/// Why no host has signed, by its key.
pub async fn issue(
    fleet: &Fleet,
    access: &Access,
    user: &str,
    lifetime: Duration,
) -> Result<Issued, BTreeMap<String, String>> {
    let directory = ca(access.name.as_str());
    let issuer = Issuer { of: "the cluster", certificate: &access.ca, directory: &directory };
    issuer.issue(fleet, (user, ""), lifetime).await
}

/// Returns credentials for the questions of one read, or `None` if no host signs a certificate.
pub(super) async fn credentials(fleet: &Fleet, access: &Access) -> Option<Credentials> {
    let issued = issue(fleet, access, "provider", Duration::from_mins(10)).await.ok()?;
    Credentials::new(&access.ca, &issued.certificate, &issued.key).ok()
}
