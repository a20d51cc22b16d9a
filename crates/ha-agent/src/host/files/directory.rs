//! Creation and listing of directories.

use std::os::fd::OwnedFd;

use agent_api::Directory;
use rustix::fs::{
    AtFlags, Dir, Mode, OFlags, fchmod, fchown, fstat, fsync, mkdirat, openat, statat,
};
use rustix::io::Errno;

use super::owner::Owner;
use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};

/// Ensures that a directory exists with the given mode and owner. Returns true if anything changed. Calling it again completes an
/// interrupted call.
///
/// # Errors
/// Fails if the path exists and is not a directory. A symlink is refused even if it points to a directory.
pub(crate) fn make(handle: &PathHandle, mode: Mode, owner: Owner) -> Result<bool, AgentError> {
    let is_new = match mkdirat(handle.parent(), handle.name(), Mode::RWXU) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(error) => return Err(handle.failed("create the directory")(error)),
    };
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = match openat(handle.parent(), handle.name(), flags, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => {
            return Err(AgentError::Refused(format!(
                "{} exists, but is not a directory",
                handle.path()
            )));
        }
        opened => opened.map_err(handle.failed("open"))?,
    };
    let stat = fstat(&opened).map_err(handle.failed("inspect"))?;
    let is_so = stat.st_mode & 0o7777 == mode.as_raw_mode()
        && (stat.st_uid, stat.st_gid) == (owner.user.as_raw(), owner.group.as_raw());
    if !is_so {
        let (user, group) = (owner.user, owner.group);
        fchown(&opened, Some(user), Some(group)).map_err(handle.failed("set the owner of"))?;
        fchmod(&opened, mode).map_err(handle.failed("set the mode of"))?;
    }
    if is_new {
        fsync(handle.parent()).map_err(handle.failed("sync the parent directory of"))?;
    }
    Ok(is_new || !is_so)
}

/// Creates the missing ancestors of `path`, with mode 0755 and the agent as owner. Existing directories are left unchanged.
pub(crate) fn make_above(root: &Root, path: &HostPath) -> Result<(), AgentError> {
    let Some((above, _)) = path.split() else { return Ok(()) };
    match root.directory(&above) {
        Ok(_) => return Ok(()),
        Err(Errno::NOENT) => {}
        Err(error) => return Err(AgentError::failed(format!("open {above}"))(error)),
    }
    make_above(root, &above)?;
    let mode = Mode::RWXU | Mode::RGRP | Mode::XGRP | Mode::ROTH | Mode::XOTH;
    make(&root.handle(&above)?, mode, Owner::of_agent()).map(drop)
}

/// Lists the names in a directory, sorted. The list is empty if the directory does not exist.
pub(crate) fn list(root: &Root, path: &[u8]) -> Directory {
    let listed = HostPath::parse(path).and_then(|parsed| {
        let found = match root.directory(&parsed) {
            Err(Errno::NOENT) => return Ok((Vec::new(), 0)),
            opened => opened.and_then(|it| {
                let mut names = names(&it)?;
                names.retain(|it| it != "." && it != "..");
                // An entry may be deleted at any time.
                let stats = names
                    .iter()
                    .filter_map(|name| statat(&it, name, AtFlags::SYMLINK_NOFOLLOW).ok());
                let size = stats.map(|it| it.st_size.unsigned_abs()).fold(0, u64::saturating_add);
                Ok((names, size))
            }),
        };
        found.map_err(AgentError::failed(format!("list {parsed}")))
    });
    let path = path.to_vec().into();
    match listed {
        Ok((mut names, size)) => {
            names.sort();
            Directory { path, names, size, error: String::new() }
        }
        Err(error) => {
            let error = tonic::Status::from(error).message().to_owned();
            Directory { path, error, ..Directory::default() }
        }
    }
}

/// Lists the entries of a directory, including `.` and `..`.
pub(crate) fn names(directory: &OwnedFd) -> rustix::io::Result<Vec<String>> {
    Dir::read_from(directory)?
        .map(|it| Ok(it?.file_name().to_string_lossy().into_owned()))
        .collect()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn creates_directory_with_parents() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let path = HostPath::parse(b"/a/b/c").unwrap();
        make_above(&root, &path).unwrap();
        let ask =
            |mode| make(&root.handle(&path).unwrap(), Mode::from_raw_mode(mode), Owner::of_agent());
        assert!(ask(0o700).unwrap());
        assert!(!ask(0o700).unwrap());
        assert!(ask(0o1777).unwrap());
        let mode =
            |it: &str| fs::metadata(dir.path().join(it)).unwrap().permissions().mode() & 0o7777;
        assert_eq!((mode("a"), mode("a/b/c")), (0o755, 0o1777));
    }

    #[test]
    fn refuses_file_as_directory() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        symlink("/tmp", dir.path().join("link")).unwrap();
        for path in [b"/file".as_slice(), b"/link"] {
            let handle = root.handle(&HostPath::parse(path).unwrap()).unwrap();
            make(&handle, Mode::RWXU, Owner::of_agent()).unwrap_err();
        }
    }
}
