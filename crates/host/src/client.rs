//! The connection to a host's agent, and the read-only calls.
#![expect(
    clippy::disallowed_methods,
    reason = "heartbeats are sent by the clock, and calls are timed"
)]

use std::collections::BTreeSet;
use std::error::Error as _;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent_api::agent_client::AgentClient;
use async_recursion::async_recursion as boxed;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, interval};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Code, Response, Status};
use tracing::{debug, trace};

use super::channel::{Broken, Channel, broken};
use super::connect::{ConnectError, Stream};
use super::messages::{
    DialRequest, Dialled, FactsRequest, GetRecordsRequest, HeartbeatRequest, HelloRequest,
    JournalEntry, ListenReply, ListenRequest, LogsRequest, ReadJournalRequest, ReadReply,
    ReadRequest, Record,
};
use super::{Cause, HostError, HostName, InstallDirectory};

/// Interval between heartbeats. The agent exits 30 s after the last heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The version of the agent protocol that this provider speaks.
const FORMAT: u32 = 1;
/// Maximum size of a gRPC message: the largest file, plus room for the other fields.
const MESSAGE_LIMIT: usize = (16 << 20) + (64 << 10);

/// A connection to the agent of one host. Clones share the connection, which closes when the last clone is dropped.
#[derive(Clone)]
pub struct Host(Arc<Inner>);

struct Inner {
    name: HostName,
    key: Option<String>,
    user: u32,
    channel: Channel,
    client: AgentClient<Channel>,
    /// Held by the call that logs the transfers of all calls.
    logging: Mutex<()>,
    /// The paths that [`Locked::make_shared_directory`](crate::Locked::make_shared_directory) has ensured over this connection.
    shared_directories: Mutex<BTreeSet<String>>,
    _end: DropGuard,
}

impl Host {
    /// Opens a connection over `stream` to an agent that has already sent its first line. `caller` is shown to other runs that find a
    /// lock held by this one. `key` is the verified host key, if the transport has one.
    ///
    /// # Errors
    /// Fails if the agent does not answer or speaks another protocol version, or if the host's services use another install directory.
    pub async fn open(
        name: HostName,
        stream: impl Stream,
        caller: &str,
        key: Option<String>,
    ) -> Result<Self, ConnectError> {
        let (channel, connection) =
            Channel::open(stream).await.map_err(|it| ConnectError::NoAnswer(it.into()))?;
        let end = CancellationToken::new();
        let ended = end.clone();
        let of = name.clone();
        tokio::spawn(async move {
            let over = ended.run_until_cancelled(connection).await;
            debug!(host = %of, reason = ?over.map(Result::err), "the connection ended");
        });
        let origin = http::Uri::from_static("http://agent");
        let client = AgentClient::with_origin(channel.clone(), origin)
            .max_decoding_message_size(MESSAGE_LIMIT)
            .max_encoding_message_size(MESSAGE_LIMIT);
        let hello = HelloRequest { caller: caller.to_owned() };
        let reply = client
            .clone()
            .hello(hello)
            .await
            .map_err(|it| ConnectError::NoAnswer(it.into()))?
            .into_inner();
        if reply.format != FORMAT {
            let (theirs, version) = (reply.format, reply.version);
            let text = format!(
                "agent {version} uses protocol version {theirs}, but this provider uses {FORMAT}"
            );
            return Err(ConnectError::Refused(text.into()));
        }
        if !reply.other_directory.is_empty() {
            let directory = InstallDirectory::of(&reply.other_directory);
            let text = format!(
                "its services run binaries from {directory}, and that directory cannot be changed: set `install_directory` of the \
                 provider block to {directory:?}, or first destroy the resources on this host"
            );
            return Err(ConnectError::Refused(text.into()));
        }
        tokio::spawn(send_heartbeats(client.clone(), end.clone()));
        let inner = Inner {
            name,
            key,
            user: reply.user,
            channel,
            client,
            logging: Mutex::default(),
            shared_directories: Mutex::default(),
            _end: end.drop_guard(),
        };
        Ok(Self(Arc::new(inner)))
    }

    /// Returns the name that the user gave the host.
    pub fn name(&self) -> &HostName {
        &self.0.name
    }

    /// Returns the verified host key in known_hosts format ("ssh-ed25519 AAAA…"), or `None` for a local host.
    pub fn key(&self) -> Option<&str> {
        self.0.key.as_deref()
    }

    /// Returns true if the agent runs as root.
    pub fn is_root(&self) -> bool {
        self.0.user == 0
    }

    /// Returns true unless the connection is known to be closed. A silently lost connection still counts as open for some seconds.
    pub fn is_open(&self) -> bool {
        self.0.channel.is_open()
    }

    pub(super) fn shared_directories(&self) -> &Mutex<BTreeSet<String>> {
        &self.0.shared_directories
    }

    /// Returns true if both values share one connection, and therefore its locks.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Reads a regular file of at most `limit` bytes (0 means 16 MiB). A missing file is reported in the reply and is not an error.
    ///
    /// # Errors
    /// Fails if the file is too large, is not a regular file, or cannot be read.
    #[boxed]
    pub async fn read(&self, path: &str, limit: u64) -> Result<ReadReply, HostError> {
        let request = ReadRequest { path: path.to_owned().into(), limit, head: false };
        self.call(format!("read {path}"), async |mut it| it.read(request).await).await
    }

    /// Reads at most `limit` bytes from the beginning of a file of any size.
    ///
    /// # Errors
    /// Fails if the connection fails or the file cannot be read.
    #[boxed]
    pub async fn read_head(&self, path: &str, limit: u64) -> Result<ReadReply, HostError> {
        let request = ReadRequest { path: path.to_owned().into(), limit, head: true };
        self.call(format!("read {path}"), async |mut it| it.read(request).await).await
    }

    /// Returns the names of a directory's entries, or an empty list if the directory does not exist.
    ///
    /// # Errors
    /// Fails if the connection fails or the directory cannot be listed.
    #[boxed]
    pub async fn names(&self, path: &str) -> Result<Vec<String>, HostError> {
        let directories = vec![path.to_owned().into()];
        let facts = self.facts(FactsRequest { directories, ..FactsRequest::default() }).await?;
        match facts.directories.first() {
            Some(it) if it.error.is_empty() => Ok(it.names.clone()),
            found => Err(HostError::Failed {
                host: self.name().clone(),
                call: format!("list {path}"),
                reason: found.map(|it| it.error.clone()).unwrap_or_default(),
            }),
        }
    }

    /// Returns the records with the given names, omitting those that do not exist. Returns all records if `names` is empty.
    ///
    /// # Errors
    /// Fails if a record cannot be read.
    #[boxed]
    pub async fn records(&self, names: &[&str]) -> Result<Vec<Record>, HostError> {
        let request = GetRecordsRequest { names: names.iter().map(|&it| it.to_owned()).collect() };
        let read =
            self.call("read the resource records", async |mut it| it.get_records(request).await);
        Ok(read.await?.records)
    }

    /// Returns the last `lines` lines of a service's log, at most 64 KiB.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    #[boxed]
    pub async fn logs(&self, unit: &str, lines: u32) -> Result<String, HostError> {
        let request = LogsRequest { unit: unit.to_owned(), lines };
        let call = format!("read the log of {unit}");
        let text = self.call(call, async |mut it| it.logs(request).await).await?.text;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Returns the newest `last` journal entries that were written under `lock`, oldest first.
    ///
    /// # Errors
    /// Fails if the journal cannot be read.
    #[boxed]
    pub async fn journal(&self, lock: &str, last: u32) -> Result<Vec<JournalEntry>, HostError> {
        let request = ReadJournalRequest { last, lock: lock.to_owned() };
        let read =
            self.call("read the agent's journal", async |mut it| it.read_journal(request).await);
        Ok(read.await?.entries)
    }

    /// Tests TCP connections from the host to `targets`, and returns the results in the same order. Takes at most 10 s.
    ///
    /// # Errors
    /// Fails if the connection to the agent fails or the agent rejects the request. An unreachable target is a result, not an error.
    #[boxed]
    pub async fn dial(&self, targets: &[SocketAddr]) -> Result<Vec<Dialled>, HostError> {
        let targets = targets.iter().map(ToString::to_string).collect();
        self.dials(DialRequest { targets, ..DialRequest::default() }).await
    }

    /// Tests mutual TLS connections from the host to the etcd members at `targets`, and returns the results in the same order. `files`
    /// are the paths of the CA, the certificate and the key on the host. `limit` applies to each connection attempt, and again to each
    /// handshake.
    ///
    /// # Errors
    /// Fails if the connection to the agent fails or one of the files is missing.
    #[boxed]
    pub async fn dial_with_tls(
        &self,
        targets: &[SocketAddr],
        files: [String; 3],
        limit: Duration,
    ) -> Result<Vec<Dialled>, HostError> {
        let targets = targets.iter().map(ToString::to_string).collect();
        let [ca, certificate, key] = files.map(Into::into);
        let limit = limit.as_millis().try_into().unwrap_or(u32::MAX);
        self.dials(DialRequest { targets, ca, certificate, key, limit, ..DialRequest::default() })
            .await
    }

    /// Tests TLS connections from the host to an API server at `targets`. Its certificate must be valid for `name`, by the CA bundle at
    /// the path `ca` on the host.
    ///
    /// # Errors
    /// Fails if the connection to the agent fails or the file cannot be read.
    #[boxed]
    pub async fn dial_api_server(
        &self,
        targets: &[SocketAddr],
        ca: String,
        name: String,
    ) -> Result<Vec<Dialled>, HostError> {
        let targets = targets.iter().map(ToString::to_string).collect();
        self.dials(DialRequest {
            targets,
            ca: ca.into(),
            api_server_name: name,
            ..DialRequest::default()
        })
        .await
    }

    async fn dials(&self, request: DialRequest) -> Result<Vec<Dialled>, HostError> {
        let dialled =
            self.call("test connections to other hosts", async |mut it| it.dial(request).await);
        Ok(dialled.await?.dialled)
    }

    /// Listens on an interface's network for hosts that claim an IP address, and for VRRP routers.
    ///
    /// # Errors
    /// Fails if the connection fails, the request is invalid, or the agent cannot listen on the interface.
    #[boxed]
    pub async fn listen(&self, request: ListenRequest) -> Result<ListenReply, HostError> {
        self.call("check the network for IP address and VRRP conflicts", async |mut it| {
            it.listen(request).await
        })
        .await
    }

    pub(super) fn client(&self) -> AgentClient<Channel> {
        self.0.client.clone()
    }

    /// Waits until no other call on this connection logs the agent's transfers.
    pub(super) async fn turn_to_log(&self) -> MutexGuard<'_, ()> {
        self.0.logging.lock().await
    }

    /// Makes one call and converts its failure to a [`HostError`]. `what` describes the operation in error messages.
    pub(super) async fn call<T>(
        &self,
        what: impl Into<String>,
        call: impl AsyncFnOnce(AgentClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, HostError> {
        if !self.is_open() {
            let source = "the connection was already closed".into();
            return Err(HostError::Unreachable { host: self.0.name.clone(), source });
        }
        let what = what.into();
        let began = Instant::now();
        let answer = call(self.client()).await;
        trace!(host = %self.0.name, took = ?began.elapsed(), call = what, "called the agent");
        answer.map(Response::into_inner).map_err(|it| self.explain(&what, &it))
    }

    /// Classifies a failed call as unreachable, failed or interrupted. The status code alone is not enough, because tonic uses the same
    /// codes for the agent's errors and for transport errors. Only transport errors have a source.
    pub(super) fn explain(&self, call: &str, status: &Status) -> HostError {
        let (host, call) = (self.0.name.clone(), call.to_owned());
        match (broken(status), status.code()) {
            (Some(Broken::Before(_)), _) => HostError::Unreachable { host, source: cause(status) },
            (Some(Broken::Partway(_)), _) => {
                HostError::Interrupted { host, call, source: cause(status) }
            }
            // Either the agent is shutting down and did not start the call, or tonic found the connection closed before sending.
            (None, Code::Aborted | Code::Unknown) => {
                HostError::Unreachable { host, source: status.message().into() }
            }
            (None, Code::InvalidArgument | Code::FailedPrecondition | Code::Internal)
                if status.source().is_none() =>
            {
                HostError::Failed { host, call, reason: status.message().to_owned() }
            }
            (None, Code::DataLoss) if status.source().is_none() => {
                HostError::Damaged { host, call, reason: status.message().to_owned() }
            }
            _ => HostError::Interrupted { host, call, source: cause(status) },
        }
    }
}

/// Returns the readable cause of a failed call: the chain of transport errors if there is one, otherwise the text that the agent sent.
fn cause(status: &Status) -> Cause {
    let sources = std::iter::successors(status.source(), |it| (*it).source());
    let sources: Vec<_> = sources.map(ToString::to_string).collect();
    if !sources.is_empty() {
        sources.join(": ").into()
    } else if status.message().is_empty() {
        status.code().description().into()
    } else {
        status.message().into()
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("name", &self.0.name).finish_non_exhaustive()
    }
}

async fn send_heartbeats(mut client: AgentClient<Channel>, end: CancellationToken) {
    let mut beats = interval(HEARTBEAT);
    while end.run_until_cancelled(beats.tick()).await.is_some() {
        if client.heartbeat(HeartbeatRequest {}).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_text_of_agent_or_transport() {
        let mut status = Status::unavailable("the host is shutting down");
        assert_eq!(cause(&status).to_string(), "the host is shutting down");
        status.set_source(Arc::new(std::io::Error::other("broken pipe")));
        assert_eq!(cause(&status).to_string(), "broken pipe");
    }
}
