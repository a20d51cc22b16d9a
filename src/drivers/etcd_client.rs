//! The knowledge of an etcd cluster that its users need: the addresses of its members, the paths on its hosts, and client certificates.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::{Api, Credentials};
use formats::consumers::Consumers;
use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::etcd::ClusterName;
use planner::health::{Space, Unusable};
use planner::unit_name::Program;

use super::journal::Journal;
use crate::drivers::ca_rotation::read_text;
use crate::drivers::records::{EtcdRecord, RecordType as _};
use crate::drivers::signing::{ClientKey, Issuer};
use crate::drivers::{Issued, split_answers};
use crate::engine::record::Claim;
use crate::engine::{Fleet, FleetKey, chain};

/// The resource kind in the records on hosts.
pub const KIND: &str = EtcdRecord::KIND;

/// The quota of a member that was started without one.
const DEFAULT_QUOTA: u64 = 2 << 30;

/// The name of a member's server certificate.
pub(super) const SERVER: &str = "server";

impl Journal for Consumers {
    fn name(claim: &Claim) -> String {
        Self::record(&claim.name)
    }
}

/// The information that a client needs to connect to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The cluster name, which is part of the paths on its hosts.
    pub name: ClusterName,
    /// The CA certificate, in PEM.
    pub ca: String,
    /// The client address of each member, by member name.
    pub members: BTreeMap<FleetKey, SocketAddr>,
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

/// Issues client credentials with the host's own copy of the CA.
pub(super) async fn credentials_of_host(
    host: &Host,
    name: &ClusterName,
) -> Result<Credentials, HostError> {
    let failed = |reason: String| HostError::Failed {
        host: host.name().clone(),
        call: "issue an etcd client certificate for the provider".to_owned(),
        reason,
    };
    let key = ClientKey::new().map_err(failed)?;
    let request = key.request(&ca(name.as_str()), ("provider", ""), Duration::from_mins(10));
    let directory = certificates(name.as_str());
    let (certificate, trusted) =
        tokio::try_join!(host.sign_for_client(request), read_text(host, &directory, "ca.crt"))?;
    Credentials::new(&trusted, &certificate, &key.key()).map_err(|error| failed(error.to_string()))
}

/// Returns the size and the quota of each member's database, and the reason for each member that did not report them.
pub(super) async fn spaces(
    fleet: &Fleet,
    access: &Access,
) -> (BTreeMap<FleetKey, Space>, BTreeMap<FleetKey, Unusable>) {
    let credentials = credentials(fleet, access).await;
    let answers = fleet.observe(async |key, host| {
        let failed = |reason: String| HostError::Failed {
            host: host.name().clone(),
            call: "read the size of the database".to_owned(),
            reason,
        };
        let address =
            access.members.get(&key).ok_or_else(|| failed("the host has no member".to_owned()))?;
        let units = vec![Program::Etcd.of(&access.name).to_string()];
        let credentials = credentials
            .as_ref()
            .ok_or_else(|| failed("no host signed a client certificate".to_owned()))?;
        let facts = host.facts(FactsRequest { units, ..FactsRequest::default() }).await?;
        let mut arguments = facts.units.iter().flat_map(|unit| &unit.arguments);
        let quota =
            arguments.find_map(|it| it.strip_prefix("--quota-backend-bytes=")?.parse().ok());
        let stream = host.forward(&address.to_string()).await?;
        let status = async { Api::open(stream, address.ip(), credentials).await?.status().await };
        let status = status.await.map_err(|error| failed(chain(&error)))?;
        Ok(Space {
            file: status.db_size.unsigned_abs(),
            in_use: status.db_size_in_use.unsigned_abs(),
            quota: quota.unwrap_or(DEFAULT_QUOTA),
        })
    });
    split_answers(answers.await)
}

/// Returns the directory that holds the keys and certificates of a cluster.
pub(super) fn certificates(cluster: &str) -> String {
    format!("/etc/etcd-{cluster}")
}

/// Returns the directory of the cluster's CA.
pub(super) fn ca(cluster: &str) -> String {
    format!("{}/ca", certificates(cluster))
}

/// The paths of the TLS files with which a client on a member's host connects to that member.
pub(super) struct ClientFiles {
    /// The bundle of trusted CAs.
    pub(super) ca: String,
    /// The member's server certificate, which is also valid as a client certificate.
    pub(super) certificate: String,
    /// The key of that certificate.
    pub(super) key: String,
}

/// Returns the TLS files for a client on a member's host.
pub(super) fn client_files(cluster: &str) -> ClientFiles {
    let file = |name: &str, end| format!("{}/{name}.{end}", certificates(cluster));
    ClientFiles {
        ca: file("ca", "crt"),
        certificate: file(SERVER, "crt"),
        key: file(SERVER, "key"),
    }
}
