//! The observation of all members by the defragmentation service.
#![expect(clippy::disallowed_methods, reason = "connects to members of etcd")]

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::{self, AlarmType, Api, CallError, Credentials, LeaseId, StatusResponse};
use formats::backup::UnixSeconds;
use formats::defragmentation::{Alarm, Facts, Member, Settings, Status};
use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::error::AgentError;
use crate::host::facts::disk;
use crate::host::files::path_handle::Root;
use crate::host::pem;

/// Timeout of a connection attempt, and of the health check of one member.
const LIMIT: Duration = Duration::from_secs(3);

/// The state of the cluster, and the connections through which it was observed.
pub(super) struct Cluster {
    pub(super) facts: Facts,
    pub(super) own: Api,
    /// The healthy voters, including this host's member.
    pub(super) voters: Vec<Api>,
}

/// Converts the error of an etcd request.
pub(super) fn failed(error: CallError) -> AgentError {
    AgentError::failed("complete a request to etcd")(io::Error::other(error))
}

/// Returns the status of this host's member. The request involves no other member, and adds nothing to etcd's log.
pub(super) async fn own_status(
    root: &Root,
    settings: &Settings,
) -> Result<StatusResponse, AgentError> {
    let own = open(settings.endpoint, &credentials(root, settings)?).await?;
    own.status().await.map_err(failed)
}

fn credentials(root: &Root, settings: &Settings) -> Result<Credentials, AgentError> {
    pem::credentials(root, settings.credentials.each_ref().map(String::as_bytes))
}

fn alarm(kind: AlarmType) -> Alarm {
    if kind == AlarmType::Nospace { Alarm::NoSpace } else { Alarm::Corrupt }
}

/// Observes the cluster during `slot`. `lease` is the lease with which this host holds the lock in etcd. The fields `is_host_locked`
/// and `waited` of the facts are left for the caller to set.
pub(super) async fn observe(
    root: &Root,
    settings: &Settings,
    slot: UnixSeconds,
    lease: Option<LeaseId>,
) -> Result<Cluster, AgentError> {
    let credentials = credentials(root, settings)?;
    let own = open(settings.endpoint, &credentials).await?;
    let list = own.members().await.map_err(failed)?;
    let port = settings.endpoint.port();
    let probes = list.members.iter().map(|it| timeout(LIMIT, probe(it, port, &credentials)));
    let answers: Vec<_> = join_all(probes).await.into_iter().map(|it| it.ok().flatten()).collect();
    let status = own.status().await.map_err(failed)?;
    let alarms = own.alarms().await.map_err(failed)?;
    let turns = own.turns().await.map_err(failed)?;
    let disk = disk::observe(root, settings.data_dir.as_bytes());
    if !disk.error.is_empty() {
        return Err(AgentError::Refused(disk.error));
    }
    let members = list.members.iter().zip(&answers).map(|(it, answer)| Member {
        id: it.id,
        name: if it.name.is_empty() { format!("member {:x}", it.id) } else { it.name.clone() },
        is_done: turns.done.get(&it.id).is_some_and(|done| slot <= *done),
        status: answer.as_ref().map(|(_, status)| *status),
    });
    let facts = Facts {
        own: status.header.map(|it| it.member_id).unwrap_or_default(),
        leader: status.leader,
        members: members.collect(),
        alarm: alarms.iter().map(|it| alarm(it.alarm())).max(),
        // A host whose lease has expired has lost its turn, even if no other host has taken the lock.
        is_turn_taken: turns.holder != lease,
        is_host_locked: false,
        free_space: disk.available,
        waited: 0,
    };
    Ok(Cluster { facts, own, voters: answers.into_iter().flatten().map(|it| it.0).collect() })
}

/// Returns a connection to a member and its status, if it is a voter that answers a linearizable read.
async fn probe(
    member: &etcd::Member,
    port: u16,
    credentials: &Credentials,
) -> Option<(Api, Status)> {
    let api = open(client_endpoint(member.peer_urls.first()?, port)?, credentials).await.ok()?;
    api.members().await.ok()?;
    let reported = api.status().await.ok()?;
    let is_voter = !member.is_learner && reported.header?.member_id == member.id;
    is_voter.then(|| (api, status(&reported)))
}

pub(super) fn status(reported: &StatusResponse) -> Status {
    Status {
        size: u64::try_from(reported.db_size).unwrap_or_default(),
        in_use: u64::try_from(reported.db_size_in_use).unwrap_or_default(),
        backlog: reported.raft_index.saturating_sub(reported.raft_applied_index),
        revision: reported.header.map_or(0, |it| it.revision.unsigned_abs()),
    }
}

/// Returns the client endpoint of the member with this peer URL. A member serves clients and peers on the same address.
fn client_endpoint(peer_url: &str, port: u16) -> Option<SocketAddr> {
    let peer = formats::urls::https_socket(peer_url)?;
    Some(SocketAddr::new(peer.ip(), port))
}

async fn open(endpoint: SocketAddr, credentials: &Credentials) -> Result<Api, AgentError> {
    let stream = async { timeout(LIMIT, TcpStream::connect(endpoint)).await? };
    let stream = stream.await.map_err(AgentError::failed(format!("connect to {endpoint}")))?;
    Api::open(stream, endpoint.ip(), credentials).await.map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_client_endpoint_from_peer_url() {
        let found = |url| client_endpoint(url, 2379).map(|it| it.to_string());
        assert_eq!(found("https://10.0.0.1:2380").as_deref(), Some("10.0.0.1:2379"));
        assert_eq!(found("https://[2001:db8::1]:2380").as_deref(), Some("[2001:db8::1]:2379"));
        assert_eq!(found("https://etcd.example.test:2380"), None);
    }
}
