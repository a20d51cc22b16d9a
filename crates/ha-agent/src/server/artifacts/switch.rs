//! Switching of a project's current version, and removal of unused versions.

use std::os::fd::AsFd as _;

use rustix::fs::{AtFlags, RenameFlags, fsync, renameat, renameat_with, symlinkat, unlinkat};
use rustix::io::Errno;

use super::install_record;
use super::project::Project;
use super::request::{self, CURRENT};
use crate::error::AgentError;
use crate::host::files::path_handle::Root;

const NEW_LINK: &str = ".ha-agent-current";
const REMOVED: &str = ".ha-agent-removed";

/// Atomically points the `current` symlink to a version. Returns true if the link changed.
///
/// # Errors
/// Fails if the version is not installed, or if one of its files has been modified, because that file would be executed next.
pub(super) fn switch(root: &Root, project: &str, version: &str) -> Result<bool, AgentError> {
    request::version(version)?;
    let absent = || AgentError::Refused(format!("{project} {version} is not installed"));
    let project = Project::find(root, project)?.ok_or_else(absent)?.lock()?;
    let rows = install_record::read(&project, version)?.ok_or_else(absent)?;
    let directory = project.version(version)?.ok_or_else(absent)?;
    for row in &rows {
        if !install_record::is_intact(directory.as_fd(), row)? {
            let path = project.path().join(version.as_ref()).join(row.name.as_ref());
            return Err(AgentError::Refused(format!(
                "{path} was modified or removed after its installation"
            )));
        }
    }
    if project.current()?.as_deref() == Some(version) {
        return Ok(false);
    }
    let failed = || project.failed("switch the version in");
    symlinkat(version, project.fd(), NEW_LINK).map_err(failed())?;
    if let Err(error) = renameat(project.fd(), NEW_LINK, project.fd(), CURRENT) {
        // Report the rename error. If the removal fails too, a later cleanup removes the link.
        let _ = unlinkat(project.fd(), NEW_LINK, AtFlags::empty());
        return Err(failed()(error));
    }
    fsync(project.fd()).map_err(failed())?;
    Ok(true)
}

/// Removes a version. Returns true if it existed.
///
/// # Errors
/// Fails if the version is the current one, or if the current version cannot be determined.
pub(super) fn remove(root: &Root, project: &str, version: &str) -> Result<bool, AgentError> {
    request::version(version)?;
    let Some(project) = Project::find(root, project)? else { return Ok(false) };
    let project = project.lock()?;
    if project.current()?.as_deref() == Some(version) {
        let path = project.path().join(version.as_ref());
        return Err(AgentError::Refused(format!("{path} is the current version")));
    }
    let failed = || project.failed("remove a version from");
    // Rename first, so that a partly deleted version is never visible.
    match renameat_with(project.fd(), version, project.fd(), REMOVED, RenameFlags::NOREPLACE) {
        Err(Errno::NOENT) => return Ok(false),
        renamed => renamed.map_err(failed())?,
    }
    project.remove_leftovers(REMOVED)?;
    fsync(project.fd()).map_err(failed())?;
    Ok(true)
}
