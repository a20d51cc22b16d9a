//! The temporary file that receives an artifact before it is verified.

use std::fs::File;
use std::io::{self, Seek as _, Write};

use bytes::Bytes;
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags, flock, openat, unlinkat};
use rustix::io::Errno;
use sha256::{Sha256, hex};
use tokio::sync::{mpsc, oneshot};

use super::project::Project;
use super::request::Wanted;
use crate::error::AgentError;
use crate::host::files::path_handle::{OWN, Root};
use crate::host::files::space::{available, full};
use crate::host::transfer::Transfer;

/// The maximum size of an artifact, and of its unpacked content.
pub(super) const MAX_BYTES: u64 = 2 << 30;

/// A temporary file that is removed on drop. It is locked while in use, so an unlocked file is the leftover of a killed agent and gets
/// cleaned up.
#[derive(Debug)]
pub(super) struct Part {
    project: Project,
    name: String,
    file: File,
    what: String,
}

/// A completely received artifact, with its digest and size.
#[derive(Debug)]
pub(super) struct Downloaded {
    pub(super) part: Part,
    pub(super) digest: [u8; 32],
    pub(super) size: u64,
}

impl Part {
    pub(super) fn begin(root: &Root, wanted: &Wanted) -> Result<Self, AgentError> {
        let locked = Project::make(root, &wanted.project)?.lock()?;
        let which = format!("{}/{}", wanted.version, wanted.file);
        let name = format!("{OWN}{}.part", hex(&Sha256::digest(which)[..8]));
        let flags =
            OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = match openat(locked.fd(), &name, flags, Mode::RUSR | Mode::WUSR) {
            // Locking the project removed all abandoned files, so another process is writing this file.
            Err(Errno::EXIST) => {
                return Err(AgentError::Refused(format!(
                    "{wanted} is being installed by another process"
                )));
            }
            file => file.map_err(locked.failed("create a temporary file in"))?,
        };
        flock(&file, FlockOperation::NonBlockingLockExclusive)
            .map_err(locked.failed("lock a temporary file in"))?;
        drop(locked);
        let project = Project::make(root, &wanted.project)?;
        Ok(Self { project, name, file: file.into(), what: wanted.to_string() })
    }

    /// Writes all `chunks` to the file and computes its digest. Blocks until the channel is closed.
    pub(super) fn fill(
        mut self,
        size: oneshot::Receiver<u64>,
        mut chunks: mpsc::Receiver<Bytes>,
    ) -> Result<Downloaded, AgentError> {
        // If no size is announced, it is unknown or no data will arrive.
        let size = size.blocking_recv().unwrap_or_default();
        if size > available(self.project.fd()) {
            return Err(self.full(size));
        }
        let mut writer = Hashing::new(&self.file);
        let transfer = Transfer::begin(format!("receiving {}", self.what), size);
        while let Some(chunk) = chunks.blocking_recv() {
            transfer.advance(chunk.len());
            check_size(writer.count + chunk.len() as u64)?;
            if let Err(error) = writer.write_all(&chunk) {
                let needed = size.max(writer.count + chunk.len() as u64);
                return Err(match error.kind() {
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => self.full(needed),
                    _ => AgentError::failed(format!("write {}", self.what))(error),
                });
            }
        }
        let (digest, size) = writer.finish();
        self.file.rewind().map_err(AgentError::failed(format!("read {}", self.what)))?;
        Ok(Downloaded { part: self, digest, size })
    }

    fn full(&self, needed: u64) -> AgentError {
        full(self.project.fd(), &format!("{} in {}", self.what, self.project.path()), needed)
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // The file is still locked, so the name still refers to it, or to nothing after a rename. If this fails, a later cleanup removes
        // the file.
        let _ = unlinkat(self.project.fd(), &self.name, AtFlags::empty());
    }
}

/// Validates the size of an artifact.
///
/// # Errors
/// Fails if `size` exceeds [`MAX_BYTES`].
pub(super) fn check_size(size: u64) -> Result<(), AgentError> {
    if size <= MAX_BYTES {
        return Ok(());
    }
    Err(AgentError::Refused(format!(
        "the artifact has {size} bytes, which exceeds the limit of {MAX_BYTES}"
    )))
}

/// A writer that hashes and counts the bytes that it passes on.
pub(super) struct Hashing<W> {
    inner: W,
    hash: Sha256,
    count: u64,
}

impl<W: Write> Hashing<W> {
    pub(super) fn new(inner: W) -> Self {
        Self { inner, hash: Sha256::new(), count: 0 }
    }

    pub(super) fn finish(self) -> ([u8; 32], u64) {
        (self.hash.finalize(), self.count)
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.hash.update(&bytes[..count]);
        self.count += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
