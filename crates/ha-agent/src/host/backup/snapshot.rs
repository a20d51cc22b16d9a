//! Snapshots of the etcd member on this host. The data goes directly to a local file and never leaves the host.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use clients::etcd::{Api, CallError};
use formats::backup::Proof;
use formats::backup::pages::{Facts, Source, check};
use tokio::sync::{mpsc, watch};

use super::encoding::in_chunks;
use super::partial_file::Part;
use crate::error::AgentError;
use crate::host::files::growing::{Growing, both};
use crate::host::system::program::ended;

/// The size of the SHA-256 digest that follows the database pages.
pub(crate) const DIGEST: u64 = 32;
/// The number of chunks buffered for writing. etcd sends chunks of 32 KiB.
pub(crate) const WAITING: usize = 32;

/// Converts a failed or refused snapshot call to `member` into an [`AgentError`].
pub(crate) fn snapshot_error(member: &str, error: CallError) -> AgentError {
    AgentError::failed(format!("take a snapshot of {member}"))(io::Error::other(error))
}

/// Streams a member's snapshot into `to`. Aborts if the agent shuts down.
pub(crate) async fn send(
    api: &Api,
    member: &str,
    to: mpsc::Sender<Bytes>,
    ending: Option<watch::Receiver<bool>>,
) -> Result<(), AgentError> {
    tokio::select! {
        done = api.snapshot(to) => done.map_err(|it| snapshot_error(member, it)),
        () = ended(ending) => {
            Err(AgentError::Refused("the snapshot was aborted because the agent is shutting down".to_owned()))
        }
    }
}

/// A snapshot that is intact in its temporary file.
#[derive(Debug)]
pub(crate) struct Intact {
    /// The size of the file, including the digest at its end.
    pub(crate) size: u64,
    /// The SHA-256 of the whole file.
    pub(crate) sha256: [u8; 32],
    pub(crate) facts: Facts,
}

/// Writes all `pieces` to `into`, and verifies that the file is an intact snapshot whose revision is at least `least`. `meanwhile` reads
/// the file on another thread while it is written. Blocks.
pub(crate) fn receive<T: Send>(
    into: &Part,
    pieces: mpsc::Receiver<Bytes>,
    at: &dyn Display,
    least: u64,
    meanwhile: impl FnOnce(&Growing<'_>) -> T + Send,
) -> Result<(Intact, T), AgentError> {
    let file = Growing::empty(into.file());
    let (written, (verified, other)) = both(
        || into.fill_through(file.writer(), pieces, at, |_| Ok(())),
        || both(|| verify(&file, into.file()), || meanwhile(&file)),
    );
    written?;
    let intact = verified.map_err(|damage| {
        AgentError::Refused(format!("the snapshot is damaged, and was not kept: {damage}"))
    })?;
    if intact.facts.revision < least {
        return Err(AgentError::Refused(format!(
            "the snapshot ends at revision {}, before the required revision {least}, and was not kept",
            intact.facts.revision
        )));
    }
    Ok((intact, other))
}

/// Verifies the digest and the pages of a snapshot, or describes its damage.
fn verify(growing: &Growing<'_>, file: &File) -> Result<Intact, String> {
    let mut proof = Proof::default();
    let read = in_chunks(&mut growing.reader(), |chunk| {
        proof.push(chunk);
        Ok(())
    });
    read.map_err(|it| format!("it cannot be read back: {it}"))?;
    let sha256 = proof.hasher().finalize();
    let size = proof.finish().map_err(|it| it.to_string())?;
    // The digest covers only the transfer. The member's own pages may already have been damaged.
    let facts = check(&Pages(file), size - DIGEST).map_err(|it| it.to_string())?;
    Ok(Intact { size, sha256, facts })
}

/// A [`Source`] that reads database pages from a file.
pub(crate) struct Pages<'a>(pub(crate) &'a File);

impl Source for Pages<'_> {
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(into, offset)
    }
}
