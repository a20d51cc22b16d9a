//! Calls that copy etcd snapshots to hosts and restore members from them.

use std::io;
use std::path::{Path, PathBuf};

use async_recursion::async_recursion as boxed;
use bytes::{Bytes, BytesMut};
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use sha256::Sha256;

use super::messages::put_snapshot_request::Message;
use super::messages::{
    PrepareMemberRequest, PutSnapshotOpen, PutSnapshotRequest, ReadSnapshotReply,
    ReadSnapshotRequest, SwitchMemberRequest, UnpackSnapshotReply, UnpackSnapshotRequest,
};
use super::{Host, HostError, Locked};

/// Maximum number of data bytes in one message.
const CHUNK: usize = 256 << 10;
const MAX_QUEUED_CHUNKS: usize = 8;

/// The source of a file that is copied to a host.
#[derive(Clone, Debug)]
pub enum Feed {
    /// A path on the machine that runs the provider.
    Here(PathBuf),
    /// A host, and the path of the file on that host.
    There(Host, String),
}

impl Locked {
    /// Verifies a stored snapshot, against its manifest if the request names one, and decompresses it. Fills in the request's claim.
    /// For an encrypted file and a request without its key, the reply has only the age header.
    ///
    /// # Errors
    /// Fails if the snapshot does not pass verification. In that case no file is kept.
    #[boxed]
    pub async fn unpack_snapshot(
        &self,
        request: UnpackSnapshotRequest,
    ) -> Result<UnpackSnapshotReply, HostError> {
        let path = String::from_utf8_lossy(&request.path).into_owned();
        let request = UnpackSnapshotRequest { claim: self.claim(), ..request };
        let call = format!("verify and unpack the snapshot {path}");
        self.long_call(call, async |mut it| it.unpack_snapshot(request).await).await
    }

    /// Copies a file with the given SHA-256 and size to `path` on the host. Returns false if the file was already there.
    ///
    /// # Errors
    /// Fails if the source cannot be read or does not match the digest and size. In that case no file is kept.
    #[boxed]
    pub async fn put_snapshot(
        &self,
        path: &str,
        (digest, size): (&[u8], u64),
        from: Feed,
    ) -> Result<bool, HostError> {
        let open = PutSnapshotOpen {
            claim: self.claim(),
            path: path.to_owned().into(),
            digest: digest.to_vec().into(),
            size,
        };
        let (sender, requests) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let sends = tokio::spawn(async move {
            let first = PutSnapshotRequest { message: Some(Message::Open(open)) };
            if sender.send(first).await.is_ok() {
                feed(from, sender).await?;
            }
            Ok::<_, HostError>(())
        });
        let requests = ReceiverStream::new(requests);
        let call = format!("upload the snapshot {path}");
        let taken = self.long_call(call, async |mut it| it.put_snapshot(requests).await).await;
        // Prefer the source's error: the receiving host can only report that the file was truncated.
        if taken.is_err()
            && sends.is_finished()
            && let Ok(Err(source)) = sends.await
        {
            return Err(source);
        }
        Ok(taken?.changed)
    }

    /// Restores a snapshot into a new data directory, next to the directory that it will replace. Fills in the request's claim. Returns
    /// false if the directory was already prepared.
    ///
    /// # Errors
    /// Fails if the snapshot does not match its digest, or if etcdutl fails.
    #[boxed]
    pub async fn prepare_member(&self, request: PrepareMemberRequest) -> Result<bool, HostError> {
        let path = String::from_utf8_lossy(&request.data_dir).into_owned();
        let request = PrepareMemberRequest { claim: self.claim(), ..request };
        let call = format!("restore the snapshot into a directory next to {path}");
        Ok(self.long_call(call, async |mut it| it.prepare_member(request).await).await?.changed)
    }

    /// Replaces a member's data directory with the prepared one. Fills in the request's claim. Returns the new path of the previous
    /// directory, if there was one.
    ///
    /// # Errors
    /// Fails if no directory was prepared with the request's `mark`.
    #[boxed]
    pub async fn switch_member(
        &self,
        request: SwitchMemberRequest,
    ) -> Result<Option<String>, HostError> {
        let path = String::from_utf8_lossy(&request.data_dir).into_owned();
        let request = SwitchMemberRequest { claim: self.claim(), ..request };
        let call = format!("replace {path} with the restored data");
        let aside = self.call(call, async |mut it| it.switch_member(request).await).await?.aside;
        Ok((!aside.is_empty()).then(|| String::from_utf8_lossy(&aside).into_owned()))
    }
}

/// A file of any size that is being read from a host.
#[derive(Debug)]
pub struct Download {
    host: Host,
    call: String,
    parts: Streaming<ReadSnapshotReply>,
}

impl Host {
    /// Begins to read a file of any size.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    #[boxed]
    pub async fn download(&self, path: &str) -> Result<Download, HostError> {
        let call = format!("read {path}");
        let request = ReadSnapshotRequest { path: path.to_owned().into() };
        let parts = self.call(call.clone(), async |mut it| it.read_snapshot(request).await).await?;
        Ok(Download { host: self.clone(), call, parts })
    }
}

impl Download {
    /// Returns the next part of the file, or `None` at its end.
    ///
    /// # Errors
    /// Fails if the connection breaks or the file cannot be read.
    #[boxed]
    pub async fn next_part(&mut self) -> Result<Option<Bytes>, HostError> {
        match self.parts.message().await {
            Ok(part) => Ok(part.map(|part| part.data)),
            Err(status) => Err(self.host.explain(&self.call, &status)),
        }
    }
}

/// Returns the SHA-256 and the size of a file on this machine.
///
/// # Errors
/// Fails if the file cannot be read.
#[boxed]
pub async fn local_file_digest(path: &Path) -> io::Result<([u8; 32], u64)> {
    let (mut file, mut digest, mut size) = (File::open(path).await?, Sha256::new(), 0);
    let mut part = vec![0; CHUNK];
    loop {
        let read = file.read(&mut part).await?;
        if read == 0 {
            return Ok((digest.finalize(), size));
        }
        digest.update(&part[..read]);
        size += read as u64;
    }
}

/// Checks that a file on this machine can be read and is not empty.
///
/// # Errors
/// Fails if it is missing, unreadable, a directory or empty.
#[boxed]
pub async fn check_local_file(path: &Path) -> io::Result<()> {
    match File::open(path).await?.read(&mut [0]).await? {
        0 => Err(io::Error::other("the file is empty")),
        _ => Ok(()),
    }
}

/// Reads a file of at most `most` bytes on this machine.
///
/// # Errors
/// Fails if the file is larger or cannot be read.
#[boxed]
pub async fn read_local_file(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path).await?.take(most + 1).read_to_end(&mut content).await?;
    if most < content.len() as u64 {
        return Err(io::Error::other(format!("the file is larger than {most} bytes")));
    }
    Ok(content)
}

/// Sends a file in chunks, until the file ends or the receiver is dropped.
async fn feed(from: Feed, sender: mpsc::Sender<PutSnapshotRequest>) -> Result<(), HostError> {
    let data = |part: Bytes| PutSnapshotRequest { message: Some(Message::Data(part)) };
    match from {
        Feed::Here(path) => {
            // On a local error, just end the stream: the host detects the missing data.
            let Ok(mut file) = File::open(&path).await else { return Ok(()) };
            let mut buffer = BytesMut::new();
            loop {
                buffer.reserve(CHUNK);
                let part = (&mut file).take(CHUNK as u64).read_buf(&mut buffer).await;
                if !matches!(part, Ok(1..))
                    || sender.send(data(buffer.split().freeze())).await.is_err()
                {
                    return Ok(());
                }
            }
        }
        Feed::There(host, path) => {
            let mut download = host.download(&path).await?;
            while let Some(part) = download.next_part().await? {
                if sender.send(data(part)).await.is_err() {
                    break;
                }
            }
            Ok(())
        }
    }
}
