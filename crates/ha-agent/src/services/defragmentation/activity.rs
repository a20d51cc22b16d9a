//! Reading and writing the activity file of the defragmentation service.

use std::io;

use formats::defragmentation::{Activity, Settings, activity_path};
use rustix::fs::Mode;

use crate::error::AgentError;
use crate::host::files::observe;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};
use crate::host::files::put::{Wanted, put};

const MAX_BYTES: u64 = 64 << 10;

fn handle(root: &Root, settings: &Settings) -> Result<PathHandle, AgentError> {
    root.handle(&HostPath::parse(activity_path(&settings.cluster).as_bytes())?)
}

/// Returns the activity of this host. A damaged file counts as empty, so that it does not keep etcd read-only.
pub(super) fn read(root: &Root, settings: &Settings) -> Result<Activity, AgentError> {
    let (_, text) = observe::read(&handle(root, settings)?, MAX_BYTES)?;
    Ok(serde_json::from_slice(&text).unwrap_or_default())
}

/// Applies `change` to the file. Writes nothing if the activity stays the same.
pub(super) fn record(
    root: &Root,
    settings: &Settings,
    change: impl FnOnce(&mut Activity),
) -> Result<(), AgentError> {
    let before = read(root, settings)?;
    let mut after = before.clone();
    change(&mut after);
    if after == before {
        return Ok(());
    }
    let content = serde_json::to_vec(&after).map_err(io::Error::other);
    let content = content.map_err(AgentError::failed("encode the activity"))?;
    let wanted =
        Wanted { content: &content, mode: Mode::RUSR | Mode::WUSR, owner: Owner::of_agent() };
    put(&handle(root, settings)?, wanted).map(drop)
}
