//! Directories for the backup's own use. They are inside the agent's state directory, which is local and closed to other users.

use std::os::fd::OwnedFd;

use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::state::directory::{DIRECTORY, handle};

/// Returns the path of the private directory `name`.
pub(super) fn private_path(name: &str) -> Result<HostPath, AgentError> {
    HostPath::parse(format!("{DIRECTORY}/{name}").as_bytes())
}

/// Opens the private directory `name`, creating it with mode 0700 if it is missing.
pub(super) fn private_directory(
    root: &Root,
    name: &str,
) -> Result<(OwnedFd, HostPath), AgentError> {
    // Resolving any file name in the directory creates the directory.
    handle(root, name, "file")?;
    let path = private_path(name)?;
    let directory = root.directory(&path).map_err(AgentError::failed(format!("open {path}")))?;
    Ok((directory, path))
}
