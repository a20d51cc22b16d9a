//! Installation of the binaries of projects such as etcd, with versions side by side. An artifact is transferred and verified, and both
//! installing a version and switching to it are atomic.
//!
//! Reading order: `request` is the validated request, `partial_file` the temporary file that receives the artifact, and `install` turns
//! that file into a version. `project` is a project's directory, `install_record` stores the digests of installed files, `version`
//! verifies the versions that binaries report, and `detect_version` runs a binary to get its version.

mod detect_version;
mod download;
mod install;
mod install_record;
mod observation;
mod partial_file;
mod project;
mod request;
mod switch;
mod unpack;
mod version;

use std::sync::Arc;
use std::time::Duration;

use agent_api::upload_artifact_request::Message as Upload;
use agent_api::{
    FetchArtifactReply, FetchArtifactRequest, RemoveArtifactRequest, SwitchArtifactRequest,
    UploadArtifactRequest,
};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use self::download::Source;
use self::request::Wanted;
use crate::error::AgentError;
use crate::host::system::program::ended;
use crate::server::change::{Host, JournaledChange};

pub(super) use self::download::fetch_checksums;
pub(crate) use self::observation::observe;
pub(super) use self::version::running;

/// The time without data after which a transfer is aborted.
const STALL: Duration = Duration::from_secs(30);
/// The maximum size of one chunk of an upload.
const MAX_CHUNK_BYTES: usize = 256 << 10;
/// The number of chunks buffered for writing.
const WAITING: usize = 8;

type Answers = mpsc::Sender<Result<FetchArtifactReply, Status>>;

/// Downloads and installs an artifact in the background. Returns a channel for the result; dropping it cancels the download.
pub(super) fn fetch(
    host: Arc<Host>,
    request: FetchArtifactRequest,
) -> mpsc::Receiver<Result<FetchArtifactReply, Status>> {
    let (answers, result) = mpsc::channel(1);
    tokio::spawn(async move {
        let fetched = fetch_to_end(&host, request, answers.clone()).await;
        let answer = fetched.map(|changed| FetchArtifactReply { changed });
        // Sending fails only if the client has disconnected.
        let _ = answers.send(answer.map_err(Status::from)).await;
    });
    result
}

async fn fetch_to_end(
    host: &Arc<Host>,
    mut request: FetchArtifactRequest,
    answers: Answers,
) -> Result<bool, AgentError> {
    let (claim, proxy) = (request.claim.take(), std::mem::take(&mut request.proxy));
    let wanted = Wanted::parse(request.artifact.as_ref())?;
    let source = Source::parse(&request.url, proxy, &request.ca_bundle, STALL)?;
    let (journaled, here) =
        (JournaledChange::new(format!("fetch {wanted}"), &request), Arc::clone(host));
    let work = async move {
        let download = |chunks, size| async move {
            tokio::select! {
                done = source.download(chunks, size) => done,
                () = answers.closed() => Err(broken_off("the client has disconnected")),
            }
        };
        ensure_installed(&here, wanted, download).await
    };
    host.change(claim, journaled, work).await
}

/// Receives an artifact from the client and installs it. Returns false if it was already installed.
pub(super) async fn upload(
    host: &Arc<Host>,
    mut requests: Streaming<UploadArtifactRequest>,
) -> Result<bool, Status> {
    let Some(Upload::Open(mut open)) = requests.message().await?.and_then(|it| it.message) else {
        return Err(AgentError::Invalid(
            "the first message of an upload must be `open`".to_owned(),
        )
        .into());
    };
    let claim = open.claim.take();
    let wanted = Wanted::parse(open.artifact.as_ref())?;
    let (journaled, here) =
        (JournaledChange::new(format!("take {wanted}"), &open), Arc::clone(host));
    let work = async move {
        ensure_installed(&here, wanted, |chunks, size| receive(open.size, requests, chunks, size))
            .await
    };
    Ok(host.change(claim, journaled, work).await?)
}

async fn receive(
    expected: u64,
    mut requests: Streaming<UploadArtifactRequest>,
    chunks: mpsc::Sender<Bytes>,
    size: Size,
) -> Result<(), AgentError> {
    size.announce(expected)?;
    let mut done = 0;
    loop {
        let message = timeout(STALL, requests.message()).await;
        let message =
            message.map_err(|_| broken_off(&format!("no data was received for {STALL:?}")))?;
        let data = match message {
            Ok(None) => break,
            Ok(Some(UploadArtifactRequest { message: Some(Upload::Data(data)) })) => data,
            Ok(Some(_)) => {
                return Err(AgentError::Invalid("only data messages may follow `open`".to_owned()));
            }
            Err(status) => return Err(broken_off(status.message())),
        };
        done += data.len() as u64;
        if data.len() > MAX_CHUNK_BYTES || done > expected {
            let text = format!(
                "a chunk exceeds {MAX_CHUNK_BYTES} bytes, or the upload exceeds its declared size"
            );
            return Err(AgentError::Invalid(text));
        }
        if chunks.send(data).await.is_err() {
            return Ok(());
        }
    }
    if done == expected {
        return Ok(());
    }
    Err(AgentError::Refused(format!("received {done} of {expected} bytes")))
}

/// Installs the wanted binaries unless they are already installed, and returns true if it did. `source` announces the artifact's size,
/// if known, and then sends its content.
async fn ensure_installed<F>(
    host: &Arc<Host>,
    wanted: Wanted,
    source: impl FnOnce(mpsc::Sender<Bytes>, Size) -> F,
) -> Result<bool, AgentError>
where
    F: Future<Output = Result<(), AgentError>>,
{
    let wanted = Arc::new(wanted);
    let asked = Arc::clone(&wanted);
    if host.blocking(move |it| install::is_there(&it.root, &asked)).await? {
        return Ok(false);
    }
    let asked = Arc::clone(&wanted);
    let part = host.blocking(move |it| partial_file::Part::begin(&it.root, &asked)).await?;
    let (size, approved) = Size::channel();
    let (sender, chunks) = mpsc::channel(WAITING);
    let ending = host.life.ending();
    let sending = async {
        tokio::select! {
            done = source(sender, size) => done,
            () = ended(Some(ending)) => Err(broken_off("the agent is shutting down")),
        }
    };
    let filling = host.blocking(move |_| part.fill(approved, chunks));
    let (sent, downloaded) = tokio::join!(sending, filling);
    // Report the writer's error first: a source stops without an error when its chunks are no longer received.
    let downloaded = downloaded?;
    sent?;
    host.blocking(move |it| install::install(&it.root, &wanted, downloaded)).await?;
    Ok(true)
}

fn broken_off(why: &str) -> AgentError {
    AgentError::Refused(format!("the transfer was aborted: {why}"))
}

/// A one-shot channel on which a source announces the artifact's size.
#[derive(Debug)]
struct Size(tokio::sync::oneshot::Sender<u64>);

impl Size {
    fn channel() -> (Self, tokio::sync::oneshot::Receiver<u64>) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        (Self(sender), receiver)
    }

    /// Sends the expected size in bytes to the writer.
    ///
    /// # Errors
    /// Fails if the size exceeds the maximum for an artifact.
    fn announce(self, size: u64) -> Result<(), AgentError> {
        partial_file::check_size(size)?;
        // The writer may have stopped already, in which case it reports its own error.
        let _ = self.0.send(size);
        Ok(())
    }
}

/// Points the `current` symlink to a version. Returns true if the link changed.
pub(super) async fn switch(
    host: &Arc<Host>,
    mut request: SwitchArtifactRequest,
) -> Result<bool, AgentError> {
    let claim = request.claim.take();
    let journaled = JournaledChange::new(
        format!("switch {:?} to {:?}", request.project, request.version),
        &request,
    );
    let work = move |root: &_| switch::switch(root, &request.project, &request.version);
    host.change_files(claim, journaled, work).await
}

/// Removes a version. Returns true if it existed.
pub(super) async fn remove(
    host: &Arc<Host>,
    mut request: RemoveArtifactRequest,
) -> Result<bool, AgentError> {
    let claim = request.claim.take();
    let journaled = JournaledChange::new(
        format!("remove {:?} {:?}", request.project, request.version),
        &request,
    );
    let work = move |root: &_| switch::remove(root, &request.project, &request.version);
    host.change_files(claim, journaled, work).await
}
