//! What distinguishes a machine from every other. A directory that stands for a host has an id of its own.

use rustix::fs::Mode;

use super::error::AgentError;
use super::facts::system;
use super::files::observe;
use super::files::owner::Owner;
use super::files::put::{Wanted, put};
use super::path_handle::Root;
use super::state;

/// Below the directory of the agent's state, in a root of its own.
const DIRECTORY: &str = "machine";
const FILE: &str = "id";
/// A UUID and a line feed.
const MOST_BYTES: u64 = 100;

/// The machine-id; empty when there is none yet.
pub(super) fn id(root: &Root) -> Result<String, AgentError> {
    if !root.is_own() {
        return Ok(system::optional("/etc/machine-id")?.trim().to_owned());
    }
    let Some(handle) = state::find(root, DIRECTORY, FILE)? else { return Ok(String::new()) };
    let (_, text) = observe::read(&handle, MOST_BYTES)?;
    Ok(String::from_utf8_lossy(&text).trim().to_owned())
}

/// Gives an id to a directory that has none. A machine gets its own when it is installed.
pub(super) fn ensure(root: &Root) -> Result<(), AgentError> {
    if !root.is_own() || !id(root)?.is_empty() {
        return Ok(());
    }
    let id = system::read("/proc/sys/kernel/random/uuid")?.replace('-', "");
    let handle = state::handle(root, DIRECTORY, FILE)?;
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
