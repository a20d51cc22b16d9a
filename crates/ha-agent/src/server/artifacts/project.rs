//! The directory that holds a project's versions, and the lock on it.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{
    AtFlags, Dir, FileType, FlockOperation, Mode, OFlags, flock, fstat, openat, readlinkat,
    unlinkat,
};
use rustix::io::Errno;

use super::request::{self, CURRENT};
use crate::error::AgentError;
use crate::host::files::directory::{make, make_above};
use crate::host::files::name;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, OWN, Root};
use crate::host::files::remove::remove_tree;

/// The mode of directories and binaries.
pub(super) const EXECUTABLE: Mode = Mode::from_bits_retain(0o755);

/// An open directory with the versions of a project.
#[derive(Debug)]
pub(super) struct Project {
    path: HostPath,
    directory: OwnedFd,
}

/// A project directory that is exclusively locked against all other agents.
#[derive(Debug)]
pub(super) struct Locked(Project);

impl Project {
    /// Opens a project's directory. Returns `None` if it does not exist.
    pub(super) fn find(root: &Root, project: &str) -> Result<Option<Self>, AgentError> {
        let path = path(root, project)?;
        match root.directory(&path) {
            Ok(directory) => Ok(Some(Self { path, directory })),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(AgentError::failed(format!("open {path}"))(error)),
        }
    }

    /// Opens a project's directory, creating it if it is missing.
    pub(super) fn make(root: &Root, project: &str) -> Result<Self, AgentError> {
        if let Some(found) = Self::find(root, project)? {
            return Ok(found);
        }
        let path = path(root, project)?;
        make_above(root, &path)?;
        make(&root.handle(&path)?, EXECUTABLE, Owner::of_agent())?;
        let directory =
            root.directory(&path).map_err(AgentError::failed(format!("open {path}")))?;
        Ok(Self { path, directory })
    }

    /// Waits for the exclusive lock on the directory, then removes the leftovers of killed agents.
    pub(super) fn lock(self) -> Result<Locked, AgentError> {
        loop {
            match flock(&self.directory, FlockOperation::LockExclusive) {
                Ok(()) => break,
                Err(Errno::INTR) => {}
                Err(error) => return Err(self.failed("lock")(error)),
            }
        }
        let locked = Locked(self);
        for name in locked.names()?.iter().filter(|it| it.starts_with(OWN)) {
            locked.remove_leftovers(name)?;
        }
        Ok(locked)
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.directory.as_fd()
    }

    pub(super) fn path(&self) -> &HostPath {
        &self.path
    }

    /// Returns a closure for `map_err` that produces the error "cannot `doing` `path`".
    pub(super) fn failed(&self, doing: &str) -> impl FnOnce(Errno) -> AgentError + use<> {
        AgentError::failed(format!("{doing} {}", self.path))
    }

    /// Opens the directory of a version. Returns `None` if it does not exist.
    pub(super) fn version(&self, version: &str) -> Result<Option<OwnedFd>, AgentError> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match openat(self.fd(), version, flags, Mode::empty()) {
            Ok(opened) => Ok(Some(opened)),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(self.failed(&format!("open the version {version} in"))(error)),
        }
    }

    /// Returns the names of all installed versions, sorted.
    pub(super) fn versions(&self) -> Result<Vec<String>, AgentError> {
        let mut names = self.names()?;
        names.retain(|it| request::version(it).is_ok());
        names.sort();
        Ok(names)
    }

    /// Returns the version that the `current` symlink points to, or `None` if there is no such link.
    ///
    /// # Errors
    /// Fails if `current` is not a symlink to a version name, because the version in use is then unknown.
    pub(super) fn current(&self) -> Result<Option<String>, AgentError> {
        let target = match readlinkat(self.fd(), CURRENT, Vec::new()) {
            Err(Errno::NOENT) => return Ok(None),
            target => target.map_err(self.failed("read the link `current` in"))?,
        };
        match target.into_string() {
            Ok(version) if request::version(&version).is_ok() => Ok(Some(version)),
            _ => Err(AgentError::Refused(format!(
                "the link `current` in {} does not point to a version",
                self.path
            ))),
        }
    }

    fn names(&self) -> Result<Vec<String>, AgentError> {
        let mut names = Vec::new();
        for entry in Dir::read_from(self.fd()).map_err(self.failed("list"))? {
            let entry = entry.map_err(self.failed("list"))?;
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
        Ok(names)
    }
}

impl Locked {
    /// Removes the agent's temporary file or directory `name`, unless it is a file that another process has locked.
    pub(super) fn remove_leftovers(&self, name: &str) -> Result<(), AgentError> {
        let failed = || self.failed("clean up");
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let is_directory = match openat(self.fd(), name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(()),
            Err(Errno::LOOP) => false,
            Err(error) => return Err(failed()(error)),
            Ok(opened) => {
                let kind = FileType::from_raw_mode(fstat(&opened).map_err(failed())?.st_mode);
                if kind == FileType::RegularFile
                    && flock(&opened, FlockOperation::NonBlockingLockExclusive).is_err()
                {
                    return Ok(());
                }
                kind == FileType::Directory
            }
        };
        let done = if is_directory {
            let device = fstat(self.fd()).map_err(failed())?.st_dev;
            remove_tree(self.fd(), name, device)
        } else {
            unlinkat(self.fd(), name, AtFlags::empty())
        };
        done.map_err(failed())
    }
}

impl std::ops::Deref for Locked {
    type Target = Project;

    fn deref(&self) -> &Project {
        &self.0
    }
}

fn path(root: &Root, project: &str) -> Result<HostPath, AgentError> {
    name::file("project", project)?;
    HostPath::parse(format!("{}/{project}", root.binaries()).as_bytes())
}
