//! The private directory in which a drill restores a snapshot. A host has one, so it runs one drill at a time.

use std::fs::File;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::time::Duration;

use formats::backup::SPARE;
use rustix::fs::{Mode, OFlags, fstat, mkdirat, openat};
use rustix::io::Errno;
use tokio::time::sleep;

use crate::error::AgentError;
use crate::host::backup::private_dir::{private_directory, private_path};
use crate::host::files::flock::try_lock;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::remove::remove_tree;
use crate::host::files::space::{available, full};
use crate::host::log::log;

/// The file name of the uncompressed snapshot.
pub(super) const SNAPSHOT: &str = "snapshot.db";
/// The private directory that a drill locks.
const DRILL: &str = "drill";
/// The directory inside [`DRILL`] that exists only during a drill.
const SCRATCH: &str = "scratch";
/// The space for the two WAL files that the temporary etcd allocates, and for one more file of the member, which may share the disk.
const RESERVE: u64 = 3 * SPARE;

/// The scratch directory, which is removed on drop.
pub(super) struct Scratch {
    /// The parent directory, which is locked while it is open.
    parent: OwnedFd,
    directory: OwnedFd,
    path: HostPath,
}

impl Scratch {
    /// Waits until no other drill runs on this host, and creates an empty scratch directory.
    pub(super) async fn acquire(root: &Root) -> Result<Self, AgentError> {
        let (parent, above) = private_directory(root, DRILL)?;
        let path = above.join(SCRATCH.as_ref());
        let failed = |doing: &str| AgentError::failed::<Errno>(format!("{doing} {path}"));
        while !try_lock(&parent).map_err(failed("lock"))? {
            sleep(Duration::from_millis(200)).await;
        }
        remove(&parent).map_err(failed("remove"))?;
        mkdirat(&parent, SCRATCH, Mode::RWXU).map_err(failed("create"))?;
        let directory = root.directory(&path).map_err(failed("open"))?;
        Ok(Self { parent, directory, path })
    }

    pub(super) fn path(&self) -> &HostPath {
        &self.path
    }

    /// Returns a path to the entry `name` that is short enough for a Unix socket (107 bytes), and valid only in this process.
    pub(super) fn short_path(&self, name: &str) -> String {
        format!("/proc/self/fd/{}/{name}", self.directory.as_raw_fd())
    }

    /// Fails unless the disk has room for `bytes` of data and for the reserve.
    pub(super) fn require(&self, bytes: u64) -> Result<(), AgentError> {
        let needed = bytes.saturating_add(RESERVE);
        if available(self.directory.as_fd()) < needed {
            let what = format!("a restore drill in {}", self.path);
            return Err(full(self.directory.as_fd(), &what, needed));
        }
        Ok(())
    }

    /// Creates a file for reading and writing.
    pub(super) fn create(&self, name: &str) -> Result<File, AgentError> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = openat(&self.directory, name, flags, Mode::RUSR | Mode::WUSR);
        file.map(File::from).map_err(AgentError::failed(format!("create {name} in {}", self.path)))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A process that has just been killed may still create a file, which makes one attempt fail.
        if let Err(error) = remove(&self.parent).or_else(|_| remove(&self.parent)) {
            log(&format!("cannot remove {}: {error}", self.path));
        }
    }
}

/// Removes the scratch directory that a killed drill has left behind. Leaves a running drill alone.
pub(super) fn remove_leftover(root: &Root) -> Result<(), AgentError> {
    let path = private_path(DRILL)?;
    let removed = root
        .directory(&path)
        .and_then(|parent| if try_lock(&parent)? { remove(&parent) } else { Ok(()) });
    match removed {
        Err(Errno::NOENT) => Ok(()),
        other => other.map_err(AgentError::failed(format!("clean up {path}"))),
    }
}

fn remove(parent: &OwnedFd) -> rustix::io::Result<()> {
    remove_tree(parent.as_fd(), SCRATCH, fstat(parent)?.st_dev)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn removes_scratch_data_unless_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let path = dir.path().join("var/lib/ha-agent/drill/scratch");
        remove_leftover(&root).unwrap();
        fs::create_dir_all(path.join("data/member")).unwrap();
        remove_leftover(&root).unwrap();
        assert!(!path.exists());

        let scratch = Scratch::acquire(&root).await.unwrap();
        scratch.create(SNAPSHOT).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        remove_leftover(&root).unwrap();
        assert!(timeout(Duration::from_millis(20), Scratch::acquire(&root)).await.is_err());
        assert!(path.join(SNAPSHOT).exists());
        let full = scratch.require(u64::MAX / 2).unwrap_err().to_string();
        assert!(full.starts_with("no space for a restore drill in /var/lib/ha-agent/"), "{full}");
        drop(scratch);
        assert!(!path.exists());
    }
}
