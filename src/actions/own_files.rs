//! Directories of an object in which other binaries and people may have put files of their own.

use host::{HostError, Locked};

/// Names of files that an agent was writing when it was killed begin so.
const UNFINISHED: &str = ".ha-agent-";

/// Removes what is ours in a directory, by its name, and the directory if nothing else is in it.
///
/// # Errors
/// As the calls that it is made of.
pub async fn remove_own_files(
    host: &Locked,
    directory: &str,
    is_own: fn(&str) -> bool,
) -> Result<(), HostError> {
    let all = host.names(directory).await?;
    let (own, others): (Vec<_>, Vec<_>) =
        all.iter().partition(|it| it.starts_with(UNFINISHED) || is_own(it));
    if others.is_empty() {
        return host.remove(directory, true).await.map(drop);
    }
    tracing::info!(host = %host.name(), directory, ?others, "files of others are kept");
    for name in own {
        host.remove(&format!("{directory}/{name}"), true).await?;
    }
    Ok(())
}
