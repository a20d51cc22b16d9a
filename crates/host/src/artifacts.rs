//! Calls that install, activate and remove versions of release binaries on a host.

use std::io::Cursor;
use std::path::Path;

use async_recursion::async_recursion as boxed;
use bytes::{Bytes, BytesMut};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::mpsc;
use tonic::Response;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use super::messages::upload_artifact_request::Message as Uploading;
use super::messages::{
    Artifact, FetchArtifactRequest, FetchChecksumsRequest, RemoveArtifactRequest,
    SwitchArtifactRequest, UploadArtifactOpen, UploadArtifactRequest,
};
use super::{Host, HostError, Locked};

/// Maximum number of data bytes in one message.
const CHUNK: usize = 256 << 10;
const MAX_QUEUED_CHUNKS: usize = 8;

/// The source of an artifact.
#[derive(Clone, Debug)]
pub enum Origin<'a> {
    /// A URL that the host downloads itself.
    Url {
        /// The http or https URL.
        url: &'a str,
        /// The proxy URL, or empty for no proxy. May contain a password.
        proxy: &'a str,
        /// The CAs to trust, in PEM. Empty means the CAs that the host trusts.
        ca_bundle: &'a str,
    },
    /// A file on this machine, which is uploaded to the host.
    File(&'a Path),
    /// Bytes in memory, which are uploaded to the host.
    Memory(&'a Bytes),
}

impl Host {
    /// Makes the host download a checksum file. `proxy` and `ca_bundle` are as in [`Origin::Url`].
    ///
    /// # Errors
    /// Returns [`HostError::Failed`] if the host cannot download the file.
    #[boxed]
    pub async fn fetch_checksums(
        &self,
        url: &str,
        proxy: &str,
        ca_bundle: &str,
    ) -> Result<String, HostError> {
        let [url, proxy, ca_bundle] = [url, proxy, ca_bundle].map(str::to_owned);
        let request = FetchChecksumsRequest { url, proxy, ca_bundle };
        let call = "download a checksum file";
        Ok(self.call(call, async |mut it| it.fetch_checksums(request).await).await?.text)
    }
}

impl Locked {
    /// Verifies an artifact's digest and installs it alongside the other versions. Returns false if it was already installed.
    ///
    /// # Errors
    /// Fails if the artifact cannot be obtained or fails verification. In that case nothing is installed.
    #[boxed]
    pub async fn install<'a>(
        &'a self,
        artifact: Artifact,
        from: Origin<'a>,
    ) -> Result<bool, HostError> {
        match from {
            Origin::Url { url, proxy, ca_bundle } => {
                let request = FetchArtifactRequest {
                    claim: self.claim(),
                    artifact: Some(artifact),
                    url: url.to_owned(),
                    proxy: proxy.to_owned(),
                    ca_bundle: ca_bundle.to_owned(),
                };
                self.fetch(request).await
            }
            Origin::File(path) => {
                let unreadable = |err: std::io::Error| HostError::Failed {
                    host: self.name().clone(),
                    call: format!("upload {}", artifact.file),
                    reason: format!("the local file {} cannot be read: {err}", path.display()),
                };
                let file = File::open(path).await.map_err(unreadable)?;
                let size = file.metadata().await.map_err(unreadable)?.len();
                self.upload(artifact, file, size).await
            }
            Origin::Memory(content) => {
                let size = content.len() as u64;
                self.upload(artifact, Cursor::new(content.clone()), size).await
            }
        }
    }

    async fn fetch(&self, request: FetchArtifactRequest) -> Result<bool, HostError> {
        let file = request.artifact.as_ref().map(|it| it.file.clone()).unwrap_or_default();
        let call = format!("download {file}");
        let fetched = self.long_call(call, async |mut it| {
            let reply = it.fetch_artifact(request).await?.into_inner().message().await?;
            let early = "the agent's response ended before the download was complete";
            reply.map(Response::new).ok_or_else(|| tonic::Status::data_loss(early))
        });
        Ok(fetched.await?.changed)
    }

    async fn upload(
        &self,
        artifact: Artifact,
        content: impl AsyncRead + Send + Unpin + 'static,
        size: u64,
    ) -> Result<bool, HostError> {
        let call = format!("upload {}", artifact.file);
        let open = UploadArtifactOpen { claim: self.claim(), artifact: Some(artifact), size };
        let (sender, requests) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let reads = tokio::spawn(send(content, open, sender));
        let requests = ReceiverStream::new(requests);
        let taken = self.long_call(call, async |mut it| it.upload_artifact(requests).await).await;
        reads.abort();
        Ok(taken?.changed)
    }

    /// Makes an installed version the current one. Returns false if it already was.
    ///
    /// # Errors
    /// Fails if the version is missing or has changed since its installation.
    #[boxed]
    pub async fn switch(&self, project: &str, version: &str) -> Result<bool, HostError> {
        let call = format!("switch {project} to {version}");
        let request = SwitchArtifactRequest {
            claim: self.claim(),
            project: project.to_owned(),
            version: version.to_owned(),
        };
        Ok(self.call(call, async |mut it| it.switch_artifact(request).await).await?.changed)
    }

    /// Removes an installed version. Returns true if the version existed.
    ///
    /// # Errors
    /// Fails if the version is the current one.
    #[boxed]
    pub async fn uninstall(&self, project: &str, version: &str) -> Result<bool, HostError> {
        let call = format!("remove {project} {version}");
        let request = RemoveArtifactRequest {
            claim: self.claim(),
            project: project.to_owned(),
            version: version.to_owned(),
        };
        Ok(self.call(call, async |mut it| it.remove_artifact(request).await).await?.changed)
    }
}

/// Sends `open`, then the file in chunks. A read error just ends the stream: the host knows the size and detects the truncation.
async fn send(
    mut file: impl AsyncRead + Unpin,
    open: UploadArtifactOpen,
    sender: mpsc::Sender<UploadArtifactRequest>,
) {
    let mut message = Uploading::Open(open);
    let mut buffer = BytesMut::new();
    while sender.send(UploadArtifactRequest { message: Some(message) }).await.is_ok() {
        buffer.reserve(CHUNK);
        let size = buffer.capacity().min(CHUNK);
        let read = (&mut file).take(size as u64).read_buf(&mut buffer).await;
        if !matches!(read, Ok(1..)) {
            return;
        }
        let data: Bytes = buffer.split().freeze();
        message = Uploading::Data(data);
    }
}
