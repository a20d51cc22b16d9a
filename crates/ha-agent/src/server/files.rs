//! Handlers of the file calls. Each validates its request, and makes any change under the client's lock.

use std::sync::Arc;

use agent_api::{
    MakeDirectoryReply, MakeDirectoryRequest, MoveAsideReply, MoveAsideRequest, PutReply,
    PutRequest, ReadReply, ReadRequest, RemoveReply, RemoveRequest,
};
use rustix::fs::Mode;

use crate::error::AgentError;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::put::Wanted;
use crate::host::files::{
    directory, move_aside, observe, put as files_put, remove as files_remove, tree_owner,
};
use crate::server::change::{Host, JournaledChange};

/// The maximum size of a file that fits into one message.
const MAX_FILE_BYTES: u64 = 16 << 20;

fn mode(bits: u32) -> Result<Mode, AgentError> {
    if bits == 0 || bits > 0o7777 {
        return Err(AgentError::Invalid(format!("{bits:o} is not a file mode")));
    }
    Ok(Mode::from_raw_mode(bits))
}

pub(crate) async fn put(host: &Arc<Host>, mut request: PutRequest) -> Result<PutReply, AgentError> {
    let claim = request.claim.take();
    let (path, mode) = (HostPath::parse(&request.path)?, mode(request.mode)?);
    let journaled = JournaledChange::new(format!("put {path}"), &request);
    let work = move |root: &Root| {
        let owner = Owner::named(root, &request.user, &request.group)?;
        files_put::put(&root.handle(&path)?, Wanted { content: &request.content, mode, owner })
    };
    Ok(PutReply { changed: host.change_files(claim, journaled, work).await? })
}

/// Returns a file's metadata and content. A missing file is reported as absent, not as an error.
pub(crate) async fn read(host: &Arc<Host>, request: ReadRequest) -> Result<ReadReply, AgentError> {
    let ReadRequest { path, limit, head } = request;
    let parsed = HostPath::parse(&path)?;
    let limit = if limit == 0 { MAX_FILE_BYTES } else { limit.min(MAX_FILE_BYTES) };
    let work = move |host: &Host| match host.root.find(&parsed)? {
        Some(handle) if head => observe::read_head(&handle, limit),
        Some(handle) => observe::read(&handle, limit),
        None => Ok((observe::describe(&host.root, &path), Vec::new())),
    };
    let (file, content) = host.blocking(work).await?;
    Ok(ReadReply { file: Some(file), content: content.into() })
}

pub(crate) async fn remove(
    host: &Arc<Host>,
    mut request: RemoveRequest,
) -> Result<RemoveReply, AgentError> {
    let (claim, path) = (request.claim.take(), HostPath::parse(&request.path)?);
    let journaled = JournaledChange::new(format!("remove {path}"), &request);
    let work = move |root: &Root| match root.find(&path)? {
        Some(handle) => files_remove::remove(&handle, request.tree),
        None => Ok(false),
    };
    Ok(RemoveReply { changed: host.change_files(claim, journaled, work).await? })
}

pub(crate) async fn move_aside(
    host: &Arc<Host>,
    mut request: MoveAsideRequest,
) -> Result<MoveAsideReply, AgentError> {
    let (claim, path) = (request.claim.take(), HostPath::parse(&request.path)?);
    let journaled =
        JournaledChange::new(format!("move {path} aside as {}", request.label), &request);
    let work = move |root: &Root| match root.find(&path)? {
        Some(handle) => move_aside::move_aside(&handle, &request.label),
        None => Ok((false, None)),
    };
    let (changed, path) = host.change_files(claim, journaled, work).await?;
    let path = path.map(|it| it.bytes().to_vec()).unwrap_or_default().into();
    Ok(MoveAsideReply { changed, path })
}

pub(crate) async fn make_directory(
    host: &Arc<Host>,
    mut request: MakeDirectoryRequest,
) -> Result<MakeDirectoryReply, AgentError> {
    let claim = request.claim.take();
    let (path, mode) = (HostPath::parse(&request.path)?, mode(request.mode)?);
    let journaled = JournaledChange::new(format!("make the directory {path}"), &request);
    let work = move |root: &Root| {
        let owner = Owner::named(root, &request.user, &request.group)?;
        if request.parents {
            directory::make_above(root, &path)?;
        }
        let is_changed = directory::make(&root.handle(&path)?, mode, owner)?;
        Ok(request.tree && tree_owner::correct(root, &path, owner)? || is_changed)
    };
    Ok(MakeDirectoryReply { changed: host.change_files(claim, journaled, work).await? })
}
