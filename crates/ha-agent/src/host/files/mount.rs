//! Handling of mount points. A mount point cannot be renamed or removed, so its content is moved instead.

use std::ffi::{CString, OsStr, OsString};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;

use rustix::fs::{
    AtFlags, Dir, FileType, Mode, OFlags, Stat, StatxAttributes, StatxFlags, fstat, openat, statat,
    statx,
};
use rustix::io::Errno;
use rustix::path::Arg;

use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};

/// The text between the original name and the label of an entry that was moved aside.
pub(super) const ASIDE: &str = ".aside-";
/// The suffix of a directory that is prepared to replace the directory of the same name.
pub(crate) const PREPARED: &str = ".restore";
/// The directory in which fsck places recovered files. Every ext4 file system has one.
const FOUND: &[u8] = b"lost+found";

/// Returns true if a file system is mounted exactly at this path.
pub(crate) fn is_mount_point(handle: &PathHandle) -> Result<bool, AgentError> {
    is_mounted(handle.parent(), handle.name()).map_err(handle.failed("inspect"))
}

/// Returns true if a file system is mounted at the entry `name`. A bind mount within one file system is only found since Linux 5.8.
pub(super) fn is_mounted(
    parent: BorrowedFd<'_>,
    name: impl Arg + Copy,
) -> rustix::io::Result<bool> {
    let here = AtFlags::SYMLINK_NOFOLLOW;
    match statx(parent, name, here, StatxFlags::empty()) {
        Ok(it) if it.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) => {
            return Ok(it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
        }
        Err(Errno::NOENT) => return Ok(false),
        // Linux before 5.8 does not report the attribute, so compare device numbers.
        Ok(_) | Err(Errno::NOSYS) => {}
        Err(error) => return Err(error),
    }
    Ok(is_directory_of_other_device(&statat(parent, name, here)?, fstat(parent)?.st_dev))
}

/// Returns true for a directory that is not on `device`. The device number of a file says nothing about mounts: in an overlay of two
/// file systems, files have other device numbers than their directories.
pub(super) fn is_directory_of_other_device(stat: &Stat, device: u64) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory && stat.st_dev != device
}

/// Returns a path on the same file system as `path`, named like `path` with the suffix `end`. It is next to `path`, or inside `path` if
/// that is a mount point.
pub(crate) fn sibling(root: &Root, path: &HostPath, end: &str) -> Result<HostPath, AgentError> {
    let Some((above, name)) = path.split() else {
        return Err(AgentError::Invalid("the root directory has no parent directory".to_owned()));
    };
    let name = with_end(name, end);
    let is_fixed = root.find(path)?.map(|it| is_mount_point(&it)).transpose()?.unwrap_or_default();
    Ok(if is_fixed { path.join(&name) } else { above.join(&name) })
}

pub(super) fn with_end(name: &OsStr, end: &str) -> OsString {
    let mut name = name.to_owned();
    name.push(end);
    name
}

/// Opens a directory without following a symlink.
pub(crate) fn open(parent: BorrowedFd<'_>, name: impl Arg) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(parent, name, flags, Mode::empty())
}

/// Lists the entries of a directory, sorted and without `.` and `..`.
pub(crate) fn entries(directory: &OwnedFd) -> rustix::io::Result<Vec<CString>> {
    let all = Dir::read_from(directory)?.map(|it| Ok(it?.file_name().to_owned()));
    let mut all = all.collect::<rustix::io::Result<Vec<_>>>()?;
    all.retain(|it| ![c".", c".."].contains(&it.as_c_str()));
    all.sort();
    Ok(all)
}

/// Lists the entries of the mount point `name`, except `lost+found`, the [`sibling`] entries and nested mount points.
pub(crate) fn content(directory: &OwnedFd, name: &OsStr) -> rustix::io::Result<Vec<CString>> {
    let is_sibling = |entry: &[u8]| {
        entry
            .strip_prefix(name.as_bytes())
            .is_some_and(|it| it == PREPARED.as_bytes() || it.starts_with(ASIDE.as_bytes()))
    };
    let mut content = Vec::new();
    for entry in entries(directory)? {
        let stays = entry.as_bytes() == FOUND || is_sibling(entry.as_bytes());
        if !stays && !is_mounted(directory.as_fd(), entry.as_c_str())? {
            content.push(entry);
        }
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_mount_points() {
        let root = Root::open(None).unwrap();
        let check = |path: &str, is_one: bool, expected: &str| {
            let path = HostPath::parse(path.as_bytes()).unwrap();
            assert_eq!(is_mount_point(&root.handle(&path).unwrap()).unwrap(), is_one, "{path}");
            let found = sibling(&root, &path, ".restore").unwrap();
            assert_eq!(found.to_string(), expected);
        };
        check("/proc", true, "/proc/proc.restore");
        check("/proc/self", false, "/proc/self.restore");
        check("/proc/nothing", false, "/proc/nothing.restore");
    }
}
