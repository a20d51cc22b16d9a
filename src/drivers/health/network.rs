//! Connections from a host to the servers that its services depend on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use host::messages::dialled::Outcome;
use host::messages::{CheckNetworkRequest, Dialled};
use host::{Host, HostError};
use planner::control_plane::Endpoint;
use planner::health::Evidence;
use planner::health::{Fault, Peer};

/// Connection timeout. The kernel sends the first SYN at once and retransmits it twice within this time.
const LIMIT: Duration = Duration::from_millis(3500);
/// Connection timeout for a member whose host does not answer the provider either.
const SILENT_LIMIT: Duration = Duration::from_millis(500);

/// The results of connecting from one host to members of etcd, by the name of the member.
#[derive(Debug, Default)]
pub(in crate::drivers) struct Links(BTreeMap<String, (SocketAddr, Dialled)>);

impl Links {
    /// Connects with the CA, certificate and key in these files of the host. Without TLS, etcd would log each connection as
    /// rejected. The result is empty if a file is missing, which the check of the certificates reports.
    ///
    /// Waits only briefly for the members at the `silent` addresses.
    pub(in crate::drivers) async fn dial(
        host: &Host,
        members: &BTreeMap<String, SocketAddr>,
        files: [String; 3],
        silent: &BTreeSet<IpAddr>,
    ) -> Self {
        let (silent, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            members.clone().into_iter().partition(|(_, at)| silent.contains(&at.ip()));
        let (mut links, silent) = tokio::join!(
            Self::dial_within(host, &others, files.clone(), LIMIT),
            Self::dial_within(host, &silent, files, SILENT_LIMIT)
        );
        links.0.extend(silent.0);
        links
    }

    async fn dial_within(
        host: &Host,
        members: &BTreeMap<String, SocketAddr>,
        files: [String; 3],
        limit: Duration,
    ) -> Self {
        if members.is_empty() {
            return Self::default();
        }
        let targets: Vec<_> = members.values().copied().collect();
        let dialled = host.dial_with_tls(&targets, files, limit).await.unwrap_or_default();
        Self(members.keys().cloned().zip(targets.into_iter().zip(dialled)).collect())
    }

    /// Returns true if a process accepted the connection to this member.
    pub(in crate::drivers) fn reaches(&self, member: &str) -> bool {
        self.0.get(member).is_some_and(|it| is_open(&it.1))
    }

    /// Lists the addresses of the members to connect to.
    pub(in crate::drivers) fn targets(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.values().map(|it| it.0)
    }

    /// Lists the machines that have accepted or refused the connection.
    pub(in crate::drivers) fn answering(&self) -> impl Iterator<Item = IpAddr> {
        let has_answered = |it: &Dialled| is_open(it) || it.outcome() == Outcome::Refused;
        self.0.values().filter(move |it| has_answered(&it.1)).map(|it| it.0.ip())
    }

    /// Returns a fault if no member accepted a connection.
    pub(in crate::drivers) fn isolation(&self) -> Option<Fault> {
        let (_, first) =
            self.0.values().next().filter(|_| !self.0.values().any(|it| is_open(&it.1)))?;
        Some(cut_off("any etcd member", first))
    }

    /// Lists a fault for each member that did not accept the connection although it should have. `should_answer` receives the name of
    /// the member, and a flag that is true if its host refused the connection.
    pub(in crate::drivers) fn faults(
        &self,
        should_answer: impl Fn(&str, bool) -> bool,
    ) -> Vec<Fault> {
        let broken = self.0.iter().filter(|(member, (_, it))| {
            !is_open(it) && should_answer(member, it.outcome() == Outcome::Refused)
        });
        let fault = |(name, (address, it)): (&String, &(SocketAddr, Dialled))| Fault::Unreached {
            peer: Peer { role: "the etcd member", name: name.clone(), address: *address },
            detail: detail(it),
            evidence: evidence(it),
        };
        broken.map(fault).collect()
    }
}

/// Connects from a host to a server by its name or address. Returns a fault if no address of the server accepts the connection.
pub(in crate::drivers) async fn reach(
    host: &Host,
    dependency: &str,
    server: (&str, u16),
) -> Result<Option<Fault>, HostError> {
    let targets = match locate(host, server).await? {
        Ok(targets) => targets.iter().map(ToString::to_string).collect(),
        Err(detail) => {
            return Ok(Some(Fault::CutOff {
                from: dependency.to_owned(),
                detail,
                evidence: Evidence::UnknownName,
            }));
        }
    };
    let (reply, _) = host.check_network(CheckNetworkRequest { targets, ..limited() }).await?;
    let failed = reply.dialled.first().filter(|_| !reply.dialled.iter().any(is_open));
    Ok(failed.map(|it| cut_off(dependency, it)))
}

/// Connects from a host to the API, as a client that trusts the CA bundle at the path `ca`. Returns the cause if no address answers.
pub(in crate::drivers) async fn reach_api(
    host: &Host,
    endpoint: &Endpoint,
    ca: &str,
) -> Result<Option<String>, HostError> {
    let targets = match locate(host, (endpoint.host(), endpoint.port())).await? {
        Ok(targets) => targets,
        Err(cause) => return Ok(Some(cause)),
    };
    let dialled = host.dial_api_server(&targets, ca.to_owned(), endpoint.host().to_owned()).await?;
    Ok(dialled
        .first()
        .filter(|_| dialled.iter().all(|it| it.outcome() != Outcome::Open))
        .map(detail))
}

/// Returns the addresses that a server has on a host, or the reason why it has none.
async fn locate(
    host: &Host,
    (server, port): (&str, u16),
) -> Result<Result<Vec<SocketAddr>, String>, HostError> {
    if let Ok(address) = server.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(Ok(vec![SocketAddr::new(address, port)]));
    }
    let (reply, _) = host
        .check_network(CheckNetworkRequest { names: vec![server.to_owned()], ..limited() })
        .await?;
    let name = reply.names.into_iter().next().unwrap_or_default();
    if name.addresses.is_empty() {
        return Ok(Err(format!("{server} cannot be resolved: {}", name.error)));
    }
    Ok(Ok(name
        .addresses
        .iter()
        .filter_map(|it| Some(SocketAddr::new(it.parse().ok()?, port)))
        .collect()))
}

fn limited() -> CheckNetworkRequest {
    CheckNetworkRequest {
        limit: LIMIT.as_millis().try_into().unwrap_or(u32::MAX),
        ..CheckNetworkRequest::default()
    }
}

/// Returns true if the TCP connection was accepted. A failed TLS handshake still proves that packets get through.
fn is_open(dialled: &Dialled) -> bool {
    matches!(dialled.outcome(), Outcome::Open | Outcome::Unproven)
}

fn cut_off(dependency: &str, dialled: &Dialled) -> Fault {
    Fault::CutOff {
        from: dependency.to_owned(),
        detail: detail(dialled),
        evidence: evidence(dialled),
    }
}

fn evidence(failed: &Dialled) -> Evidence {
    if failed.outcome() == Outcome::Refused { Evidence::Refused } else { Evidence::NoAnswer }
}

fn detail(dialled: &Dialled) -> String {
    let error = match dialled.outcome() {
        Outcome::Refused => "connection refused",
        _ => &dialled.error,
    };
    format!("{}: {error}", dialled.target)
}
