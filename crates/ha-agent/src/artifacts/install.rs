//! Makes a version of what was brought: all of it at once, or nothing.

use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use rustix::fs::{
    AtFlags, Mode, OFlags, RenameFlags, fchmod, fsync, linkat, mkdirat, openat, renameat,
    renameat_with,
};
use sha256::hex;

use super::note::{self, Row};
use super::part::Downloaded;
use super::project::{EXECUTABLE, Locked, Project};
use super::unpack::unpack;
use super::version;
use super::wanted::{Members, Wanted};
use crate::error::AgentError;
use crate::path_handle::Root;

/// What becomes a version. Only the process that has locked the project uses the name.
const STAGING: &str = ".ha-agent-staging";

/// Whether the version has all that is wanted, as it was installed. Reads the files: their names prove nothing.
///
/// # Errors
/// What is there is what is wanted, but another version than it is called.
pub(super) fn is_there(root: &Root, wanted: &Wanted) -> Result<bool, AgentError> {
    let Some(project) = Project::find(root, &wanted.project)? else { return Ok(false) };
    let Some(rows) = note::read(&project, &wanted.version)? else { return Ok(false) };
    let Some(directory) = project.version(&wanted.version)? else { return Ok(false) };
    if !wanted.is_noted_in(&rows) {
        return Ok(false);
    }
    for row in rows.iter().filter(|it| wanted.has(&it.name)) {
        if !note::is_intact(directory.as_fd(), row)? {
            return Ok(false);
        }
    }
    version::check(directory.as_fd(), &rows, wanted)?;
    Ok(true)
}

/// Installs what was brought, if it is what is wanted.
///
/// # Guarantees
/// The version is afterwards there with the new files and those that it had before, or as it was. Nothing is unpacked,
/// and nothing is executed, before its digest was found to be right.
pub(super) fn install(
    root: &Root,
    wanted: &Wanted,
    download: Downloaded,
) -> Result<(), AgentError> {
    if download.digest != wanted.digest {
        let [found, expected] = [download.digest, wanted.digest].map(|it| hex(&it));
        return Err(AgentError::Refused(format!(
            "{wanted} is not what was expected, and was not installed: its {} bytes have the SHA-256 {found}, not \
             {expected}",
            download.size
        )));
    }
    let project = Project::make(root, &wanted.project)?.lock()?;
    let staging = make_staging(&project)?;
    let extracted = extract(&project, staging.as_fd(), wanted, &download);
    // A file that is open for writing cannot be executed. And before the lock is free: the name of a part that was put in
    // its place may be taken by another.
    drop(download);
    let extracted = extracted.and_then(|(rows, is_new)| {
        finish(&project, staging.as_fd(), &rows, wanted)?;
        swap(&project, &wanted.version, is_new)
    });
    // What stays after an error is swept with the next locking.
    let swept = project.remove_leftovers(STAGING);
    extracted.and(swept)
}

/// Writes the binary through to the disk, and makes it executable.
pub(super) fn seal(file: &File) -> rustix::io::Result<()> {
    fchmod(file, EXECUTABLE)?;
    fsync(file)
}

fn make_staging(project: &Locked) -> Result<OwnedFd, AgentError> {
    let failed = || project.failed("make a new version in");
    mkdirat(project.fd(), STAGING, Mode::RWXU).map_err(failed())?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(project.fd(), STAGING, flags, Mode::empty()).map_err(failed())
}

/// What is there afterwards. True when there is no such version yet.
fn extract(
    project: &Locked,
    staging: BorrowedFd<'_>,
    wanted: &Wanted,
    download: &Downloaded,
) -> Result<(Vec<Row>, bool), AgentError> {
    let failed = || project.failed("install a version in");
    let artifact = wanted.digest;
    let mut rows = match &wanted.members {
        Members::Archive(members) => unpack(download.part.file(), artifact, members, staging)?,
        Members::Program(name) => {
            seal(download.part.file()).map_err(failed())?;
            renameat(project.fd(), download.part.name(), staging, name).map_err(failed())?;
            vec![Row { name: name.clone(), digest: artifact, artifact, path: String::new() }]
        }
    };
    let present = note::read(project, &wanted.version)?;
    if let Some(directory) = project.version(&wanted.version)? {
        for row in present.iter().flatten().filter(|it| !wanted.has(&it.name)) {
            // One that is gone or no binary any more is not carried over.
            if note::open_program(directory.as_fd(), row)?.is_some() {
                linkat(&directory, &row.name, staging, &row.name, AtFlags::empty())
                    .map_err(failed())?;
                rows.push(row.clone());
            }
        }
    }
    Ok((rows, present.is_none()))
}

fn finish(
    project: &Locked,
    staging: BorrowedFd<'_>,
    rows: &[Row],
    wanted: &Wanted,
) -> Result<(), AgentError> {
    version::note(staging, rows, wanted)?;
    note::write(staging, rows).map_err(AgentError::failed("note what is installed"))?;
    fchmod(staging, EXECUTABLE)
        .and_then(|()| fsync(staging))
        .map_err(project.failed("install a version in"))
}

fn swap(project: &Locked, version: &str, is_new: bool) -> Result<(), AgentError> {
    let flags = if is_new { RenameFlags::NOREPLACE } else { RenameFlags::EXCHANGE };
    renameat_with(project.fd(), STAGING, project.fd(), version, flags)
        .map_err(project.failed("put a version in its place in"))?;
    fsync(project.fd()).map_err(project.failed("make durable"))
}
