//! Observation of the kernel modules of a new node.

use host::messages::{FactsReply, FactsRequest, file};
use host::{Host, HostError};
use planner::node_pool::kernel::{MissingModules, SIGNS};

use super::software::family;

/// Returns the modules that the host's kernel certainly neither has nor can load. A file that cannot be read proves nothing.
pub(super) async fn missing_modules(
    host: &Host,
    reply: &FactsReply,
) -> Result<Option<MissingModules>, HostError> {
    let files = SIGNS.into_iter().map(Into::into).collect();
    let signs = host.facts(FactsRequest { files, ..FactsRequest::default() }).await?;
    let is_active = SIGNS.map(|path| {
        signs.files.iter().any(|it| it.path == path && it.kind() != file::Kind::Absent)
    });
    if is_active == [true; 3] {
        return Ok(None);
    }
    let mut lists = Vec::new();
    for name in ["modules.dep", "modules.builtin"] {
        match host.read(&format!("/lib/modules/{}/{name}", reply.kernel), 0).await {
            Ok(list) => lists.push(String::from_utf8_lossy(&list.content).into_owned()),
            Err(HostError::Failed { .. }) => return Ok(None),
            Err(lost) => return Err(lost),
        }
    }
    Ok(MissingModules::find(is_active, &lists[0], &lists[1], family(reply)))
}
