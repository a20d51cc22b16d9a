//! The gRPC service. Each handler validates its request and delegates the work to another module.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use agent_api::agent_server::Agent;
#[allow(clippy::wildcard_imports, reason = "every call has a request and a reply")]
use agent_api::*;
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::Stream;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::change::{Host, JournaledChange};
use super::network::{address_conflicts, dial, disconnect, forward, oidc, port_check};
use super::{
    admin_bindings, artifacts, backup, binaries, certificates, facts, files, machine_id, packages,
    recovery, restore, run, sandbox, self_install, units, users,
};
use crate::error::AgentError;
use crate::host::files::path_handle::Root;
use crate::host::state::lock::Asker;
use crate::host::state::record;
use crate::host::system::clock;
use crate::host::transfer;

/// The version of the message format. Increase it when an older client would misinterpret a message.
pub(crate) const FORMAT: u32 = 1;
/// The maximum message size: the largest file plus room for the other fields.
pub(crate) const MESSAGE_LIMIT: usize = (16 << 20) + (64 << 10);
/// The number of replies that a stream buffers for the client.
const WAITING: usize = 4;
/// The maximum length of a caller's name, which is shown to other clients in a single line.
const MAX_CALLER_BYTES: usize = 200;

/// The implementation of the `Agent` gRPC service.
#[derive(Debug)]
pub(crate) struct Rpc {
    host: Arc<Host>,
    caller: Mutex<String>,
}

impl Rpc {
    pub(crate) fn new(host: Arc<Host>) -> Self {
        Self { host, caller: Mutex::default() }
    }

    fn asker(&self) -> Asker {
        let caller = self.caller.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Asker { caller, process: std::process::id(), now: clock::now() }
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is what every call returns")]
fn answer<T>(reply: T) -> Answer<T> {
    Ok(Response::new(reply))
}

/// The result of a gRPC handler.
type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Agent for Rpc {
    async fn hello(&self, request: Request<HelloRequest>) -> Answer<HelloReply> {
        let caller = request.into_inner().caller;
        if caller.is_empty() || caller.len() > MAX_CALLER_BYTES {
            let why = format!("the caller's name must have 1 to {MAX_CALLER_BYTES} bytes");
            return Err(AgentError::Invalid(why).into());
        }
        *self.caller.lock().unwrap_or_else(PoisonError::into_inner) = caller;
        self.host.life.beat();
        let other_directory = self.host.blocking(|it| binaries::other_directory(&it.root)).await?;
        answer(HelloReply {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: FORMAT,
            process: std::process::id(),
            user: rustix::process::geteuid().as_raw(),
            other_directory: other_directory.unwrap_or_default(),
        })
    }

    async fn heartbeat(&self, _: Request<HeartbeatRequest>) -> Answer<HeartbeatReply> {
        self.host.life.beat();
        answer(HeartbeatReply {})
    }

    async fn transfers(&self, _: Request<TransfersRequest>) -> Answer<TransfersReply> {
        answer(TransfersReply { transfers: transfer::running() })
    }

    async fn facts(&self, request: Request<FactsRequest>) -> Answer<FactsReply> {
        answer(facts::observe(&self.host.root, request.into_inner()).await?)
    }

    async fn lock(&self, request: Request<LockRequest>) -> Answer<LockReply> {
        let LockRequest { name, generation } = request.into_inner();
        let asker = self.asker();
        if asker.caller.is_empty() {
            let why = "`Hello` must be called before a lock is taken";
            return Err(AgentError::Refused(why.to_owned()).into());
        }
        let _step = self.host.life.begin()?;
        let claim = Claim { lock: name, generation };
        let take = move |it: &Host| {
            machine_id::ensure(&it.root)?;
            it.locks.take(&it.root, &claim, &asker)
        };
        let taken = self.host.blocking(take).await?;
        answer(LockReply { outcome: Some(taken.into()) })
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Answer<UnlockReply> {
        self.host.locks.release(request.into_inner().claim.as_ref())?;
        answer(UnlockReply {})
    }

    async fn put(&self, request: Request<PutRequest>) -> Answer<PutReply> {
        answer(files::put(&self.host, request.into_inner()).await?)
    }

    async fn read(&self, request: Request<ReadRequest>) -> Answer<ReadReply> {
        answer(files::read(&self.host, request.into_inner()).await?)
    }

    async fn remove(&self, request: Request<RemoveRequest>) -> Answer<RemoveReply> {
        answer(files::remove(&self.host, request.into_inner()).await?)
    }

    async fn move_aside(&self, request: Request<MoveAsideRequest>) -> Answer<MoveAsideReply> {
        answer(files::move_aside(&self.host, request.into_inner()).await?)
    }

    async fn make_directory(
        &self,
        request: Request<MakeDirectoryRequest>,
    ) -> Answer<MakeDirectoryReply> {
        answer(files::make_directory(&self.host, request.into_inner()).await?)
    }

    async fn ensure_user(&self, request: Request<EnsureUserRequest>) -> Answer<EnsureUserReply> {
        answer(users::serve(&self.host, request.into_inner()).await?)
    }

    async fn service(&self, request: Request<ServiceRequest>) -> Answer<ServiceReply> {
        answer(units::serve(&self.host, request.into_inner()).await?)
    }

    async fn logs(&self, request: Request<LogsRequest>) -> Answer<LogsReply> {
        let LogsRequest { unit, lines } = request.into_inner();
        let text = units::logs(&self.host.root, &unit, lines).await?;
        answer(LogsReply { text: text.into() })
    }

    async fn run(&self, request: Request<RunRequest>) -> Answer<RunReply> {
        answer(run::serve(&self.host, request.into_inner()).await?)
    }

    async fn append_journal(
        &self,
        request: Request<AppendJournalRequest>,
    ) -> Answer<AppendJournalReply> {
        self.host.append(request.into_inner()).await?;
        answer(AppendJournalReply {})
    }

    async fn read_journal(&self, request: Request<ReadJournalRequest>) -> Answer<ReadJournalReply> {
        answer(self.host.read_journal(request.into_inner()).await?)
    }

    async fn put_record(&self, request: Request<PutRecordRequest>) -> Answer<PutRecordReply> {
        let PutRecordRequest { claim, record } = request.into_inner();
        let Some(record) = record else {
            return Err(AgentError::Invalid("the request has no record".to_owned()).into());
        };
        let journaled = JournaledChange::new(format!("put the record {:?}", record.name), &record);
        let work = move |root: &Root| record::put_record(root, &record);
        answer(PutRecordReply { changed: self.host.change_files(claim, journaled, work).await? })
    }

    async fn remove_record(
        &self,
        request: Request<RemoveRecordRequest>,
    ) -> Answer<RemoveRecordReply> {
        let RemoveRecordRequest { claim, name } = request.into_inner();
        let journaled = JournaledChange::new(format!("remove the record {name:?}"), &name);
        let work = move |root: &Root| record::remove_record(root, &name);
        answer(RemoveRecordReply { changed: self.host.change_files(claim, journaled, work).await? })
    }

    async fn get_records(&self, request: Request<GetRecordsRequest>) -> Answer<GetRecordsReply> {
        let names = request.into_inner().names;
        let read = self.host.blocking(move |it| record::get_records(&it.root, &names));
        answer(GetRecordsReply { records: read.await? })
    }

    async fn make_key(&self, request: Request<MakeKeyRequest>) -> Answer<MakeKeyReply> {
        answer(certificates::make_key(&self.host, request.into_inner()).await?)
    }

    async fn make_csr(&self, request: Request<MakeCsrRequest>) -> Answer<MakeCsrReply> {
        answer(certificates::make_csr(&self.host, request.into_inner()).await?)
    }

    async fn make_ca(&self, request: Request<MakeCaRequest>) -> Answer<MakeCaReply> {
        answer(certificates::make_ca(&self.host, request.into_inner()).await?)
    }

    async fn sign(&self, request: Request<SignRequest>) -> Answer<SignReply> {
        answer(certificates::sign(&self.host, request.into_inner()).await?)
    }

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Answer<SaveSnapshotReply> {
        answer(backup::save(&self.host, request.into_inner()).await?)
    }

    async fn install_agent(
        &self,
        request: Request<InstallAgentRequest>,
    ) -> Answer<InstallAgentReply> {
        answer(self_install::install_agent(&self.host, request.into_inner()).await?)
    }

    async fn back_up(&self, request: Request<BackUpRequest>) -> Answer<BackUpReply> {
        answer(backup::back_up(&self.host, request.into_inner()).await?)
    }

    async fn list_backups(&self, request: Request<ListBackupsRequest>) -> Answer<ListBackupsReply> {
        answer(backup::list(&self.host, request.into_inner()).await?)
    }

    async fn fetch_backup(&self, request: Request<FetchBackupRequest>) -> Answer<FetchBackupReply> {
        answer(backup::fetch(&self.host, request.into_inner()).await?)
    }

    async fn forget_backups(
        &self,
        request: Request<ForgetBackupsRequest>,
    ) -> Answer<ForgetBackupsReply> {
        answer(backup::forget(&self.host, request.into_inner()).await?)
    }

    async fn unpack_snapshot(
        &self,
        request: Request<UnpackSnapshotRequest>,
    ) -> Answer<UnpackSnapshotReply> {
        answer(restore::unpack_snapshot(&self.host, request.into_inner()).await?)
    }

    async fn put_snapshot(
        &self,
        request: Request<Streaming<PutSnapshotRequest>>,
    ) -> Answer<PutSnapshotReply> {
        let changed = restore::put(&self.host, request.into_inner()).await?;
        answer(PutSnapshotReply { changed })
    }

    type ReadSnapshotStream = Pin<Box<dyn Stream<Item = Result<ReadSnapshotReply, Status>> + Send>>;

    async fn read_snapshot(
        &self,
        request: Request<ReadSnapshotRequest>,
    ) -> Answer<Self::ReadSnapshotStream> {
        let (sender, answers) = mpsc::channel(WAITING);
        restore::read(&self.host, &request.into_inner(), sender).await?;
        answer(Box::pin(ReceiverStream::new(answers)) as Self::ReadSnapshotStream)
    }

    async fn prepare_member(
        &self,
        request: Request<PrepareMemberRequest>,
    ) -> Answer<PrepareMemberReply> {
        let changed = restore::prepare(&self.host, request.into_inner()).await?;
        answer(PrepareMemberReply { changed })
    }

    async fn switch_member(
        &self,
        request: Request<SwitchMemberRequest>,
    ) -> Answer<SwitchMemberReply> {
        answer(restore::switch(&self.host, request.into_inner()).await?)
    }

    async fn bind_administrators(
        &self,
        request: Request<BindAdministratorsRequest>,
    ) -> Answer<BindAdministratorsReply> {
        answer(admin_bindings::bind(&self.host, request.into_inner()).await?)
    }

    async fn seal_files(&self, request: Request<SealFilesRequest>) -> Answer<SealFilesReply> {
        answer(recovery::seal_files(&self.host, request.into_inner()).await?)
    }

    type ForwardStream = Pin<Box<dyn Stream<Item = Result<ForwardReply, Status>> + Send>>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Answer<Self::ForwardStream> {
        let (sender, answers) = mpsc::channel(WAITING);
        let root = Arc::clone(&self.host.root);
        tokio::spawn(async move { forward::forward(&root, request.into_inner(), sender).await });
        answer(Box::pin(ReceiverStream::new(answers)) as Self::ForwardStream)
    }

    async fn dial(&self, request: Request<DialRequest>) -> Answer<DialReply> {
        answer(dial::dial(&self.host, request.into_inner()).await?)
    }

    async fn disconnect(&self, request: Request<DisconnectRequest>) -> Answer<DisconnectReply> {
        disconnect::serve(&self.host, request.into_inner()).await?;
        answer(DisconnectReply {})
    }

    async fn discover(&self, request: Request<DiscoverRequest>) -> Answer<DiscoverReply> {
        answer(oidc::discover(request.into_inner()).await?)
    }

    async fn listen(&self, request: Request<ListenRequest>) -> Answer<ListenReply> {
        answer(address_conflicts::listen(request.into_inner()).await?)
    }

    type CheckNetworkStream = port_check::Replies;

    async fn check_network(
        &self,
        request: Request<CheckNetworkRequest>,
    ) -> Answer<Self::CheckNetworkStream> {
        answer(port_check::check(request.into_inner()).await?)
    }

    async fn ensure_packages(
        &self,
        request: Request<EnsurePackagesRequest>,
    ) -> Answer<EnsurePackagesReply> {
        answer(packages::ensure(&self.host, request.into_inner()).await?)
    }

    async fn check_sandbox(&self, call: Request<CheckSandboxRequest>) -> Answer<CheckSandboxReply> {
        answer(sandbox::check(&self.host, call.into_inner()).await?)
    }

    async fn fetch_checksums(
        &self,
        request: Request<FetchChecksumsRequest>,
    ) -> Answer<FetchChecksumsReply> {
        answer(artifacts::fetch_checksums(request.into_inner()).await?)
    }

    type FetchArtifactStream =
        Pin<Box<dyn Stream<Item = Result<FetchArtifactReply, Status>> + Send>>;

    async fn fetch_artifact(
        &self,
        request: Request<FetchArtifactRequest>,
    ) -> Answer<Self::FetchArtifactStream> {
        let answers = artifacts::fetch(Arc::clone(&self.host), request.into_inner());
        answer(Box::pin(ReceiverStream::new(answers)) as Self::FetchArtifactStream)
    }

    async fn upload_artifact(
        &self,
        request: Request<Streaming<UploadArtifactRequest>>,
    ) -> Answer<UploadArtifactReply> {
        let changed = artifacts::upload(&self.host, request.into_inner()).await?;
        answer(UploadArtifactReply { changed })
    }

    async fn switch_artifact(
        &self,
        request: Request<SwitchArtifactRequest>,
    ) -> Answer<SwitchArtifactReply> {
        let changed = artifacts::switch(&self.host, request.into_inner()).await?;
        answer(SwitchArtifactReply { changed })
    }

    async fn remove_artifact(
        &self,
        request: Request<RemoveArtifactRequest>,
    ) -> Answer<RemoveArtifactReply> {
        let changed = artifacts::remove(&self.host, request.into_inner()).await?;
        answer(RemoveArtifactReply { changed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::state::lock::Locks;
    use crate::server::lifetime::Life;

    /// Returns the error message of a call, or an empty string if it succeeded.
    fn refusal<T>(answer: Answer<T>) -> String {
        answer.err().map(|it| it.message().to_owned()).unwrap_or_default()
    }

    #[tokio::test]
    async fn refuses_change_without_lock() {
        let dir = tempfile::tempdir().unwrap();
        let root = Arc::new(Root::open(Some(dir.path())).unwrap());
        let rpc = Rpc::new(Arc::new(Host { root, locks: Locks::default(), life: Life::new() }));
        let sign = |server, lifetime| {
            let ca = "/ca".into();
            let request =
                SignRequest { ca, server, client: true, lifetime, ..SignRequest::default() };
            rpc.sign(Request::new(request))
        };
        let key = MakeKeyRequest { path: "/a.key".into(), ..MakeKeyRequest::default() };
        let ca = MakeCaRequest { directory: "/ca".into(), ..MakeCaRequest::default() };
        let record = PutRecordRequest { record: Some(Record::default()), claim: None };
        let refusals = [
            refusal(sign(true, 60).await),
            refusal(sign(false, 25 * 3600).await),
            refusal(rpc.make_key(Request::new(key)).await),
            refusal(rpc.make_ca(Request::new(ca)).await),
            refusal(rpc.put_record(Request::new(record)).await),
            refusal(rpc.remove_record(Request::new(RemoveRecordRequest::default())).await),
            refusal(rpc.append_journal(Request::new(AppendJournalRequest::default())).await),
        ];
        assert_eq!(refusals, ["a call that changes the host must name the lock that it holds"; 7]);
        // Signing a short-lived client certificate changes nothing on the host, so it needs no lock.
        let missing = "there is no CA in /ca";
        assert_eq!(refusal(sign(false, 60).await), missing);
    }
}
