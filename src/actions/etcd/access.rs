//! Client access to a cluster: the addresses of its members, and short-lived client certificates.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::Credentials;
use planner::etcd::ClusterName;
use planner::health::Unusable;

use super::layout::ca;
use crate::actions::Issued;
use crate::actions::signing::Issuer;
use crate::engine::Fleet;

/// The information that a client needs to connect to a cluster.
#[derive(Clone, Debug)]
pub struct Access {
    /// The cluster name, which is part of the paths on its hosts.
    pub name: ClusterName,
    /// The CA certificate, in PEM.
    pub ca: String,
    /// The client address of each member, by member name.
    pub members: BTreeMap<String, SocketAddr>,
}

/// Issues a client certificate for `user`, valid for at most 24 hours. The first host that is able to signs it. No file is written.
///
/// # Errors
/// No host signed the certificate. The map holds the reason for each host, by fleet key.
pub async fn issue(
    fleet: &Fleet,
    access: &Access,
    user: &str,
    lifetime: Duration,
) -> Result<Issued, BTreeMap<String, Unusable>> {
    let directory = ca(access.name.as_str());
    let issuer = Issuer { of: "the cluster", certificate: &access.ca, directory: &directory };
    issuer.issue(fleet, (user, ""), lifetime).await
}

/// Returns client credentials for the requests of one refresh, or `None` if no host signs a certificate.
pub(super) async fn credentials(fleet: &Fleet, access: &Access) -> Option<Credentials> {
    let issued = issue(fleet, access, "provider", Duration::from_mins(10)).await.ok()?;
    Credentials::new(&access.ca, &issued.certificate, &issued.key).ok()
}
