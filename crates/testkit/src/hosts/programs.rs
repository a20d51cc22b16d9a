//! The programs of a fake host: their upload, their runs, and the sandbox check of its container runtime.

use agent_api::run_request::Program;
use agent_api::{
    CheckSandboxReply, CheckSandboxRequest, OperatingSystem, RunReply, RunRequest,
    UploadArtifactReply, UploadArtifactRequest, run_reply, upload_artifact_request,
};
use bytes::Bytes;
use tonic::{Response, Status, Streaming};

use super::FakeHost;
use super::change::Calls;
use super::state::State;

impl FakeHost {
    /// Makes the host report a distribution, such as `debian`, and its installed packages.
    pub fn set_distribution(&self, id: &str) {
        self.state().os = Some(OperatingSystem { id: id.to_owned(), ..OperatingSystem::default() });
    }

    /// Sets the error with which containerd fails to start a sandbox. With an empty string, sandboxes start.
    pub fn set_sandbox_error(&self, error: &str) {
        error.clone_into(&mut self.state().sandbox_error);
    }
}

impl Calls {
    pub(super) async fn receive_artifact(
        &self,
        mut requests: Streaming<UploadArtifactRequest>,
    ) -> Result<Response<UploadArtifactReply>, Status> {
        let first = requests.message().await?.and_then(|it| it.message);
        let Some(upload_artifact_request::Message::Open(open)) = first else {
            return Err(Status::invalid_argument("the first message opens the upload"));
        };
        while requests.message().await?.is_some() {}
        let artifact = open.artifact.unwrap_or_default();
        let line = format!("take {}", artifact.file);
        let take = |it: &mut State| Ok(UploadArtifactReply { changed: it.install(&artifact) });
        self.change(open.claim, line, take).await
    }

    pub(super) async fn run_program(
        &self,
        request: RunRequest,
    ) -> Result<Response<RunReply>, Status> {
        let program = request.program();
        let line = format!("run {}", program.as_str_name().to_lowercase());
        let path = request.arguments.last().map(|it| String::from_utf8_lossy(it));
        let rejection = self.host.check(program, &path.unwrap_or_default());
        let (status, stderr) = rejection.map(|it| (it.status, it.output)).unwrap_or_default();
        let stdout = if program == Program::Findmnt {
            Bytes::from_static(br#"{"filesystems": [{"target": "/"}]}"#)
        } else {
            // The fake program prints whatever output the caller waits for.
            request.until
        };
        let end = Some(run_reply::End::Status(status));
        let ended = RunReply { end, stdout, stderr: stderr.into(), ..RunReply::default() };
        self.change(request.claim, line, |_| Ok(ended)).await
    }

    pub(super) async fn start_sandbox(
        &self,
        request: CheckSandboxRequest,
    ) -> Result<Response<CheckSandboxReply>, Status> {
        self.change(request.claim, "start a sandbox".to_owned(), |state| {
            let runs = state.units.get("containerd.service").is_some_and(|it| it.is_active);
            let error =
                if runs { state.sandbox_error.clone() } else { "connection refused".to_owned() };
            Ok(CheckSandboxReply { error })
        })
        .await
    }
}
