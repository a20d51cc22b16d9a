//! A mount that lasts as long as a test needs it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::lab::program::run;
use crate::skipped;

/// A file system that is unmounted when it is dropped.
pub struct Mount(PathBuf);

impl Mount {
    /// Creates the directory `at`, and runs `mount` on it with these arguments. Records the skip and returns `None` without the
    /// privilege to mount.
    pub fn new(at: PathBuf, arguments: &[&str]) -> Option<Self> {
        fs::create_dir_all(&at).unwrap();
        let mounted = run("mount", &[arguments, &[at.to_str().unwrap()]].concat());
        mounted.inspect_err(|reason| skipped::record_or_fail_in_ci(reason)).ok().map(|_| Self(at))
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        detach(&self.0);
    }
}

/// Unmounts a file system, even if a process still uses it.
pub fn detach(at: &Path) {
    let _ = Command::new("umount").arg("--lazy").arg(at).status();
}
