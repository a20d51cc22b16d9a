//! Atomic installation of a version from a received artifact.

use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use rustix::fs::{
    AtFlags, Mode, OFlags, RenameFlags, fchmod, fsync, linkat, mkdirat, openat, renameat,
    renameat_with,
};
use sha256::hex;

use super::install_record::{self, Row};
use super::partial_file::Downloaded;
use super::project::{EXECUTABLE, Locked, Project};
use super::request::{Members, Wanted};
use super::unpack::unpack;
use super::version;
use crate::error::AgentError;
use crate::host::files::path_handle::Root;

/// The directory in which a version is assembled. Only the process that holds the project's lock uses it.
const STAGING: &str = ".ha-agent-staging";

/// Returns true if all wanted binaries are installed and unmodified. Verifies their content, because file names prove nothing.
///
/// # Errors
/// Fails if the wanted binaries are installed but report a different version than the one requested.
pub(super) fn is_there(root: &Root, wanted: &Wanted) -> Result<bool, AgentError> {
    let Some(project) = Project::find(root, &wanted.project)? else { return Ok(false) };
    let Some(rows) = install_record::read(&project, &wanted.version)? else { return Ok(false) };
    let Some(directory) = project.version(&wanted.version)? else { return Ok(false) };
    if !wanted.is_noted_in(&rows) {
        return Ok(false);
    }
    for row in rows.iter().filter(|it| wanted.has(&it.name)) {
        if !install_record::is_intact(directory.as_fd(), row)? {
            return Ok(false);
        }
    }
    version::check(directory.as_fd(), &rows, wanted)?;
    Ok(true)
}

/// Verifies the digest of a received artifact and installs its binaries.
///
/// # Guarantees
/// Afterwards the version either has the new files in addition to its previous files, or is unchanged. Nothing is unpacked or executed
/// before the digest is verified.
pub(super) fn install(
    root: &Root,
    wanted: &Wanted,
    download: Downloaded,
) -> Result<(), AgentError> {
    if download.digest != wanted.digest {
        let [found, expected] = [download.digest, wanted.digest].map(|it| hex(&it));
        return Err(AgentError::Refused(format!(
            "{wanted} failed checksum verification and was not installed: its {} bytes have the SHA-256 {found}, not \
             {expected}",
            download.size
        )));
    }
    let project = Project::make(root, &wanted.project)?.lock()?;
    let staging = make_staging(&project)?;
    let extracted = extract(&project, staging.as_fd(), wanted, &download);
    // Close the file now, because a file that is open for writing cannot be executed. This must also happen before the lock is released:
    // once the temporary file has been renamed, another process may reuse its name.
    drop(download);
    let extracted = extracted.and_then(|(rows, is_new)| {
        finish(&project, staging.as_fd(), &rows, wanted)?;
        swap(&project, &wanted.version, is_new)
    });
    // If this fails, the leftovers are removed the next time the project is locked.
    let swept = project.remove_leftovers(STAGING);
    extracted.and(swept)
}

/// Makes a binary executable and syncs it to disk.
pub(super) fn seal(file: &File) -> rustix::io::Result<()> {
    fchmod(file, EXECUTABLE)?;
    fsync(file)
}

fn make_staging(project: &Locked) -> Result<OwnedFd, AgentError> {
    let failed = || project.failed("create a staging directory in");
    mkdirat(project.fd(), STAGING, Mode::RWXU).map_err(failed())?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(project.fd(), STAGING, flags, Mode::empty()).map_err(failed())
}

/// Fills `staging` with the new binaries and links to the version's existing binaries. Returns their rows, and true if the version is
/// new.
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
    let present = install_record::read(project, &wanted.version)?;
    if let Some(directory) = project.version(&wanted.version)? {
        for row in present.iter().flatten().filter(|it| !wanted.has(&it.name)) {
            // Skip a file that is missing or no longer executable.
            if install_record::open_program(directory.as_fd(), row)?.is_some() {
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
    install_record::write(staging, rows).map_err(AgentError::failed("write the install record"))?;
    fchmod(staging, EXECUTABLE)
        .and_then(|()| fsync(staging))
        .map_err(project.failed("install a version in"))
}

fn swap(project: &Locked, version: &str, is_new: bool) -> Result<(), AgentError> {
    let flags = if is_new { RenameFlags::NOREPLACE } else { RenameFlags::EXCHANGE };
    renameat_with(project.fd(), STAGING, project.fd(), version, flags)
        .map_err(project.failed("move the new version into place in"))?;
    fsync(project.fd()).map_err(project.failed("sync"))
}
