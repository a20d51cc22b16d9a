//! Temporary files for incomplete snapshots. Each is in its destination directory, under a name that no reader mistakes for the finished
//! file.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd as _, OwnedFd};

use bytes::Bytes;
use rustix::fs::{
    AtFlags, FlockOperation, Mode, OFlags, RenameFlags, flock, fsync, openat, renameat_with,
    unlinkat,
};
use rustix::io::Errno;
use rustix::path::Arg;
use tokio::sync::mpsc;

use crate::error::AgentError;
use crate::host::files::directory::names;
use crate::host::files::path_handle::{HostPath, OWN};
use crate::host::files::space::{available, full};
use crate::host::system::clock;
use crate::host::transfer::Transfer;

/// The suffix of temporary file names.
const PART: &str = ".part";
/// The disk space that must remain free after a snapshot is written. etcd allocates WAL files of this size (`SegmentSizeBytes`).
pub(crate) const SPARE: u64 = 64 << 20;

/// A temporary file, which is removed on drop unless it has been renamed to its final name.
#[derive(Debug)]
pub(crate) struct Part {
    directory: OwnedFd,
    path: HostPath,
    name: String,
    file: File,
    /// The expected size in bytes, or 0 if it is unknown.
    size: u64,
}

impl Part {
    /// Creates and locks a temporary file that only its owner can access. First removes temporary files left by killed processes.
    ///
    /// # Errors
    /// Fails if there is no space for `size` bytes plus [`SPARE`], or if another process is writing a file of the same name.
    pub(crate) fn begin(
        directory: &OwnedFd,
        path: &HostPath,
        name: &str,
        size: u64,
    ) -> Result<Self, AgentError> {
        let failed = |doing: &str| AgentError::failed(format!("{doing} {path}"));
        remove_leftovers(directory, path)?;
        let needed = size.saturating_add(SPARE);
        if available(directory.as_fd()) < needed {
            return Err(full(directory.as_fd(), &format!("a snapshot in {path}"), needed));
        }
        let name = format!("{OWN}{name}{PART}");
        let flags =
            OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = match openat(directory, &name, flags, Mode::RUSR | Mode::WUSR) {
            Err(Errno::EXIST) => {
                return Err(AgentError::Refused(
                    "another process is already taking this snapshot".to_owned(),
                ));
            }
            file => file.map_err(failed("create a temporary snapshot file in"))?,
        };
        flock(&file, FlockOperation::NonBlockingLockExclusive)
            .map_err(failed("lock a temporary file in"))?;
        let directory =
            directory.try_clone().map_err(AgentError::failed(format!("open {path}")))?;
        Ok(Self { directory, path: path.clone(), name, file: file.into(), size })
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Writes all `pieces` to the file, passing each to `see` first. Blocks until the channel is closed.
    pub(crate) fn fill(
        &self,
        pieces: mpsc::Receiver<Bytes>,
        at: &dyn Display,
        see: impl FnMut(&[u8]) -> Result<(), AgentError>,
    ) -> Result<(), AgentError> {
        self.fill_through(&self.file, pieces, at, see)
    }

    /// Like [`Self::fill`], with the given writer of the file.
    pub(crate) fn fill_through(
        &self,
        mut writer: impl Write,
        mut pieces: mpsc::Receiver<Bytes>,
        at: &dyn Display,
        mut see: impl FnMut(&[u8]) -> Result<(), AgentError>,
    ) -> Result<(), AgentError> {
        let transfer = Transfer::begin(format!("receiving {at}"), self.size);
        while let Some(piece) = pieces.blocking_recv() {
            see(&piece)?;
            writer.write_all(&piece).map_err(AgentError::failed(format!("write {at}")))?;
            transfer.advance(piece.len());
        }
        Ok(())
    }

    /// Removes the file's name. The data then exists only as long as this value.
    pub(crate) fn unlink(&self) -> Result<(), AgentError> {
        unlinkat(&self.directory, &self.name, AtFlags::empty())
            .map_err(AgentError::failed(format!("unlink a temporary file in {}", self.path)))
    }

    pub(crate) fn make_durable(&self) -> Result<(), AgentError> {
        fsync(&self.file)
            .map_err(AgentError::failed(format!("sync the snapshot file in {}", self.path)))
    }

    /// Renames the file, which must already be synced, to `name` and syncs the directory. Returns false if `name` exists and `how`
    /// forbids replacing it.
    pub(crate) fn advance(&self, name: impl Arg, how: RenameFlags) -> Result<bool, AgentError> {
        let at = &self.directory;
        match renameat_with(at, &self.name, at, name, how) {
            Err(Errno::EXIST) => return Ok(false),
            renamed => {
                renamed.map_err(AgentError::failed(format!(
                    "move the snapshot into place in {}",
                    self.path
                )))?;
            }
        }
        fsync(at).map_err(AgentError::failed(format!("sync {}", self.path)))?;
        Ok(true)
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // This fails if the file was renamed. After any other failure, the next `begin` removes the file.
        let _ = unlinkat(&self.directory, &self.name, AtFlags::empty());
    }
}

/// Returns a name for a [`Part`] that no concurrent snapshot of the same name uses.
pub(crate) fn unique(name: &str) -> String {
    format!("{name}.{}-{}", std::process::id(), clock::now())
}

/// Removes abandoned temporary files. A file that is still being written is locked, and is skipped.
fn remove_leftovers(directory: &OwnedFd, path: &HostPath) -> Result<(), AgentError> {
    let is_part = |it: &String| it.starts_with(OWN) && it.ends_with(PART);
    let all = names(directory).map_err(AgentError::failed(format!("list {path}")))?;
    for name in all.into_iter().filter(is_part) {
        let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let Ok(file) = openat(directory, &name, flags, Mode::empty()) else { continue };
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok() {
            unlinkat(directory, &name, AtFlags::empty())
                .map_err(AgentError::failed(format!("clean up {path}")))?;
        }
    }
    Ok(())
}
