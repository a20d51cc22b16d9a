//! A spare disk: an empty file system on a loop device, used when the disk of the machine that runs the tests is nearly full.
//!
//! The hosts of a test are directories or containers, so they normally share that machine's disk. The provider reports etcd as degraded
//! once its disk is 80 % full, which would fail every test that expects a healthy cluster.
//!
//! A spare disk is only mounted when it is needed, because a loop device could distort the results of benchmarks.

use std::fs::{self, File};
use std::path::Path;

use crate::lab::program::run;

/// The usage in percent from which hosts get a spare disk. It is below 80 %, because the disk fills further while a test runs.
const FULL_PERCENT: u64 = 70;

/// The size of a spare disk. Its file is sparse, so it only takes the space that the hosts write.
const SIZE: u64 = 64 << 30;

/// Returns true if the file system that holds `path` is so full that hosts need a spare disk.
pub fn is_needed(path: &Path) -> bool {
    let disk = rustix::fs::statvfs(path).unwrap();
    let used = disk.f_blocks - disk.f_bfree;
    FULL_PERCENT * (used + disk.f_bavail) <= 100 * used
}

/// Mounts an empty file system on the existing directory `at`. This needs root. Unmounting it frees its space.
pub fn mount(at: &Path) -> Result<(), String> {
    let image = at.with_extension("img");
    File::create(&image).unwrap().set_len(SIZE).unwrap();
    let (file, point) = (image.to_str().unwrap(), at.to_str().unwrap());
    // These options keep ext4 from filling its inode tables and its journal with zeros, so that the file stays sparse.
    let mounted = run("mkfs.ext4", &["-q", "-E", "lazy_itable_init,lazy_journal_init", file])
        .and_then(|_| run("mount", &["-o", "loop,noinit_itable", file, point]));
    // The loop device keeps the file open.
    fs::remove_file(&image).unwrap();
    mounted?;
    fs::remove_dir(at.join("lost+found")).unwrap();
    Ok(())
}

/// Creates the directory `at` for hosts, with a spare disk if one is needed. Returns true if it has mounted one, which the caller must
/// unmount. If mounting fails, it only prints a warning, because most tests pass on a full disk too.
pub fn create_directory(at: &Path) -> bool {
    fs::create_dir(at).unwrap();
    let warn = |reason: &String| {
        eprintln!(
            "warning: the hosts of this test share the nearly full disk of this machine: {reason}"
        );
    };
    is_needed(at) && mount(at).inspect_err(warn).is_ok()
}
