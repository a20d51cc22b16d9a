//! Transfer of a snapshot between hosts: the client reads it from one agent and streams it to another.

use std::fs::File;
use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use agent_api::put_snapshot_request::Message;
use agent_api::{PutSnapshotOpen, PutSnapshotRequest, ReadSnapshotReply, ReadSnapshotRequest};
use bytes::Bytes;
use sha256::Sha256;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::temp_file::{Draft, has_digest};
use crate::error::AgentError;
use crate::host::files::observe;
use crate::host::files::path_handle::HostPath;
use crate::server::change::{Host, JournaledChange};

/// The maximum number of bytes in one message.
const CHUNK: usize = 256 << 10;
/// The number of chunks buffered for writing.
const WAITING: usize = 8;
/// The time without data after which a transfer is aborted.
const STALL: Duration = Duration::from_secs(30);

type Answers = mpsc::Sender<Result<ReadSnapshotReply, Status>>;

/// Opens the requested file and streams it to `answers` in the background.
pub(crate) async fn read(
    host: &Arc<Host>,
    request: &ReadSnapshotRequest,
    answers: Answers,
) -> Result<(), AgentError> {
    let path = HostPath::parse(&request.path)?;
    let opened = {
        let path = path.clone();
        host.blocking(move |host| observe::open(&host.root.handle(&path)?)).await?
    };
    let Some((file, _)) = opened else {
        return Err(AgentError::Refused(format!("{path} does not exist")));
    };
    let host = Arc::clone(host);
    tokio::spawn(async move {
        let sending = move |_: &Host| {
            send(file, &answers, &path);
            Ok(())
        };
        host.blocking(sending).await.is_ok()
    });
    Ok(())
}

/// Sends `file` in chunks until it ends or the receiver is dropped. Blocks.
fn send(mut file: File, answers: &Answers, path: &HostPath) {
    loop {
        let mut part = vec![0; CHUNK];
        let answer = match file.read(&mut part) {
            Ok(0) => return,
            Ok(count) => {
                part.truncate(count);
                Ok(ReadSnapshotReply { data: part.into() })
            }
            Err(error) => Err(AgentError::failed(format!("read {path}"))(error).into()),
        };
        let has_failed = answer.is_err();
        if answers.blocking_send(answer).is_err() || has_failed {
            return;
        }
    }
}

/// Receives a file from the client. Returns false if a file with the same digest was already at the path.
pub(crate) async fn put(
    host: &Arc<Host>,
    mut requests: Streaming<PutSnapshotRequest>,
) -> Result<bool, Status> {
    let Some(Message::Open(mut open)) =
        requests.message().await?.and_then(|request| request.message)
    else {
        return Err(AgentError::Invalid(
            "the first message of a transfer must be `open`".to_owned(),
        )
        .into());
    };
    let claim = open.claim.take();
    let path = HostPath::parse(&open.path)?;
    let journaled = JournaledChange::new(format!("take {path}"), &open);
    let work = store(Arc::clone(host), open, path, requests);
    Ok(host.change(claim, journaled, work).await?)
}

/// Writes the data of `requests` to `path`. Returns false without reading it if the file there already has the announced digest.
async fn store(
    host: Arc<Host>,
    open: PutSnapshotOpen,
    path: HostPath,
    requests: Streaming<PutSnapshotRequest>,
) -> Result<bool, AgentError> {
    let is_present = {
        let path = path.clone();
        let digest = open.digest.clone();
        host.blocking(move |host| has_digest(&host.root, &path, &digest)).await?
    };
    if is_present {
        return Ok(false);
    }
    let draft = {
        let path = path.clone();
        host.blocking(move |host| Draft::begin(&host.root, &path, open.size)).await?
    };
    let (sender, chunks) = mpsc::channel(WAITING);
    let writing = host.blocking(move |_| fill(draft, chunks, &open, &path));
    let (received, written) = tokio::join!(receive(requests, sender), writing);
    // Report a transfer error first, because an interrupted file also has the wrong size.
    received?;
    written?;
    Ok(true)
}

/// Passes the client's data on to `chunks` until the client ends the stream.
async fn receive(
    mut requests: Streaming<PutSnapshotRequest>,
    chunks: mpsc::Sender<Bytes>,
) -> Result<(), AgentError> {
    let aborted = |why: &str| AgentError::Refused(format!("the transfer was aborted: {why}"));
    loop {
        let message = timeout(STALL, requests.message()).await;
        let message =
            message.map_err(|_| aborted(&format!("no data was received for {STALL:?}")))?;
        let data = match message {
            Ok(None) => return Ok(()),
            Ok(Some(PutSnapshotRequest { message: Some(Message::Data(data)) })) => data,
            Ok(Some(_)) => {
                return Err(AgentError::Invalid("only data messages may follow `open`".to_owned()));
            }
            Err(status) => return Err(aborted(status.message())),
        };
        if chunks.send(data).await.is_err() {
            // The writer has stopped, and reports the reason itself.
            return Ok(());
        }
    }
}

/// Writes all `pieces`, and keeps the file if its size and digest match those announced in `open`. Blocks.
fn fill(
    draft: Draft,
    pieces: mpsc::Receiver<Bytes>,
    open: &PutSnapshotOpen,
    path: &HostPath,
) -> Result<(), AgentError> {
    let mut digest = Sha256::new();
    let mut done = 0;
    draft.part.fill(pieces, path, |piece| {
        done += piece.len() as u64;
        if open.size < done {
            return Err(AgentError::Refused(format!(
                "received more than the declared {} bytes",
                open.size
            )));
        }
        digest.update(piece);
        Ok(())
    })?;
    if done != open.size {
        return Err(AgentError::Refused(format!("received {done} of {} bytes", open.size)));
    }
    if digest.finalize()[..] != open.digest[..] {
        return Err(AgentError::Refused(format!(
            "the data received for {path} does not have the expected digest"
        )));
    }
    draft.keep()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;

    use super::*;
    use crate::host::files::path_handle::Root;

    #[test]
    fn rejects_checksum_mismatch() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let path = HostPath::parse(b"/a/b/it.db").unwrap();
        let bring = |parts: &[&str], size: u64| {
            let open = PutSnapshotOpen {
                digest: Sha256::digest("data").to_vec().into(),
                size,
                ..PutSnapshotOpen::default()
            };
            let (sender, waiting) = mpsc::channel(8);
            for part in parts {
                sender.try_send(Bytes::copy_from_slice(part.as_bytes())).unwrap();
            }
            drop(sender);
            let draft = Draft::begin(&root, &path, size).unwrap();
            let done = fill(draft, waiting, &open, &path);
            done.map_err(|it| Status::from(it).message().to_owned())
        };
        let check = |parts: &[&str], expected: &str| {
            assert_eq!(bring(parts, 4).unwrap_err(), expected);
            assert_eq!(fs::read_dir(dir.path().join("a/b")).unwrap().count(), 0);
        };
        check(&["da", "t"], "received 3 of 4 bytes");
        check(&["data", "x"], "received more than the declared 4 bytes");
        check(&["date"], "the data received for /a/b/it.db does not have the expected digest");
        bring(&["da", "ta"], 4).unwrap();
        assert_eq!(fs::read(dir.path().join("a/b/it.db")).unwrap(), b"data");
        assert!(has_digest(&root, &path, &Sha256::digest("data")).unwrap());
        assert!(!has_digest(&root, &path, b"x").unwrap());
    }
}
