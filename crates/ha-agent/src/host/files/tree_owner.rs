//! Checking and correcting the ownership of the files in a service's data directory.

use std::ffi::OsStr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;

use agent_api::OwnedTree;
use bytes::Bytes;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Uid, chownat, fstat, openat};
use rustix::io::Errno;

use super::mount;
use super::owner::Owner;
use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, Root};

/// The maximum recursion depth. A data directory of etcd is three levels deep.
const MAX_DEPTH: usize = 8;

/// Returns the first path in a tree that belongs to another user. Returns `None` too if the tree cannot be read.
pub(crate) fn first_misowned(root: &Root, tree: &OwnedTree) -> Option<Bytes> {
    let path = HostPath::parse(&tree.path).ok()?;
    let user = Owner::named(root, &tree.user, "").ok()?.user;
    let mut first = None;
    let mut keep_first = |path: &HostPath, _: &OwnedFd| {
        first.get_or_insert_with(|| path.bytes().to_vec().into());
        Ok(())
    };
    visit(&root.directory(&path).ok()?, &path, user, MAX_DEPTH, &mut keep_first).ok()?;
    first
}

/// Changes every file in a tree that belongs to another user to `owner`. Returns true if there was such a file.
pub(crate) fn correct(root: &Root, path: &HostPath, owner: Owner) -> Result<bool, AgentError> {
    let mut is_changed = false;
    let mut change_owner = |_: &HostPath, file: &OwnedFd| {
        is_changed = true;
        chownat(file, c"", Some(owner.user), Some(owner.group), AtFlags::EMPTY_PATH)
    };
    root.directory(path)
        .and_then(|top| visit(&top, path, owner.user, MAX_DEPTH, &mut change_owner))
        .map_err(AgentError::failed(format!("correct the owner of the files in {path}")))?;
    Ok(is_changed)
}

/// Calls `found` for each directory and regular file that does not belong to `user`.
///
/// The service can write to the tree, and the agent is root. Symbolic and hard links are skipped, so the service cannot use them
/// to get a file from elsewhere.
fn visit(
    file: &OwnedFd,
    path: &HostPath,
    user: Uid,
    depth: usize,
    found: &mut impl FnMut(&HostPath, &OwnedFd) -> rustix::io::Result<()>,
) -> rustix::io::Result<()> {
    let stat = fstat(file)?;
    let kind = FileType::from_raw_mode(stat.st_mode);
    let is_plain_file = kind == FileType::RegularFile && stat.st_nlink == 1;
    if (is_plain_file || kind == FileType::Directory) && stat.st_uid != user.as_raw() {
        found(path, file)?;
    }
    if kind != FileType::Directory || depth == 0 {
        return Ok(());
    }
    let directory = mount::open(file.as_fd(), c".")?;
    let name = path.split().map(|(_, name)| name).unwrap_or_default();
    for entry in mount::content(&directory, name)? {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let below = path.join(OsStr::from_bytes(entry.as_bytes()));
        match openat(&directory, &entry, flags, Mode::empty()) {
            // The service may delete its old files at any time.
            Err(Errno::NOENT) => {}
            opened => visit(&opened?, &below, user, depth - 1, found)?,
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test writes files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    mod ci {
        use super::*;

        #[test]
        #[cfg_attr(not(feature = "all-tests"), ignore = "needs root")]
        fn corrects_tree_without_following_links() {
            let dir = tempfile::tempdir().unwrap();
            let (root, at) =
                (Root::open(Some(dir.path())).unwrap(), |it: &str| dir.path().join(it));
            fs::create_dir_all(at("data/member/snap")).unwrap();
            fs::create_dir(at("data/lost+found")).unwrap();
            for file in ["data/member/snap/db", "linked", "pointed"] {
                fs::write(at(file), "").unwrap();
            }
            fs::hard_link(at("linked"), at("data/hard")).unwrap();
            symlink(at("pointed"), at("data/soft")).unwrap();
            let misowned = |path: &'static str, user: &str| {
                first_misowned(&root, &OwnedTree { path: path.into(), user: user.to_owned() })
            };
            assert_eq!(misowned("/data", "etcd"), None);
            assert_eq!(misowned("/missing", "4242"), None);
            assert_eq!(misowned("/data", "4242").unwrap(), "/data");
            if !Owner::of_agent().user.is_root() {
                return testkit::skipped::record_or_fail_in_ci(
                    "changing the owner of a file needs root",
                );
            }

            let owner = Owner::named(&root, "4242", "4242").unwrap();
            let path = HostPath::parse(b"/data").unwrap();
            assert!(correct(&root, &path, owner).unwrap());
            assert!(!correct(&root, &path, owner).unwrap());
            let users = ["data/member/snap/db", "data/lost+found", "linked", "pointed"];
            assert_eq!(users.map(|it| fs::metadata(at(it)).unwrap().uid()), [4242, 0, 0, 0]);
            std::os::unix::fs::chown(at("data/member/snap/db"), Some(0), None).unwrap();
            assert_eq!(misowned("/data", "4242").unwrap(), "/data/member/snap/db");
        }
    }
}
