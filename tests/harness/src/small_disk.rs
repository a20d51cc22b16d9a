//! A small file system in memory, for tests of a full disk.

use std::fs;
use std::path::PathBuf;

use crate::mount::Mount;

/// A tmpfs that is unmounted when it is dropped.
pub struct SmallDisk(Mount);

impl SmallDisk {
    /// Mounts a tmpfs of this size. Records the skip and returns `None` without the privilege to mount.
    pub fn mount(at: PathBuf, mebibytes: u32) -> Option<Self> {
        Mount::new(at, &["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs"]).map(Self)
    }

    /// Creates a file that takes all space except for 2 MiB.
    pub fn fill(&self, name: &str) -> PathBuf {
        let (path, space) = (self.0.path().join(name), rustix::fs::statvfs(self.0.path()).unwrap());
        let size = space.f_bavail * space.f_frsize - (2 << 20);
        let file = fs::File::create(&path).unwrap();
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, size).unwrap();
        path
    }
}
