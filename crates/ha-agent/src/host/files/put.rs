//! Atomic file writes.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;

use rustix::fs::{
    AtFlags, FlockOperation, Mode, OFlags, fchmod, fchown, flock, fsync, openat, renameat, unlinkat,
};
use rustix::io::Errno;
use sha256::{Sha256, hex};

use super::observe;
use super::owner::Owner;
use crate::error::AgentError;
use crate::host::files::path_handle::{OWN, PathHandle};

/// The desired content, mode and owner of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) content: &'a [u8],
    pub(crate) mode: Mode,
    pub(crate) owner: Owner,
}

/// Ensures that a file has the wanted content, mode and owner. Returns true if it had to be written.
///
/// # Guarantees
/// A reader sees either the old file or the new file, even if the process or the machine crashes. A file that already matches is not
/// rewritten. A symlink at the path is replaced, not followed. A directory at the path is refused.
///
/// # Caveats
/// An interrupted write leaves a temporary file. The next write to that path removes it.
pub(crate) fn put(handle: &PathHandle, wanted: Wanted<'_>) -> Result<bool, AgentError> {
    if is_as_wanted(handle, wanted)? {
        return Ok(false);
    }
    let (temporary, name) = temporary(handle)?;
    let written = write(handle, temporary, wanted).and_then(|()| {
        renameat(handle.parent(), &name, handle.parent(), handle.name())
            .map_err(handle.failed("rename the temporary file to"))
    });
    if let Err(error) = written {
        // Report the first error. A leftover temporary file is harmless.
        let _ = unlinkat(handle.parent(), &name, AtFlags::empty());
        return Err(error);
    }
    fsync(handle.parent()).map_err(handle.failed("sync the parent directory of"))?;
    Ok(true)
}

/// Returns true if the path is a regular file with the wanted content, mode and owner.
fn is_as_wanted(handle: &PathHandle, wanted: Wanted<'_>) -> Result<bool, AgentError> {
    let (file, stat) = match observe::open(handle) {
        Ok(Some(opened)) => opened,
        Ok(None) | Err(AgentError::Refused(_)) => return Ok(false),
        Err(error) => return Err(error),
    };
    let is_so = stat.st_size == i64::try_from(wanted.content.len()).unwrap_or(i64::MAX)
        && stat.st_mode & 0o7777 == wanted.mode.as_raw_mode()
        && (stat.st_uid, stat.st_gid) == (wanted.owner.user.as_raw(), wanted.owner.group.as_raw());
    if !is_so {
        return Ok(false);
    }
    let mut content = Vec::with_capacity(wanted.content.len());
    let read = file.take(wanted.content.len() as u64 + 1).read_to_end(&mut content);
    read.map_err(AgentError::failed(format!("read {}", handle.path())))?;
    Ok(content == wanted.content)
}

fn write(handle: &PathHandle, mut file: File, wanted: Wanted<'_>) -> Result<(), AgentError> {
    let (user, group) = (wanted.owner.user, wanted.owner.group);
    // Set the owner first, because changing it clears the setuid and setgid bits.
    fchown(&file, Some(user), Some(group)).map_err(handle.failed("set the owner of"))?;
    fchmod(&file, wanted.mode).map_err(handle.failed("set the mode of"))?;
    file.write_all(wanted.content)
        .map_err(AgentError::failed(format!("write {}", handle.path())))?;
    fsync(&file).map_err(handle.failed("sync"))
}

/// Creates and locks the temporary file next to the target. An unlocked file with the same name is the leftover of a killed agent, and
/// is replaced.
fn temporary(handle: &PathHandle) -> Result<(File, OsString), AgentError> {
    let name = temporary_name(handle);
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let owner_only = Mode::RUSR | Mode::WUSR;
    for _ in 0..3 {
        let new = flags | OFlags::CREATE | OFlags::EXCL;
        match openat(handle.parent(), &name, new, owner_only) {
            Ok(file) => {
                flock(&file, FlockOperation::NonBlockingLockExclusive)
                    .map_err(handle.failed("lock the temporary file for"))?;
                return Ok((file.into(), name));
            }
            Err(Errno::EXIST) => {}
            Err(error) => return Err(handle.failed("write a temporary file for")(error)),
        }
        if let Ok(left) = openat(handle.parent(), &name, flags, Mode::empty())
            && flock(&left, FlockOperation::NonBlockingLockExclusive).is_err()
        {
            break;
        }
        match unlinkat(handle.parent(), &name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(handle.failed("remove temporary files of")(error)),
        }
    }
    Err(AgentError::Refused(format!("{} is being written by another process", handle.path())))
}

/// Returns the temporary name under which the target is written. It is derived from a hash, so it is short for any target name.
pub(crate) fn temporary_name(handle: &PathHandle) -> OsString {
    format!("{OWN}{}", hex(&Sha256::digest(handle.name().as_bytes())[..8])).into()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
    use std::path::Path;

    use proptest::prelude::*;
    use tempfile::{TempDir, tempdir};

    use super::*;
    use crate::host::files::path_handle::{HostPath, Root};

    fn handle(dir: &TempDir, name: &[u8]) -> Result<PathHandle, AgentError> {
        let root = Root::open(Some(dir.path()))?;
        root.handle(&HostPath::parse(&[b"/", name].concat())?)
    }

    fn put_as(dir: &TempDir, name: &[u8], content: &[u8], mode: u32) -> Result<bool, AgentError> {
        let mode = Mode::from_raw_mode(mode);
        put(&handle(dir, name)?, Wanted { content, mode, owner: Owner::of_agent() })
    }

    fn names(dir: &Path) -> Vec<OsString> {
        fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name()).collect()
    }

    #[test]
    fn skips_identical_file() {
        let dir = tempdir().unwrap();
        let file = dir.path().join("a");
        assert!(put_as(&dir, b"a", b"one", 0o640).unwrap());
        let first = fs::metadata(&file).unwrap();
        assert_eq!(first.permissions().mode() & 0o7777, 0o640);
        assert!(!put_as(&dir, b"a", b"one", 0o640).unwrap());
        assert_eq!(fs::metadata(&file).unwrap().ino(), first.ino());
        assert!(put_as(&dir, b"a", b"one", 0o600).unwrap());
        assert!(put_as(&dir, b"a", b"two", 0o600).unwrap());
        assert_eq!(fs::read(&file).unwrap(), b"two");
        assert_eq!(names(dir.path()), ["a"]);
    }

    #[test]
    fn sets_owner_or_refuses() {
        let dir = tempdir().unwrap();
        let owner =
            Owner { user: rustix::fs::Uid::from_raw(12), group: rustix::fs::Gid::from_raw(13) };
        let wanted = Wanted { content: b"x", mode: Mode::from_raw_mode(0o4755), owner };
        let done = put(&handle(&dir, b"a").unwrap(), wanted);
        if rustix::process::geteuid().is_root() {
            assert!(done.unwrap());
            let seen = fs::metadata(dir.path().join("a")).unwrap();
            assert_eq!((seen.uid(), seen.gid(), seen.mode() & 0o7777), (12, 13, 0o4755));
        } else {
            done.unwrap_err();
            assert_eq!(names(dir.path()), Vec::<OsString>::new());
        }
    }

    #[test]
    fn replaces_symlink_in_place() {
        let dir = tempdir().unwrap();
        fs::write(dir.path().join("precious"), "precious").unwrap();
        symlink("precious", dir.path().join("a")).unwrap();
        assert!(put_as(&dir, b"a", b"precious", 0o600).unwrap());
        assert!(fs::symlink_metadata(dir.path().join("a")).unwrap().is_file());
        put_as(&dir, b"a", b"new", 0o600).unwrap();
        assert_eq!(fs::read(dir.path().join("precious")).unwrap(), b"precious");
    }

    #[test]
    fn refuses_directory_in_place() {
        let dir = tempdir().unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        put_as(&dir, b"a", b"x", 0o600).unwrap_err();
        assert_eq!(names(dir.path()), ["a"]);
    }

    #[test]
    fn removes_leftovers_of_killed_agent() {
        let dir = tempdir().unwrap();
        let target = handle(&dir, b"a").unwrap();
        let leftover = dir.path().join(temporary_name(&target));
        fs::write(&leftover, "half").unwrap();
        assert!(put_as(&dir, b"a", b"x", 0o600).unwrap());
        assert_eq!(names(dir.path()), ["a"]);

        let (_other, _) = temporary(&target).unwrap();
        let error = put_as(&dir, b"a", b"y", 0o600).unwrap_err();
        assert_eq!(error.to_string(), "/a is being written by another process");
        assert_eq!(fs::read(dir.path().join("a")).unwrap(), b"x");
    }

    #[test]
    fn refuses_reserved_names() {
        let dir = tempdir().unwrap();
        put_as(&dir, b".ha-agent-0123456789abcdef", b"x", 0o600).unwrap_err();
    }

    proptest! {
        #[test]
        fn writes_any_bytes(
            name in prop::collection::vec(any::<u8>(), 0..300),
            content in prop::collection::vec(any::<u8>(), 0..2000),
        ) {
            let dir = tempdir().unwrap();
            if put_as(&dir, &name, &content, 0o600).is_ok() {
                let found = names(dir.path());
                prop_assert_eq!(found.len(), 1);
                prop_assert_eq!(found[0].as_bytes(), &name[..]);
                let (_, read) = observe::read(&handle(&dir, &name).unwrap(), 2000).unwrap();
                prop_assert_eq!(read, content);
            } else {
                prop_assert!(names(dir.path()).is_empty());
                let is_odd = name.is_empty() || name.len() > 255 || name == b"." || name == b"..";
                prop_assert!(is_odd || name.contains(&0) || name.contains(&b'/'));
            }
        }
    }
}
