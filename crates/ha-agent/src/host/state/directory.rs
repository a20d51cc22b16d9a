//! The agent's persistent state directory, which holds lock generations, the journal and records.

use rustix::fs::Mode;

use crate::error::AgentError;
use crate::host::files::directory::{make, make_above};
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};

/// The state directory, which only its owner can access.
pub(crate) const DIRECTORY: &str = formats::service::AGENT_STATE;

/// Returns a handle for the file `name` in a subdirectory of the state directory, creating the subdirectory if needed. The caller must
/// have validated `name`.
pub(crate) fn handle(root: &Root, directory: &str, name: &str) -> Result<PathHandle, AgentError> {
    let top = HostPath::parse(DIRECTORY.as_bytes())?;
    let directory = HostPath::parse(format!("{DIRECTORY}/{directory}").as_bytes())?;
    if root.directory(&directory).is_err() {
        make_above(root, &top)?;
        for path in [&top, &directory] {
            make(&root.handle(path)?, Mode::RWXU, Owner::of_agent())?;
        }
    }
    root.handle(&directory.join(name.as_ref()))
}

/// Like [`handle`], but creates nothing and returns `None` if the subdirectory does not exist.
pub(crate) fn find(
    root: &Root,
    directory: &str,
    name: &str,
) -> Result<Option<PathHandle>, AgentError> {
    let directory = HostPath::parse(format!("{DIRECTORY}/{directory}").as_bytes())?;
    root.find(&directory.join(name.as_ref()))
}
