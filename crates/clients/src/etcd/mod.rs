//! Client for the etcd API: one connection to one member, over any stream.
//!
//! Calls are never retried here. If the response to a membership change is lost, only the next member list shows whether the change was
//! applied (see [`CallError::is_refusal`]).

mod backup_settings;
mod channel;
mod defragmentation;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod health;
mod keys;
mod last_snapshot;
mod members;
mod metrics;
mod recovery_bundle;
mod renewals;
mod timing;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use etcd_client::{AlarmAction, AlarmOptions, Client, DowngradeOptions, MemberAddOptions};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

pub use etcd_client::AlarmType;
pub use etcd_client::proto::{PbAlarmMember as AlarmMember, PbStatusResponse as StatusResponse};

pub use self::channel::{Channel, Credentials, OpenError};
pub use self::defragmentation::{LeaseId, Turns};
pub use self::health::{Health, health};
pub use self::last_snapshot::{Cover, CoverKey};
pub use self::members::{Member, Members};
pub use self::metrics::{Transfers, snapshots_saved, transfers};
pub use self::recovery_bundle::BundleEntry;
pub use self::timing::election_timeout;

/// Timeout for ordinary calls. etcd itself gives up after 7 s (`ReqTimeout` with the default election timeout).
const LIMIT: Duration = Duration::from_secs(10);
/// Timeout for calls that process all data of a member: enough for 8 GiB at 5 MB/s.
const WORK_LIMIT: Duration = Duration::from_mins(30);
/// Timeout for the TLS and HTTP/2 handshakes. The host is already connected at that point.
const OPEN_LIMIT: Duration = Duration::from_secs(5);

/// A key that never exists. Kubernetes keys begin with a slash, and hardly any key begins with a NUL byte.
const NO_KEY: &[u8] = b"\0terraform-provider-ha/no-such-key";

/// A connection to one member.
#[derive(Clone)]
pub struct Api(Arc<Client>);

/// The hash of a member's keys. Two hashes can be compared only if they cover the same revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataHash {
    /// The checksum of the keys, their values and their history.
    pub hash: u32,
    /// The revision at which the hashed history begins. It is negative or 0 if the member has never compacted.
    pub compact_revision: i64,
    /// The revision at which the hashed history ends.
    pub revision: u64,
}

/// Failure of a call to a member.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The connection could not be established.
    #[error("cannot connect")]
    Open(#[from] OpenError),
    /// The member returned an error, or the connection broke.
    #[error("cannot {call}: {}", status.message())]
    Status {
        /// The operation, as an imperative phrase for the error message.
        call: &'static str,
        /// The gRPC status.
        status: Box<Status>,
    },
    /// The call timed out. The member may still have executed it.
    #[error("cannot {0}: the request timed out")]
    Late(&'static str),
}

impl CallError {
    /// Returns true if the call had no effect, and a retry would fail in the same way.
    pub fn is_refusal(&self) -> bool {
        match self {
            // tonic uses the same codes for connection failures. Only those have a source error.
            Self::Status { status, .. } if std::error::Error::source(&**status).is_some() => false,
            Self::Status { status, .. } => matches!(
                status.code(),
                Code::FailedPrecondition
                    | Code::InvalidArgument
                    | Code::NotFound
                    | Code::AlreadyExists
                    | Code::PermissionDenied
                    | Code::Unauthenticated
                    | Code::ResourceExhausted
            ),
            Self::Open(OpenError::Credentials(_)) => true,
            Self::Open(_) | Self::Late(_) => false,
        }
    }

    /// Returns etcd's message if it has rejected a membership change that can succeed a few seconds later. Lasting errors have the
    /// same codes (api/v3rpc/rpctypes/error.go).
    pub fn too_early(&self) -> Option<&str> {
        const TEXTS: [&str; 2] = [
            "etcdserver: unhealthy cluster",
            "etcdserver: can only promote a learner member which is in sync with leader",
        ];
        let Self::Status { status, .. } = self else { return None };
        Some(status.message()).filter(|it| TEXTS.contains(it))
    }

    /// Returns the text of an error for which etcd has no gRPC code, such as a failed write to its disk.
    pub fn internal_error(&self) -> Option<&str> {
        let Self::Status { status, .. } = self else { return None };
        let is_from_etcd = std::error::Error::source(&**status).is_none();
        (is_from_etcd && status.code() == Code::Unknown).then(|| status.message())
    }
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Api(…)")
    }
}

impl Api {
    /// Opens a session over `stream` with the member whose certificate is valid for `address`.
    ///
    /// # Errors
    /// The handshake fails or times out, or the member's certificate is not trusted.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: IpAddr,
        credentials: &Credentials,
    ) -> Result<Self, CallError> {
        Self::open_as(stream, ServerName::IpAddress(address.into()), credentials).await
    }

    /// Opens a session over `stream` with a member whose certificate is valid for the DNS name `name`.
    ///
    /// # Errors
    /// The handshake fails or times out, or the member's certificate is not trusted.
    pub async fn open_by_name(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        name: &'static str,
        credentials: &Credentials,
    ) -> Result<Self, CallError> {
        let name = name.try_into().map_err(|it| OpenError::Credentials(Box::new(it)))?;
        Self::open_as(stream, name, credentials).await
    }

    async fn open_as(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        name: ServerName<'static>,
        credentials: &Credentials,
    ) -> Result<Self, CallError> {
        let opened = timeout(OPEN_LIMIT, Channel::open_as(stream, name, credentials)).await;
        let channel = opened.map_err(|_| CallError::Late("connect"))??;
        // Without a user and password, `from_channel` sends nothing and the client never retries a call. The future is boxed because the
        // clients for all etcd services are large, and would otherwise enlarge every future that awaits this one.
        let client = Box::pin(Client::from_channel(channel.into(), None)).await;
        client.map(|it| Self(Arc::new(it))).map_err(|it| failed("connect", it))
    }

    /// Returns the member's own status. Needs no quorum.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn status(&self) -> Result<StatusResponse, CallError> {
        Ok(ask("read the member's status", self.0.maintenance_client().status()).await?.0)
    }

    /// Returns the hash of all keys up to this revision, or up to the member's current revision for 0. The member serves no other reads
    /// or writes meanwhile.
    ///
    /// For the revision of a compaction, a member that has not restarted since returns the hash that it computed before it compacted
    /// (`HashByRev` in server/storage/mvcc/hash.go). With 0 it always reads its data.
    ///
    /// # Errors
    /// The member does not answer, or has compacted the revision.
    #[boxed]
    pub async fn hash(&self, revision: u64) -> Result<DataHash, CallError> {
        let mut client = self.0.maintenance_client();
        let hashed = client.hash_kv(i64::try_from(revision).unwrap_or(i64::MAX));
        // The duration depends on the size of the data, so the call lasts for as long as the member answers other requests.
        let silence = async {
            loop {
                sleep(LIMIT).await;
                if let Err(error) = self.status().await {
                    return error;
                }
            }
        };
        let hashed = tokio::select! {
            hashed = hashed => hashed.map_err(|it| failed("hash the member's data", it))?,
            error = silence => return Err(error),
        };
        let current = hashed.header().map_or(0, |it| it.revision().unsigned_abs());
        Ok(DataHash {
            hash: hashed.hash(),
            compact_revision: hashed.compact_version(),
            revision: if revision == 0 { current } else { revision },
        })
    }

    /// Adds a learner, which is a member without a vote.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn add_learner(&self, peer_url: &str) -> Result<(), CallError> {
        let (urls, learner) = ([peer_url.to_owned()], MemberAddOptions::new().with_is_learner());
        let mut client = self.0.cluster_client();
        ask("add a learner", client.member_add(urls, Some(learner))).await.map(drop)
    }

    /// Promotes a learner to a voting member.
    ///
    /// # Errors
    /// The call fails or times out, or the member has not caught up or is not a learner.
    #[boxed]
    pub async fn promote(&self, id: u64) -> Result<(), CallError> {
        ask("promote a learner", self.0.cluster_client().member_promote(id)).await.map(drop)
    }

    /// Removes a member from the cluster permanently.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn remove(&self, id: u64) -> Result<(), CallError> {
        ask("remove a member", self.0.cluster_client().member_remove(id)).await.map(drop)
    }

    /// Changes the peer URL at which the other members reach a member.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn update(&self, id: u64, peer_url: &str) -> Result<(), CallError> {
        let mut client = self.0.cluster_client();
        ask("update a member", client.member_update(id, [peer_url.to_owned()])).await.map(drop)
    }

    /// Transfers leadership to the member `target`. Must be called on the leader.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn move_leader(&self, target: u64) -> Result<(), CallError> {
        ask("transfer leadership", self.0.maintenance_client().move_leader(target)).await.map(drop)
    }

    /// Starts a downgrade of the cluster to 3.`minor`. With `None`, cancels the downgrade that is in progress.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster does not have the minor version after `minor`.
    #[boxed]
    pub async fn downgrade(&self, minor: Option<u16>) -> Result<(), CallError> {
        let enable = |minor| DowngradeOptions::Enable(format!("3.{minor}"));
        let mut client = self.0.maintenance_client();
        let asked = client.downgrade(minor.map_or(DowngradeOptions::Cancel, enable));
        ask("change the version of the cluster", asked).await.map(drop)
    }

    /// Returns the active alarms of all members.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn alarms(&self) -> Result<Vec<AlarmMember>, CallError> {
        let mut client = self.0.maintenance_client();
        let listed = client.alarm(AlarmAction::Get, AlarmType::None, None);
        Ok(ask("list the alarms", listed).await?.0.alarms)
    }

    /// Clears an alarm of a member.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn disarm(&self, member: u64, alarm: AlarmType) -> Result<(), CallError> {
        let mut client = self.0.maintenance_client();
        let mut options = AlarmOptions::new();
        options.with_member(member);
        let cleared = client.alarm(AlarmAction::Deactivate, alarm, Some(options));
        ask("clear an alarm", cleared).await.map(drop)
    }

    /// Clears the NOSPACE alarm of every member that has raised it, and no other alarm.
    ///
    /// # Errors
    /// A call fails or times out.
    #[boxed]
    pub async fn accept_writes(&self) -> Result<(), CallError> {
        let alarms = self.alarms().await?.into_iter();
        for full in alarms.filter(|it| it.alarm() == AlarmType::Nospace) {
            self.disarm(full.member_id, AlarmType::Nospace).await?;
        }
        Ok(())
    }

    /// Compacts the key history up to `revision`. Returns once this member has finished the compaction, even if another request began it.
    ///
    /// # Errors
    /// The call fails or times out. A revision that is already compacted is not an error.
    #[boxed]
    pub async fn compact(&self, revision: u64) -> Result<(), CallError> {
        let mut client = self.0.kv_client();
        let revision = i64::try_from(revision).unwrap_or(i64::MAX);
        let options = etcd_client::CompactionOptions::new().with_physical();
        let compacted = client.compact(revision, Some(options));
        match ask_within(WORK_LIMIT, "compact the history", compacted).await {
            // `ErrGRPCCompacted` in api/v3rpc/rpctypes/error.go.
            Err(CallError::Status { status, .. })
                if status.code() == Code::OutOfRange && status.message().contains("compacted") =>
            {
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Rewrites the member's database without its free space. The member serves no clients until it has finished.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn defragment(&self) -> Result<(), CallError> {
        let mut client = self.0.maintenance_client();
        ask_within(WORK_LIMIT, "defragment a member", client.defragment()).await.map(drop)
    }

    /// Streams a snapshot of the member's data into `to`. The receiver must verify the digest at its end. Returns early if the receiver
    /// is dropped.
    ///
    /// # Errors
    /// The call fails, or the next chunk does not arrive in time.
    #[boxed]
    pub async fn snapshot(&self, to: mpsc::Sender<Bytes>) -> Result<(), CallError> {
        const CALL: &str = "take a snapshot";
        let mut parts = ask(CALL, self.0.maintenance_client().snapshot()).await?;
        while let Some(part) = ask(CALL, parts.message()).await? {
            if to.send(part.0.blob.into()).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

async fn ask<T>(
    call: &'static str,
    answer: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, CallError> {
    ask_within(LIMIT, call, answer).await
}

async fn ask_within<T>(
    limit: Duration,
    call: &'static str,
    answer: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, CallError> {
    let answer = timeout(limit, answer).await.map_err(|_| CallError::Late(call))?;
    answer.map_err(|it| failed(call, it))
}

fn failed(call: &'static str, error: etcd_client::Error) -> CallError {
    let status = match error {
        etcd_client::Error::GRpcStatus(status) => status,
        // The other variants belong to features that are not used here. The next observation shows whether the call had an effect.
        other => Status::unknown(other.to_string()),
    };
    CallError::Status { call, status: Box::new(status) }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    use super::fake::{Answer, Player, Question, identity, serve};
    use super::*;

    /// A member with authentication enabled, for which the client is not an authorised user.
    #[derive(Clone)]
    struct WithUsers;

    #[tonic::async_trait]
    impl Player for WithUsers {
        async fn answer(&self, question: Question) -> Result<Answer, Status> {
            if question == Question::Members {
                return Ok(Answer::Members(Members { cluster: 7, members: Vec::new() }));
            }
            Err(Status::permission_denied("etcdserver: permission denied"))
        }
    }

    #[tokio::test]
    async fn lists_members_without_permission_to_read() {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let leaf = leaf.signed_by(&key, &*issuer).unwrap().pem();
        let (ca, key) = (issuer.pem(), key.serialize_pem());
        let own = identity(ca.as_bytes(), leaf.as_bytes(), key.as_bytes()).unwrap();
        let (near, far) = tokio::io::duplex(64 << 10);
        tokio::spawn(serve(far, own, WithUsers));
        let credentials = Credentials::new(&ca, &leaf, &key).unwrap();
        let api = Api::open(near, Ipv4Addr::LOCALHOST.into(), &credentials).await.unwrap();
        assert_eq!(api.members().await.unwrap().cluster, 7);
    }

    #[test]
    fn distinguishes_refusal_from_lost_answer() {
        let check = |code, is_refusal| {
            let mut status = Status::new(code, "no");
            let reported = failed("x", status.clone().into());
            assert_eq!(reported.is_refusal(), is_refusal, "{code:?}");
            assert_eq!(reported.internal_error(), (code == Code::Unknown).then_some("no"));
            // The same code, caused by the connection and not reported by etcd.
            status.set_source(Arc::new(std::io::Error::other("the connection broke")));
            let lost = failed("x", status.into());
            assert!(!lost.is_refusal() && lost.internal_error().is_none(), "{code:?}");
        };
        check(Code::FailedPrecondition, true);
        check(Code::NotFound, true);
        check(Code::ResourceExhausted, true);
        check(Code::Unavailable, false);
        check(Code::DeadlineExceeded, false);
        check(Code::Unknown, false);
        assert!(!CallError::Late("x").is_refusal());
    }
}
