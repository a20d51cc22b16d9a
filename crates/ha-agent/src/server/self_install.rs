//! Installation of a permanent copy of the agent's binary, for services that outlive the client's session.
#![expect(clippy::disallowed_methods, reason = "reads its own program")]

use std::sync::Arc;

use agent_api::{InstallAgentReply, InstallAgentRequest};
use rustix::fs::Mode;

use crate::error::AgentError;
use crate::host::files::directory;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::put::{Wanted, put};
use crate::server::change::{Host, JournaledChange};

/// The running binary, even if its file has been replaced or removed since the process started.
const PROGRAM: &str = "/proc/self/exe";

/// Copies the running agent binary to the requested path.
pub(crate) async fn install_agent(
    host: &Arc<Host>,
    mut request: InstallAgentRequest,
) -> Result<InstallAgentReply, AgentError> {
    let (claim, path) = (request.claim.take(), HostPath::parse(&request.path)?);
    let journaled = JournaledChange::new(format!("place the agent at {path}"), &request);
    let changed = host.change_files(claim, journaled, move |root| install(root, &path)).await?;
    Ok(InstallAgentReply { changed })
}

/// Writes the running binary to `path`. Returns true if that changed the file.
fn install(root: &Root, path: &HostPath) -> Result<bool, AgentError> {
    let content =
        std::fs::read(PROGRAM).map_err(AgentError::failed("read the agent's own binary"))?;
    directory::make_above(root, path)?;
    let mode = Mode::RWXU | Mode::RGRP | Mode::XGRP | Mode::ROTH | Mode::XOTH;
    put(&root.handle(path)?, Wanted { content: &content, mode, owner: Owner::of_agent() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn installs_running_binary() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let path = HostPath::parse(b"/usr/lib/x/ha-agent").unwrap();
        assert!(install(&root, &path).unwrap());
        assert!(!install(&root, &path).unwrap());
        let installed = std::fs::read(dir.path().join("usr/lib/x/ha-agent")).unwrap();
        assert!(installed == std::fs::read(PROGRAM).unwrap());
    }
}
