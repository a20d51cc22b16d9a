//! A small file system in memory, for tests of a full disk.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::skipped;

/// A tmpfs that is unmounted when it is dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs of this size. Records the skip and returns `None` without the privilege to mount.
    pub fn mount(at: PathBuf, mebibytes: u32) -> Option<Self> {
        fs::create_dir_all(&at).unwrap();
        let size = format!("size={mebibytes}m");
        let output =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&at).output();
        let output = output.unwrap();
        if !output.status.success() {
            let why = String::from_utf8_lossy(&output.stderr);
            skipped::record_or_fail_in_ci(&format!("cannot mount a tmpfs: {why}"));
            return None;
        }
        Some(Self(at))
    }

    /// Creates a file that takes all space except for 2 MiB.
    pub fn fill(&self, name: &str) -> PathBuf {
        let (path, space) = (self.0.join(name), rustix::fs::statvfs(&self.0).unwrap());
        let size = space.f_bavail * space.f_frsize - (2 << 20);
        let file = fs::File::create(&path).unwrap();
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, size).unwrap();
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A process may still use the disk, so it is only detached.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
