//! The search for system binaries, and the text for their exit status.

use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use crate::error::AgentError;

/// The directories that are searched for system binaries.
pub(crate) const DIRECTORIES: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Formats an exit status for messages.
pub(crate) fn describe(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => format!("ended by signal {signal}"),
        None => format!("exit status {}", status.code().unwrap_or_default()),
    }
}

/// Finds a system binary by name in [`DIRECTORIES`].
pub(crate) fn find(name: &str) -> Result<PathBuf, AgentError> {
    let found = find_in(&DIRECTORIES, name);
    found.ok_or_else(|| AgentError::Refused(format!("the binary {name} is not installed")))
}

/// Returns the first executable called `name` in `directories`.
pub(crate) fn find_in(directories: &[&str], name: &str) -> Option<PathBuf> {
    directories.iter().map(|it| Path::new(it).join(name)).find(|it| is_there(it))
}

fn is_there(path: &Path) -> bool {
    rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok()
}
