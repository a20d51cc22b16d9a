//! Temporary files for incomplete snapshots. Each is in its destination directory, under a name that no reader mistakes for the finished
//! file.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd as _, OwnedFd};

use bytes::Bytes;
use formats::backup::SPARE;
use rustix::fs::{AtFlags, Mode, OFlags, fstat, fsync, openat, renameat, unlinkat};
use rustix::io::Errno;
use rustix::path::Arg;
use tokio::sync::mpsc;

use crate::error::AgentError;
use crate::host::files::directory::names;
use crate::host::files::path_handle::{HostPath, OWN};
use crate::host::files::share::{
    is_shared, lock_if_supported, rename_to_new_name, sync_directory, write_error,
};
use crate::host::files::space::{available, full};
use crate::host::system::clock;
use crate::host::transfer::Transfer;

/// The suffix of temporary file names.
const PART: &str = ".part";
/// The time in seconds after its last write from which a temporary file on a share counts as abandoned.
const ABANDONED_AFTER: i64 = 3600;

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
            file => file.map_err(write_error(format!("create a snapshot file in {path}")))?,
        };
        lock_if_supported(&file)
            .map_err(AgentError::failed(format!("lock a temporary file in {path}")))?;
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

    /// Gives the file, which must already be synced, its final name. Returns false if that name is in use.
    pub(crate) fn advance(&self, name: &str) -> Result<bool, AgentError> {
        match rename_to_new_name(&self.directory, &self.name, name) {
            Err(Errno::EXIST) => Ok(false),
            renamed => self.persist(renamed).map(|()| true),
        }
    }

    /// Like [`Self::advance`], but replaces a file of that name.
    pub(crate) fn replace(&self, name: impl Arg) -> Result<(), AgentError> {
        self.persist(renameat(&self.directory, &self.name, &self.directory, name))
    }

    fn persist(&self, renamed: rustix::io::Result<()>) -> Result<(), AgentError> {
        let path = &self.path;
        renamed.map_err(AgentError::failed(format!("move the snapshot into place in {path}")))?;
        sync_directory(&self.directory).map_err(AgentError::failed(format!("sync {path}")))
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

/// Removes abandoned temporary files. A file that is still being written is locked. The lock of another host may not show on a share, so
/// a file there must also be old.
pub(super) fn remove_leftovers(directory: &OwnedFd, path: &HostPath) -> Result<(), AgentError> {
    let is_part = |it: &String| it.starts_with(OWN) && it.ends_with(PART);
    let all = names(directory).map_err(AgentError::failed(format!("list {path}")))?;
    for name in all.into_iter().filter(is_part) {
        let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let Ok(file) = openat(directory, &name, flags, Mode::empty()) else { continue };
        let is_old = fstat(&file).is_ok_and(|it| it.st_mtime < clock::seconds() - ABANDONED_AFTER);
        if (is_old || !is_shared(directory)) && lock_if_supported(&file).is_ok() {
            match unlinkat(directory, &name, AtFlags::empty()) {
                Err(Errno::NOENT) => {}
                removed => removed.map_err(AgentError::failed(format!("clean up {path}")))?,
            }
        }
    }
    Ok(())
}
