//! The machine ID that uniquely identifies a host. A local host, whose root is a directory, gets a generated ID.

use rustix::fs::Mode;

use crate::error::AgentError;
use crate::host::facts::system;
use crate::host::files::observe;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::Root;
use crate::host::files::put::{Wanted, put};
use crate::host::state::directory;

/// The directory of a local host's ID, relative to the agent's state directory.
const DIRECTORY: &str = "machine";
const FILE: &str = "id";
/// The maximum size of the ID file, which holds a UUID and a line feed.
const MAX_BYTES: u64 = 100;

/// Returns the machine ID, or an empty string if there is none yet.
pub(crate) fn id(root: &Root) -> Result<String, AgentError> {
    if !root.is_own() {
        return Ok(system::optional("/etc/machine-id")?.trim().to_owned());
    }
    let Some(handle) = directory::find(root, DIRECTORY, FILE)? else { return Ok(String::new()) };
    let (_, text) = observe::read(&handle, MAX_BYTES)?;
    Ok(String::from_utf8_lossy(&text).trim().to_owned())
}

/// Generates an ID for a local host that has none. A real machine gets its ID when its operating system is installed.
pub(crate) fn ensure(root: &Root) -> Result<(), AgentError> {
    if !root.is_own() || !id(root)?.is_empty() {
        return Ok(());
    }
    let id = system::read("/proc/sys/kernel/random/uuid")?.replace('-', "");
    let handle = directory::handle(root, DIRECTORY, FILE)?;
    let mode = Mode::RUSR | Mode::WUSR;
    put(&handle, Wanted { content: id.as_bytes(), mode, owner: Owner::of_agent() })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_machine_id_once() {
        let [first, second] = [(); 2].map(|()| {
            let dir = tempfile::tempdir().unwrap();
            let root = Root::open(Some(dir.path())).unwrap();
            assert_eq!(id(&root).unwrap(), "");
            ensure(&root).unwrap();
            let given = id(&root).unwrap();
            ensure(&root).unwrap();
            assert_eq!(id(&root).unwrap(), given);
            given
        });
        assert!(first.len() == 32 && first != second, "{first} {second}");
    }
}
