//! The calls of `agent.proto`, answered from memory.

use std::pin::Pin;

use agent_api::agent_server::Agent;
#[allow(clippy::wildcard_imports, reason = "every call has a request and a reply")]
use agent_api::*;
use tonic::codegen::tokio_stream::{Stream, iter};
use tonic::{Request, Response, Status, Streaming};

use super::change::Calls;
use super::files::{owner, text};
use super::restore::STORE;
use super::state::State;
use super::{network, pki};

/// The result of a call.
type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Agent for Calls {
    async fn hello(&self, _: Request<HelloRequest>) -> Answer<HelloReply> {
        let (version, other_directory) =
            ("fake".to_owned(), self.host.state().other_directory.clone());
        Ok(Response::new(HelloReply { version, format: 1, process: 1, user: 0, other_directory }))
    }

    async fn heartbeat(&self, _: Request<HeartbeatRequest>) -> Answer<HeartbeatReply> {
        Ok(Response::new(HeartbeatReply {}))
    }

    async fn transfers(&self, _: Request<TransfersRequest>) -> Answer<TransfersReply> {
        Ok(Response::new(TransfersReply::default()))
    }

    async fn facts(&self, request: Request<FactsRequest>) -> Answer<FactsReply> {
        // Injected failures apply only to calls that change the host.
        self.host.comes(None);
        Ok(Response::new(self.host.state().facts(&request.into_inner())))
    }

    async fn lock(&self, request: Request<LockRequest>) -> Answer<LockReply> {
        let outcome = Some(self.host.state().lock(request.into_inner()));
        Ok(Response::new(LockReply { outcome }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Answer<UnlockReply> {
        let claim = request.into_inner().claim.unwrap_or_default();
        self.host.state().held.remove(&claim.lock);
        Ok(Response::new(UnlockReply {}))
    }

    async fn put(&self, request: Request<PutRequest>) -> Answer<PutReply> {
        let PutRequest { claim, path, content, mode, user, group } = request.into_inner();
        let path = text(&path);
        let line = format!("put {path} {mode:o}{} {} bytes", owner(&user, &group), content.len());
        let put = |state: &mut State| Ok(PutReply { changed: state.put(path, &content, mode) });
        self.change(claim, line, put).await
    }

    async fn read(&self, request: Request<ReadRequest>) -> Answer<ReadReply> {
        Ok(Response::new(self.host.state().read(&request.into_inner().path)?))
    }

    async fn remove(&self, request: Request<RemoveRequest>) -> Answer<RemoveReply> {
        let RemoveRequest { claim, path, tree } = request.into_inner();
        let path = text(&path);
        let line = format!("remove {path}");
        let remove = |state: &mut State| Ok(RemoveReply { changed: state.remove(&path, tree)? });
        self.change(claim, line, remove).await
    }

    async fn move_aside(&self, request: Request<MoveAsideRequest>) -> Answer<MoveAsideReply> {
        let MoveAsideRequest { claim, path, label } = request.into_inner();
        let path = text(&path);
        let line = format!("move {path} aside");
        self.change(claim, line, |state| Ok(state.move_aside(&path, &label))).await
    }

    async fn make_directory(
        &self,
        request: Request<MakeDirectoryRequest>,
    ) -> Answer<MakeDirectoryReply> {
        let MakeDirectoryRequest { claim, path, mode, user, group, .. } = request.into_inner();
        let path = text(&path);
        let line = format!("make the directory {path} {mode:o}{}", owner(&user, &group));
        let make = |state: &mut State| {
            Ok(MakeDirectoryReply { changed: state.make_directory(path, mode) })
        };
        self.change(claim, line, make).await
    }

    async fn ensure_user(&self, request: Request<EnsureUserRequest>) -> Answer<EnsureUserReply> {
        let EnsureUserRequest { claim, name, .. } = request.into_inner();
        self.change(claim, format!("ensure the user {name}"), |_| {
            Ok(EnsureUserReply { changed: false, user: 900, group: 900 })
        })
        .await
    }

    async fn service(&self, request: Request<ServiceRequest>) -> Answer<ServiceReply> {
        self.serve(request.into_inner()).await
    }

    async fn logs(&self, request: Request<LogsRequest>) -> Answer<LogsReply> {
        Ok(Response::new(LogsReply { text: self.host.state().log(&request.get_ref().unit).into() }))
    }

    async fn dial(&self, request: Request<DialRequest>) -> Answer<DialReply> {
        Ok(Response::new(super::forward::dial(&self.host, request.into_inner())))
    }

    async fn listen(&self, _: Request<ListenRequest>) -> Answer<ListenReply> {
        // Injected failures apply only to calls that change the host.
        self.host.comes(None);
        Ok(Response::new(self.host.state().conflicts.clone()))
    }

    async fn discover(&self, request: Request<DiscoverRequest>) -> Answer<DiscoverReply> {
        Ok(Response::new(network::discover(&self.host, &request.into_inner().url)?))
    }

    type CheckNetworkStream = network::Replies;

    async fn check_network(
        &self,
        request: Request<CheckNetworkRequest>,
    ) -> Answer<Self::CheckNetworkStream> {
        Ok(Response::new(network::check(&self.host, request.into_inner())))
    }

    async fn run(&self, request: Request<RunRequest>) -> Answer<RunReply> {
        self.run_program(request.into_inner()).await
    }

    async fn check_sandbox(&self, call: Request<CheckSandboxRequest>) -> Answer<CheckSandboxReply> {
        self.start_sandbox(call.into_inner()).await
    }

    async fn fetch_checksums(
        &self,
        _: Request<FetchChecksumsRequest>,
    ) -> Answer<FetchChecksumsReply> {
        Err(Status::failed_precondition("connection refused"))
    }

    async fn ensure_packages(
        &self,
        request: Request<EnsurePackagesRequest>,
    ) -> Answer<EnsurePackagesReply> {
        let EnsurePackagesRequest { claim, names } = request.into_inner();
        let line = format!("ensure the packages {}", names.join(" "));
        self.change(claim, line, |state| Ok(state.ensure_packages(names))).await
    }

    type FetchArtifactStream =
        Pin<Box<dyn Stream<Item = Result<FetchArtifactReply, Status>> + Send>>;

    async fn fetch_artifact(
        &self,
        request: Request<FetchArtifactRequest>,
    ) -> Answer<Self::FetchArtifactStream> {
        let FetchArtifactRequest { claim, artifact, url, .. } = request.into_inner();
        let fetched = self.change(claim, format!("fetch {url}"), |state| {
            Ok(FetchArtifactReply { changed: state.install(&artifact.unwrap_or_default()) })
        });
        let reply = fetched.await?.into_inner();
        Ok(Response::new(Box::pin(iter([Ok(reply)])) as Self::FetchArtifactStream))
    }

    async fn upload_artifact(
        &self,
        request: Request<Streaming<UploadArtifactRequest>>,
    ) -> Answer<UploadArtifactReply> {
        self.receive_artifact(request.into_inner()).await
    }

    async fn switch_artifact(
        &self,
        request: Request<SwitchArtifactRequest>,
    ) -> Answer<SwitchArtifactReply> {
        let SwitchArtifactRequest { claim, project, version } = request.into_inner();
        self.change(claim, format!("switch {project} to {version}"), |state| {
            Ok(SwitchArtifactReply { changed: state.switch(project, version) })
        })
        .await
    }

    async fn disconnect(&self, request: Request<DisconnectRequest>) -> Answer<DisconnectReply> {
        let DisconnectRequest { claim, remote, .. } = request.into_inner();
        self.change(claim, format!("disconnect {remote}"), |_| Ok(DisconnectReply {})).await
    }

    async fn remove_artifact(
        &self,
        request: Request<RemoveArtifactRequest>,
    ) -> Answer<RemoveArtifactReply> {
        let RemoveArtifactRequest { claim, project, version } = request.into_inner();
        self.change(claim, format!("remove {project} {version}"), |state| {
            Ok(RemoveArtifactReply { changed: state.uninstall(project, &version) })
        })
        .await
    }

    async fn append_journal(
        &self,
        request: Request<AppendJournalRequest>,
    ) -> Answer<AppendJournalReply> {
        self.host.state().note(request.into_inner());
        Ok(Response::new(AppendJournalReply {}))
    }

    async fn read_journal(&self, request: Request<ReadJournalRequest>) -> Answer<ReadJournalReply> {
        let entries = self.host.state().noted(&request.into_inner().lock);
        Ok(Response::new(ReadJournalReply { entries, unreadable: 0 }))
    }

    async fn put_record(&self, request: Request<PutRecordRequest>) -> Answer<PutRecordReply> {
        let PutRecordRequest { claim, record } = request.into_inner();
        let record = record.unwrap_or_default();
        self.change(claim, format!("put the record {}", record.name), |state| {
            let before = state.records.insert(record.name.clone(), record.clone());
            Ok(PutRecordReply { changed: before != Some(record) })
        })
        .await
    }

    async fn remove_record(
        &self,
        request: Request<RemoveRecordRequest>,
    ) -> Answer<RemoveRecordReply> {
        let RemoveRecordRequest { claim, name } = request.into_inner();
        self.change(claim, format!("remove the record {name}"), |state| {
            Ok(RemoveRecordReply { changed: state.records.remove(&name).is_some() })
        })
        .await
    }

    async fn get_records(&self, request: Request<GetRecordsRequest>) -> Answer<GetRecordsReply> {
        let (names, state) = (request.into_inner().names, self.host.state());
        let is_asked = |it: &&Record| names.is_empty() || names.contains(&it.name);
        let records = state.records.values().filter(is_asked).cloned().collect();
        Ok(Response::new(GetRecordsReply { records }))
    }

    async fn make_key(&self, request: Request<MakeKeyRequest>) -> Answer<MakeKeyReply> {
        let MakeKeyRequest { claim, path, user, group } = request.into_inner();
        let path = text(&path);
        let line = format!("make the key {path}{}", owner(&user, &group));
        self.change(claim, line, |state| pki::make_key(state, &path)).await
    }

    async fn make_csr(&self, request: Request<MakeCsrRequest>) -> Answer<MakeCsrReply> {
        let path = text(&request.into_inner().path);
        Ok(Response::new(pki::make_csr(&self.host.state(), &path)?))
    }

    async fn make_ca(&self, request: Request<MakeCaRequest>) -> Answer<MakeCaReply> {
        let mut request = request.into_inner();
        let (claim, directory) = (request.claim.take(), text(&request.directory));
        let line = format!("make the authority {directory}");
        self.change(claim, line, |state| pki::make_ca(state, &directory, &request)).await
    }

    async fn sign(&self, request: Request<SignRequest>) -> Answer<SignReply> {
        let mut request = request.into_inner();
        let (claim, subject) = (request.claim.take(), request.subject.clone().unwrap_or_default());
        let line = format!("sign for {}", subject.common_name);
        if claim.is_none() && request.client && !request.server && request.lifetime <= 24 * 3600 {
            return Ok(Response::new(pki::sign(&self.host.state(), &subject, &request)?));
        }
        self.change(claim, line, |state| pki::sign(state, &subject, &request)).await
    }

    async fn save_snapshot(&self, call: Request<SaveSnapshotRequest>) -> Answer<SaveSnapshotReply> {
        let mut request = call.into_inner();
        let path = format!("{}/{}.db", text(&request.directory), request.name);
        let needs_member = request.database.is_empty() && self.host.around().is_some();
        if needs_member && self.host.connect(&request.member).is_none() {
            return Err(Status::internal(format!("cannot connect to {}", request.member)));
        }
        let line = format!("keep a snapshot of {} as {path}", request.member);
        self.change(request.claim.take(), line, |state| {
            state.put(path.clone(), b"a snapshot", 0o600);
            Ok(SaveSnapshotReply { path: path.into(), size: 10, revision: request.revision })
        })
        .await
    }

    async fn install_agent(
        &self,
        request: Request<InstallAgentRequest>,
    ) -> Answer<InstallAgentReply> {
        let InstallAgentRequest { claim, path } = request.into_inner();
        let path = text(&path);
        let line = format!("place the agent at {path}");
        let install = |it: &mut State| Ok(InstallAgentReply { changed: it.install_agent(path) });
        self.change(claim, line, install).await
    }

    async fn back_up(&self, request: Request<BackUpRequest>) -> Answer<BackUpReply> {
        self.take_snapshot(request.into_inner()).await
    }

    async fn list_backups(&self, request: Request<ListBackupsRequest>) -> Answer<ListBackupsReply> {
        let ListBackupsRequest { directory, store, .. } = request.into_inner();
        let location = if store.is_some() { STORE.to_owned() } else { text(&directory) };
        Ok(Response::new(self.host.state().backups(&location)))
    }

    async fn unpack_snapshot(
        &self,
        request: Request<UnpackSnapshotRequest>,
    ) -> Answer<UnpackSnapshotReply> {
        let mut request = request.into_inner();
        let line = format!("lay open {} as {}", text(&request.path), text(&request.into));
        self.change(request.claim.take(), line, |state| state.unpack_snapshot(&request)).await
    }

    async fn put_snapshot(
        &self,
        request: Request<Streaming<PutSnapshotRequest>>,
    ) -> Answer<PutSnapshotReply> {
        let (open, content) = super::restore::received(request.into_inner()).await?;
        let path = text(&open.path);
        let line = format!("take {path}");
        let take = |it: &mut State| Ok(PutSnapshotReply { changed: it.put(path, &content, 0o600) });
        self.change(open.claim, line, take).await
    }

    type ReadSnapshotStream = Pin<Box<dyn Stream<Item = Result<ReadSnapshotReply, Status>> + Send>>;

    async fn read_snapshot(
        &self,
        request: Request<ReadSnapshotRequest>,
    ) -> Answer<Self::ReadSnapshotStream> {
        let content = self.host.file(&text(&request.into_inner().path));
        let data = content.ok_or_else(|| Status::failed_precondition("it is not there"))?;
        let all = iter([Ok(ReadSnapshotReply { data: data.into() })]);
        Ok(Response::new(Box::pin(all) as Self::ReadSnapshotStream))
    }

    async fn prepare_member(
        &self,
        request: Request<PrepareMemberRequest>,
    ) -> Answer<PrepareMemberReply> {
        let mut request = request.into_inner();
        let line = format!("prepare {}", text(&request.data_dir));
        self.change(request.claim.take(), line, |state| state.prepare_member(&request)).await
    }

    async fn switch_member(
        &self,
        request: Request<SwitchMemberRequest>,
    ) -> Answer<SwitchMemberReply> {
        let mut request = request.into_inner();
        let line = format!("put what was prepared in the place of {}", text(&request.data_dir));
        self.change(request.claim.take(), line, |state| state.switch_member(&request)).await
    }

    async fn fetch_backup(&self, request: Request<FetchBackupRequest>) -> Answer<FetchBackupReply> {
        let FetchBackupRequest { claim, name, directory, foreign, .. } = request.into_inner();
        let line = format!("download the snapshot {name} from a store");
        let fetch = if foreign { State::fetch_foreign } else { State::fetch_backup };
        self.change(claim, line, |it| fetch(it, &name, &text(&directory))).await
    }

    async fn forget_backups(
        &self,
        request: Request<ForgetBackupsRequest>,
    ) -> Answer<ForgetBackupsReply> {
        let ForgetBackupsRequest { claim, cluster, name, .. } = request.into_inner();
        let line = format!("remove the snapshots {name} of {cluster} from a store");
        self.change(claim, line, |_| Ok(ForgetBackupsReply::default())).await
    }

    async fn bind_administrators(
        &self,
        request: Request<BindAdministratorsRequest>,
    ) -> Answer<BindAdministratorsReply> {
        let BindAdministratorsRequest { claim, server, group, .. } = request.into_inner();
        let line = format!("let {group} administrate through {server}");
        self.change(claim, line, |_| Ok(BindAdministratorsReply { changed: true })).await
    }

    async fn seal_files(&self, request: Request<SealFilesRequest>) -> Answer<SealFilesReply> {
        Ok(Response::new(pki::seal_files(&self.host.state(), &request.into_inner())?))
    }

    type ForwardStream = Pin<Box<dyn Stream<Item = Result<ForwardReply, Status>> + Send>>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Answer<Self::ForwardStream> {
        let answers = super::forward::answers(&self.host, request.into_inner()).await?;
        Ok(Response::new(Box::pin(answers) as Self::ForwardStream))
    }
}
