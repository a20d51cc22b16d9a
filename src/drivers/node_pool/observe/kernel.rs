//! Observation of a node's kernel modules and kernel settings.

use futures_util::future::try_join_all;
use host::messages::{FactsReply, FactsRequest, file};
use host::{Host, HostError};
use planner::node_pool::kernel::{MissingModules, SIGNS};
use planner::node_pool::paths;
use planner::node_pool::sysctl::{self, Overridden};

use crate::drivers::node_pool::perform::software::family;

/// Returns the modules that the host's kernel certainly neither has nor can load. A file that cannot be read proves nothing.
pub(crate) async fn missing_modules(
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

/// Returns the settings in the pool's sysctl file that are not in effect, or that another file overrides.
pub(crate) async fn overridden_settings(host: &Host) -> Result<Vec<Overridden>, HostError> {
    let directories = sysctl::DIRECTORIES.map(Into::into).into();
    let listing = host.facts(FactsRequest { directories, ..FactsRequest::default() });
    let (listing, own) = tokio::try_join!(listing, text(host, paths::SYSCTL.to_owned()))?;
    let needed = sysctl::parse(&own);
    let later = sysctl::later_files(listing.directories.iter().map(|it| it.names.as_slice()));
    let (values, texts) = tokio::try_join!(
        try_join_all(needed.iter().map(|it| text(host, it.path()))),
        try_join_all(later.iter().map(|it| text(host, it.clone())))
    )?;
    let files: Vec<_> = later.into_iter().zip(texts).collect();
    Ok(needed
        .into_iter()
        .zip(values)
        .filter_map(|(it, live)| Overridden::find(it, &live, &files))
        .collect())
}

/// Reads a text file. A file that is missing or cannot be read counts as empty.
async fn text(host: &Host, path: String) -> Result<String, HostError> {
    match host.read(&path, 0).await {
        Ok(file) => Ok(formats::text::decode(&file.content).into_owned()),
        Err(HostError::Failed { .. }) => Ok(String::new()),
        Err(lost) => Err(lost),
    }
}
