//! Moving a file or directory aside, as a reversible alternative to deleting it.

use std::ffi::OsString;
use std::os::fd::AsFd as _;

use rustix::fs::{AtFlags, Mode, RenameFlags, fsync, mkdirat, renameat_with, statat};
use rustix::io::Errno;

use super::mount::{self, ASIDE, is_mount_point, with_end};
use super::name;
use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, PathHandle};

/// Renames the entry to `<name>.aside-<label>`. Returns true if it moved anything, and the new path if that exists.
///
/// A mount point cannot be renamed, so its content moves into a subdirectory with that name.
///
/// # Errors
/// Fails if both names exist, which means that the path was recreated after an earlier move with this label.
pub(crate) fn move_aside(
    handle: &PathHandle,
    label: &str,
) -> Result<(bool, Option<HostPath>), AgentError> {
    if is_mount_point(handle)? {
        return move_content(handle, label);
    }
    let to = name_of(handle, label)?;
    let path = handle.path().split().map(|(above, _)| above.join(&to));
    match renameat_with(
        handle.parent(),
        handle.name(),
        handle.parent(),
        &to,
        RenameFlags::NOREPLACE,
    ) {
        Ok(()) => {
            fsync(handle.parent()).map_err(handle.failed("persist the move of"))?;
            Ok((true, path))
        }
        Err(Errno::NOENT) => match statat(handle.parent(), &to, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Ok((false, path)),
            Err(Errno::NOENT) => Ok((false, None)),
            Err(error) => Err(handle.failed("list the directory of")(error)),
        },
        Err(Errno::EXIST) => Err(is_back(handle, label)),
        Err(error) => Err(handle.failed("move aside")(error)),
    }
}

fn name_of(handle: &PathHandle, label: &str) -> Result<OsString, AgentError> {
    name::file("label", label)?;
    Ok(with_end(handle.name(), &format!("{ASIDE}{label}")))
}

/// Like [`move_aside`], for the content of a mount point. Calling it again completes an interrupted move.
pub(crate) fn move_content(
    handle: &PathHandle,
    label: &str,
) -> Result<(bool, Option<HostPath>), AgentError> {
    let to = name_of(handle, label)?;
    let failed = || handle.failed("move aside the contents of");
    let from = mount::open(handle.parent(), handle.name()).map_err(failed())?;
    let path = Some(handle.path().join(&to));
    let content = mount::content(&from, handle.name()).map_err(failed())?;
    if content.is_empty() {
        return match statat(&from, &to, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Ok((false, path)),
            Err(Errno::NOENT) => Ok((false, None)),
            Err(error) => Err(failed()(error)),
        };
    }
    match mkdirat(&from, &to, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(failed()(error)),
    }
    let aside = mount::open(from.as_fd(), &to).map_err(failed())?;
    for entry in &content {
        match renameat_with(&from, entry, &aside, entry, RenameFlags::NOREPLACE) {
            Ok(()) => {}
            Err(Errno::EXIST) => return Err(is_back(handle, label)),
            Err(error) => return Err(failed()(error)),
        }
    }
    fsync(&aside).and_then(|()| fsync(&from)).map_err(handle.failed("persist the move of"))?;
    Ok((true, path))
}

fn is_back(handle: &PathHandle, label: &str) -> AgentError {
    let path = handle.path();
    AgentError::Refused(format!(
        "{path} was already renamed to `*.aside-{label}`, but exists again"
    ))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;

    use super::*;
    use crate::host::files::path_handle::Root;

    #[test]
    fn repeats_move_safely() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let root = Root::open(Some(dir.path())).unwrap();
        let handle = root.handle(&HostPath::parse(b"/data").unwrap()).unwrap();
        assert_eq!(move_aside(&handle, "7").unwrap(), (false, None));
        fs::create_dir(&data).unwrap();
        fs::write(data.join("x"), "x").unwrap();
        let there = Some(HostPath::parse(b"/data.aside-7").unwrap());
        assert_eq!(move_aside(&handle, "7").unwrap(), (true, there.clone()));
        assert_eq!(move_aside(&handle, "7").unwrap(), (false, there));
        fs::create_dir(&data).unwrap();
        move_aside(&handle, "7").unwrap_err();
        assert_eq!(fs::read(dir.path().join("data.aside-7/x")).unwrap(), b"x");
        move_aside(&handle, "../x").unwrap_err();
    }

    /// Treats an ordinary directory as if it were a mount point.
    #[test]
    fn empties_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let handle = Root::open(Some(dir.path())).unwrap();
        let handle = handle.handle(&HostPath::parse(b"/data").unwrap()).unwrap();
        let move_content = |label| move_content(&handle, label);
        let names = || {
            let all = fs::read_dir(&data).unwrap();
            let mut all: Vec<_> =
                all.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
            all.sort();
            all.join(" ")
        };
        for name in ["lost+found", "member", "wal", "data.restore"] {
            fs::create_dir_all(data.join(name)).unwrap();
        }
        // Simulate a move that was interrupted after the first entry.
        fs::create_dir(data.join("data.aside-7")).unwrap();
        fs::rename(data.join("member"), data.join("data.aside-7/member")).unwrap();
        let there = Some(HostPath::parse(b"/data/data.aside-7").unwrap());
        assert_eq!(move_content("7").unwrap(), (true, there.clone()));
        assert_eq!(names(), "data.aside-7 data.restore lost+found");
        assert!(
            data.join("data.aside-7/member").exists() && data.join("data.aside-7/wal").exists()
        );
        assert_eq!(move_content("7").unwrap(), (false, there));
        assert_eq!(move_content("8").unwrap(), (false, None));
        fs::create_dir(data.join("member")).unwrap();
        move_content("7").unwrap_err();
        assert_eq!(names(), "data.aside-7 data.restore lost+found member");
    }
}
