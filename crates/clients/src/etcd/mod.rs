//! The API of etcd: one connection to one member, over any stream.
//!
//! Nothing is repeated here. A change of membership whose answer is lost is neither done nor failed: only the next list
//! reports ([`CallError::is_refusal`]).

mod channel;
mod cover;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod health;
mod metrics;
mod renewals;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_client::proto::PbMemberListResponse;
use etcd_client::{AlarmAction, AlarmOptions, Client, GetOptions, MemberAddOptions};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Code, Status};

pub use etcd_client::AlarmType;
pub use etcd_client::proto::{PbAlarmMember as AlarmMember, PbStatusResponse as StatusResponse};

pub use self::channel::{Channel, Credentials, OpenError};
pub use self::cover::{Cover, CoverKey};
pub use self::health::{Health, health};
pub use self::metrics::snapshots_saved;

/// etcd itself gives up after 7 s (`ReqTimeout` with the default election timeout).
const LIMIT: Duration = Duration::from_secs(10);
/// For work on all data of a member: 8 GiB at 5 MB/s.
const WORK_LIMIT: Duration = Duration::from_mins(30);
/// A member reads all its keys for a hash, usually from memory.
const HASH_LIMIT: Duration = Duration::from_mins(2);
/// For the handshake, on a host that is reached already.
const OPEN_LIMIT: Duration = Duration::from_secs(5);

/// Keys of Kubernetes begin with a slash, and hardly any key with a zero.
const NO_KEY: &[u8] = b"\0terraform-provider-ha/no-such-key";

/// A connection to one member.
#[derive(Clone)]
pub struct Api(Arc<Client>);

/// Who is in a cluster, by a linearizable list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The cluster.
    pub cluster: u64,
    /// Voters and learners.
    pub members: Vec<Member>,
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Given when it was added.
    pub id: u64,
    /// Empty until it has started.
    pub name: String,
    /// Where the others reach it.
    pub peer_urls: Vec<String>,
    /// Without a vote.
    pub is_learner: bool,
}

/// Why a member did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// There is no connection.
    #[error("cannot connect")]
    Open(#[from] OpenError),
    /// It has answered, or the connection broke.
    #[error("cannot {call}: {}", status.message())]
    Status {
        /// In the imperative.
        call: &'static str,
        /// What it printed.
        status: Box<Status>,
    },
    /// No answer in time: it may have happened.
    #[error("cannot {0}: no answer in time")]
    Late(&'static str),
}

impl CallError {
    /// Whether asking once more would give the same answer, and nothing has happened.
    pub fn is_refusal(&self) -> bool {
        match self {
            // tonic gives the same codes to what became of the connection. Only that has a source.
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
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Api(…)")
    }
}

impl Api {
    /// Speaks to the member that has this address.
    ///
    /// # Errors
    /// It is not there, or not who it should be.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: IpAddr,
        credentials: &Credentials,
    ) -> Result<Self, CallError> {
        let opened = timeout(OPEN_LIMIT, Channel::open(stream, address, credentials)).await;
        let channel = opened.map_err(|_| CallError::Late("connect"))??;
        // Without a user and a password nothing is sent yet, and no call is ever repeated. Clients for all services of etcd are
        // large, and would be part of each future that uses one.
        let client = Box::pin(Client::from_channel(channel.into(), None)).await;
        client.map(|it| Self(Arc::new(it))).map_err(|it| failed("connect", it))
    }

    /// What the member reports of itself. No quorum is needed.
    ///
    /// # Errors
    /// As every call.
    pub async fn status(&self) -> Result<StatusResponse, CallError> {
        Ok(ask("report its status", self.0.maintenance_client().status()).await?.0)
    }

    /// Who is in the cluster, as a quorum knows it: a member that answers serves.
    ///
    /// # Errors
    /// As every call; also without a quorum, and of a learner.
    pub async fn members(&self) -> Result<Members, CallError> {
        let listed = async {
            // etcd-client asks for the list that the member has, which may be old. A linearizable read before it brings the
            // member up to date, as etcd does itself for a linearizable list.
            let nothing = GetOptions::new().with_count_only();
            let read = self.0.kv_client().get(NO_KEY, Some(nothing)).await;
            // With users, etcd asks for permission once that is done (`Range` in server/etcdserver/v3_server.go), and a list of
            // members needs none.
            let is_barred = |it: &Status| it.code() == Code::PermissionDenied;
            if !matches!(&read, Err(etcd_client::Error::GRpcStatus(it)) if is_barred(it)) {
                read?;
            }
            self.0.cluster_client().member_list().await
        };
        let PbMemberListResponse { header, members } = ask("list the members", listed).await?.0;
        let members = members.into_iter().map(|it| Member {
            id: it.id,
            name: it.name,
            peer_urls: it.peer_ur_ls,
            is_learner: it.is_learner,
        });
        let cluster = header.map(|it| it.cluster_id).unwrap_or_default();
        Ok(Members { cluster, members: members.collect() })
    }

    /// Returns the hash of all keys up to this revision, with the revision at which the hashed history begins. Two hashes can be
    /// compared only if they begin at the same revision.
    ///
    /// # Errors
    /// The member does not answer, or has compacted the revision.
    pub async fn hash(&self, revision: u64) -> Result<(u32, i64), CallError> {
        let mut client = self.0.maintenance_client();
        let hashed = client.hash_kv(i64::try_from(revision).unwrap_or(i64::MAX));
        let hashed = ask_within(HASH_LIMIT, "hash its data", hashed).await?;
        Ok((hashed.hash(), hashed.compact_version()))
    }

    /// Adds a member without a vote.
    ///
    /// # Errors
    /// As every call.
    pub async fn add_learner(&self, peer_url: &str) -> Result<(), CallError> {
        let (urls, learner) = ([peer_url.to_owned()], MemberAddOptions::new().with_is_learner());
        let mut client = self.0.cluster_client();
        ask("add a learner", client.member_add(urls, Some(learner))).await.map(drop)
    }

    /// Gives a learner its vote.
    ///
    /// # Errors
    /// As every call; it is behind, or no learner.
    pub async fn promote(&self, id: u64) -> Result<(), CallError> {
        ask("promote a learner", self.0.cluster_client().member_promote(id)).await.map(drop)
    }

    /// Takes a member out permanently.
    ///
    /// # Errors
    /// As every call.
    pub async fn remove(&self, id: u64) -> Result<(), CallError> {
        ask("remove a member", self.0.cluster_client().member_remove(id)).await.map(drop)
    }

    /// Announces to others where a member is.
    ///
    /// # Errors
    /// As every call.
    pub async fn update(&self, id: u64, peer_url: &str) -> Result<(), CallError> {
        let mut client = self.0.cluster_client();
        ask("update a member", client.member_update(id, [peer_url.to_owned()])).await.map(drop)
    }

    /// Lets another member lead; to be asked of the leader.
    ///
    /// # Errors
    /// As every call.
    pub async fn move_leader(&self, target: u64) -> Result<(), CallError> {
        ask("transfer leadership", self.0.maintenance_client().move_leader(target)).await.map(drop)
    }

    /// What is wrong with whom.
    ///
    /// # Errors
    /// As every call.
    pub async fn alarms(&self) -> Result<Vec<AlarmMember>, CallError> {
        let mut client = self.0.maintenance_client();
        let listed = client.alarm(AlarmAction::Get, AlarmType::None, None);
        Ok(ask("list the alarms", listed).await?.0.alarms)
    }

    /// Clears an alarm of a member.
    ///
    /// # Errors
    /// As every call.
    pub async fn disarm(&self, member: u64, alarm: AlarmType) -> Result<(), CallError> {
        let mut client = self.0.maintenance_client();
        let mut options = AlarmOptions::new();
        options.with_member(member);
        let cleared = client.alarm(AlarmAction::Deactivate, alarm, Some(options));
        ask("clear an alarm", cleared).await.map(drop)
    }

    /// Drops all but the last value of each key, as of this revision. Returns once this member has done it.
    ///
    /// # Errors
    /// As every call. That it was done before is none.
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

    /// Has the member write its data again, without what it does not need. It answers no client until that is done.
    ///
    /// # Errors
    /// As every call.
    pub async fn defragment(&self) -> Result<(), CallError> {
        let mut client = self.0.maintenance_client();
        ask_within(WORK_LIMIT, "defragment a member", client.defragment()).await.map(drop)
    }

    /// Puts an entry into the log that changes nothing: a key is deleted that does not exist. The revision stays.
    ///
    /// # Errors
    /// As every call.
    pub async fn pass(&self) -> Result<(), CallError> {
        ask("pass an entry", self.0.kv_client().delete(NO_KEY, None)).await.map(drop)
    }

    /// Whether any key is below this path, by a linearizable read.
    ///
    /// # Errors
    /// As every call; also without a quorum.
    pub async fn has_below(&self, path: &str) -> Result<bool, CallError> {
        let mut client = self.0.kv_client();
        let options = GetOptions::new().with_prefix().with_limit(1).with_count_only();
        let found = client.get(format!("{path}/"), Some(options));
        Ok(ask("look for keys", found).await?.count() != 0)
    }

    /// Sends all data of the member on, with the digest at its end, which is for the receiver to prove. Ends early when
    /// no reader receives any more.
    ///
    /// # Errors
    /// As every call; nothing came for a while.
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
        // The others are of what is not used here. Whether anything has happened is for the next observation.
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

    /// A member with users, none of whom asks.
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
            // The same code, and it was not etcd that reported it.
            status.set_source(Arc::new(std::io::Error::other("the connection broke")));
            assert!(!failed("x", status.into()).is_refusal(), "{code:?}");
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
