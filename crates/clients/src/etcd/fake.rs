//! A fake etcd member for tests. It implements the gRPC protocol and TLS with the certificates of its host, and the test supplies the
//! answers.

mod tls;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use etcd_client::AlarmAction;
#[allow(clippy::wildcard_imports, reason = "every call has a request and a reply")]
use etcd_client::proto::*;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use tokio::io::DuplexStream;
use tokio_rustls::TlsAcceptor;
use tonic::body::Body;
use tonic::codegen::{BoxStream, Service};
use tonic::{Code, Request, Response, Status};

use super::{AlarmMember, AlarmType, Members, StatusResponse};

pub use self::tls::identity;
pub use etcd_client::proto::{
    PbDowngradeInfo as DowngradeInfo, PbResponseHeader as ResponseHeader,
};

/// A request to the fake member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Return the hash of the keys.
    Hash,
    /// Return the member's status.
    Status,
    /// List the members.
    Members,
    /// List the alarms of all members.
    Alarms,
    /// Add a learner with this peer URL.
    AddLearner(String),
    /// Promote a learner.
    Promote(u64),
    /// Remove a member.
    Remove(u64),
    /// Change the peer URL of a member.
    Update(u64, String),
    /// Transfer leadership to a member.
    MoveLeader(u64),
    /// Clear an alarm of a member.
    Disarm(u64, AlarmType),
    /// Compact the history up to a revision.
    Compact(i64),
    /// Start a downgrade to this version, or cancel it if the version is empty.
    Downgrade(String),
    /// Defragment the database.
    Defragment,
    /// Append a no-op entry to the log.
    Pass,
    /// Commit a large transaction that changes nothing.
    TryWrite,
    /// Count the keys in the requested range.
    Count,
    /// Return the recovery bundle under this key.
    Bundle(String),
    /// Store a recovery bundle under this key, or remove the key.
    SetBundle(String, Option<String>),
}

/// A response of the fake member. Changes are only acknowledged, with [`Answer::Done`].
#[derive(Clone, Debug)]
pub enum Answer {
    /// Response to [`Question::Status`].
    Status(StatusResponse),
    /// Response to [`Question::Members`].
    Members(Members),
    /// Response to [`Question::Alarms`].
    Alarms(Vec<AlarmMember>),
    /// Response to [`Question::Hash`].
    Hash(u32),
    /// Response to [`Question::Count`].
    Count(i64),
    /// Response to [`Question::Bundle`].
    Bundle(Option<String>),
    /// Response to all other requests.
    Done,
}

/// The behaviour of a fake member, which a test implements.
#[tonic::async_trait]
pub trait Player: Clone + Send + Sync + 'static {
    /// Returns the member's response to a request.
    ///
    /// # Errors
    /// Returns the gRPC status with which the member rejects the request.
    async fn answer(&self, question: Question) -> Result<Answer, Status>;
}

/// Serves one connection until the client disconnects. Returns at once if the client is not trusted.
pub async fn serve(stream: DuplexStream, identity: Arc<ServerConfig>, player: impl Player) {
    let Ok(stream) = TlsAcceptor::from(identity).accept(stream).await else { return };
    let calls = Calls { player, reads: Arc::default() };
    let all = All {
        cluster: PbClusterServer::new(calls.clone()),
        kv: PbKvServer::new(calls.clone()),
        maintenance: PbMaintenanceServer::new(calls),
    };
    let server = http2::Builder::new(TokioExecutor::new());
    // Errors are ignored here, because the client sees them.
    let _ = server.serve_connection(TokioIo::new(stream), TowerToHyperService::new(all)).await;
}

#[derive(Clone)]
struct Calls<P> {
    player: P,
    /// Number of linearizable reads not yet followed by a member list. Each read permits one up-to-date list.
    reads: Arc<AtomicUsize>,
}

/// All services on one connection.
#[derive(Clone)]
struct All<P> {
    cluster: PbClusterServer<Calls<P>>,
    kv: PbKvServer<Calls<P>>,
    maintenance: PbMaintenanceServer<Calls<P>>,
}

type Served = Pin<Box<dyn Future<Output = Result<http::Response<Body>, Infallible>> + Send>>;

impl<P: Player> Service<http::Request<Incoming>> for All<P> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Served;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Served {
        if request.uri().path().starts_with("/etcdserverpb.Cluster/") {
            return self.cluster.call(request);
        }
        if request.uri().path().starts_with("/etcdserverpb.KV/") {
            return self.kv.call(request);
        }
        self.maintenance.call(request)
    }
}

impl<P: Player> Calls<P> {
    async fn done<T: Default>(&self, question: Question) -> Result<Response<T>, Status> {
        self.player.answer(question).await.map(|_| Response::new(T::default()))
    }
}

fn one_of(urls: Vec<String>) -> Result<String, Status> {
    let only = urls.into_iter().next();
    only.ok_or_else(|| Status::invalid_argument("etcdserver: no peer URL is given"))
}

/// Returns the key as text if it is that of a recovery bundle.
fn bundle_key(key: &[u8]) -> Option<String> {
    let key = String::from_utf8_lossy(key);
    key.starts_with(formats::recovery::etcd_key("", "").as_str()).then(|| key.into_owned())
}

/// Returns the change of a recovery bundle that a transaction makes, if any.
fn bundle_change(txn: PbTxnRequest) -> Option<Question> {
    let (key, text) = match txn.success.into_iter().next()?.request? {
        PbTxnOpRequest::RequestPut(put) => (put.key, String::from_utf8(put.value).ok()),
        PbTxnOpRequest::RequestDeleteRange(delete) => (delete.key, None),
        _ => return None,
    };
    Some(Question::SetBundle(bundle_key(&key)?, text))
}

fn never<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("members in memory are not asked for it"))
}

#[tonic::async_trait]
impl<P: Player> PbClusterService for Calls<P> {
    async fn member_add(
        &self,
        request: Request<PbMemberAddRequest>,
    ) -> Result<Response<PbMemberAddResponse>, Status> {
        let PbMemberAddRequest { peer_ur_ls, is_learner } = request.into_inner();
        if !is_learner {
            return Err(Status::invalid_argument("a voter is never added directly"));
        }
        self.done(Question::AddLearner(one_of(peer_ur_ls)?)).await
    }

    async fn member_remove(
        &self,
        request: Request<PbMemberRemoveRequest>,
    ) -> Result<Response<PbMemberRemoveResponse>, Status> {
        self.done(Question::Remove(request.into_inner().id)).await
    }

    async fn member_update(
        &self,
        request: Request<PbMemberUpdateRequest>,
    ) -> Result<Response<PbMemberUpdateResponse>, Status> {
        let PbMemberUpdateRequest { id, peer_ur_ls } = request.into_inner();
        self.done(Question::Update(id, one_of(peer_ur_ls)?)).await
    }

    async fn member_list(
        &self,
        _: Request<PbMemberListRequest>,
    ) -> Result<Response<PbMemberListResponse>, Status> {
        let one_less = |it: usize| it.checked_sub(1);
        if self.reads.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_err() {
            return Err(Status::invalid_argument("a list that may be old decides nothing"));
        }
        match self.player.answer(Question::Members).await? {
            Answer::Members(Members { cluster, members }) => {
                let header =
                    PbResponseHeader { cluster_id: cluster, ..PbResponseHeader::default() };
                let member = |it: super::Member| PbMember {
                    id: it.id,
                    name: it.name,
                    peer_ur_ls: it.peer_urls,
                    client_ur_ls: Vec::new(),
                    is_learner: it.is_learner,
                };
                let members = members.into_iter().map(member).collect();
                Ok(Response::new(PbMemberListResponse { header: Some(header), members }))
            }
            other => Err(Status::internal(format!("{other:?}"))),
        }
    }

    async fn member_promote(
        &self,
        request: Request<PbMemberPromoteRequest>,
    ) -> Result<Response<PbMemberPromoteResponse>, Status> {
        self.done(Question::Promote(request.into_inner().id)).await
    }
}

#[tonic::async_trait]
impl<P: Player> PbKvService for Calls<P> {
    async fn range(
        &self,
        request: Request<PbRangeRequest>,
    ) -> Result<Response<PbRangeResponse>, Status> {
        let question = bundle_key(&request.get_ref().key).map_or(Question::Count, Question::Bundle);
        let counted = self.player.answer(question).await;
        // etcd checks permissions only after the member is up to date, so a denied read counts too.
        let is_read = |it: &Status| it.code() == Code::PermissionDenied;
        if !request.into_inner().serializable && counted.as_ref().err().is_none_or(is_read) {
            self.reads.fetch_add(1, Ordering::Relaxed);
        }
        match counted? {
            Answer::Count(count) => {
                Ok(Response::new(PbRangeResponse { count, ..PbRangeResponse::default() }))
            }
            Answer::Bundle(text) => {
                let entry = |it: String| PbKeyValue { value: it.into(), ..PbKeyValue::default() };
                let kvs = text.map(entry).into_iter().collect();
                Ok(Response::new(PbRangeResponse { kvs, ..PbRangeResponse::default() }))
            }
            other => Err(Status::internal(format!("{other:?}"))),
        }
    }

    type RangeStreamStream = BoxStream<PbRangeStreamResponse>;

    async fn range_stream(
        &self,
        _: Request<PbRangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        never()
    }

    async fn put(&self, _: Request<PbPutRequest>) -> Result<Response<PbPutResponse>, Status> {
        never()
    }

    async fn txn(&self, request: Request<PbTxnRequest>) -> Result<Response<PbTxnResponse>, Status> {
        self.done(bundle_change(request.into_inner()).unwrap_or(Question::TryWrite)).await
    }

    async fn compact(
        &self,
        request: Request<PbCompactionRequest>,
    ) -> Result<Response<PbCompactionResponse>, Status> {
        self.done(Question::Compact(request.into_inner().revision)).await
    }

    async fn delete_range(
        &self,
        _: Request<PbDeleteRequest>,
    ) -> Result<Response<PbDeleteResponse>, Status> {
        self.done(Question::Pass).await
    }
}

#[tonic::async_trait]
impl<P: Player> PbMaintenanceService for Calls<P> {
    async fn alarm(
        &self,
        request: Request<PbAlarmRequest>,
    ) -> Result<Response<PbAlarmResponse>, Status> {
        let request = request.into_inner();
        let question = match request.action() {
            AlarmAction::Get => Question::Alarms,
            AlarmAction::Deactivate => Question::Disarm(request.member_id, request.alarm()),
            AlarmAction::Activate => {
                return Err(Status::invalid_argument("no alarm is made here"));
            }
        };
        match self.player.answer(question).await? {
            Answer::Alarms(alarms) => Ok(Response::new(PbAlarmResponse { header: None, alarms })),
            _ => Ok(Response::new(PbAlarmResponse::default())),
        }
    }

    async fn status(
        &self,
        _: Request<PbStatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        match self.player.answer(Question::Status).await? {
            Answer::Status(status) => Ok(Response::new(status)),
            other => Err(Status::internal(format!("{other:?}"))),
        }
    }

    async fn defragment(
        &self,
        _: Request<PbDefragmentRequest>,
    ) -> Result<Response<PbDefragmentResponse>, Status> {
        self.done(Question::Defragment).await
    }

    async fn hash(&self, _: Request<PbHashRequest>) -> Result<Response<PbHashResponse>, Status> {
        never()
    }

    async fn hash_kv(
        &self,
        _: Request<PbHashKvRequest>,
    ) -> Result<Response<PbHashKvResponse>, Status> {
        match self.player.answer(Question::Hash).await? {
            Answer::Hash(hash) => {
                Ok(Response::new(PbHashKvResponse { hash, ..Default::default() }))
            }
            other => Err(Status::internal(format!("{other:?}"))),
        }
    }

    type SnapshotStream = BoxStream<PbSnapshotResponse>;

    async fn snapshot(
        &self,
        _: Request<PbSnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        never()
    }

    async fn move_leader(
        &self,
        request: Request<PbMoveLeaderRequest>,
    ) -> Result<Response<PbMoveLeaderResponse>, Status> {
        self.done(Question::MoveLeader(request.into_inner().target_id)).await
    }

    async fn downgrade(
        &self,
        request: Request<PbDowngradeRequest>,
    ) -> Result<Response<PbDowngradeResponse>, Status> {
        self.done(Question::Downgrade(request.into_inner().version)).await
    }
}
