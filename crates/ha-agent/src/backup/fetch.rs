//! Download of a snapshot from a store into a directory on this host.

use std::sync::Arc;

use agent_api::{FetchBackupReply, FetchBackupRequest};
use bytes::Bytes;
use formats::backup::{Found, Manifest, Selection, is_of};
use sha256::{Sha256, hex};
use tokio::sync::mpsc;

use super::calls::open;
use super::snapshot_dir::SnapshotDir;
use super::store::Store;
use crate::backup::partial_file::Part;
use crate::backup::snapshot::WAITING;
use crate::error::AgentError;
use crate::files::path_handle::{HostPath, Root};
use crate::server::change::{Host, JournaledChange};

/// Downloads a snapshot and verifies it against the digest in its manifest.
pub(crate) async fn fetch(
    host: &Arc<Host>,
    mut request: FetchBackupRequest,
) -> Result<FetchBackupReply, AgentError> {
    let claim = request.claim.take();
    let (name, path) = (request.name.clone(), HostPath::parse(&request.directory)?);
    if !is_of(&name, "", "") || name.contains('/') {
        return Err(AgentError::Invalid(format!("{name:?} is not a snapshot name")));
    }
    let journaled = JournaledChange::new(
        format!("download the snapshot {name} from a store into {path}"),
        &request,
    );
    let store = open(&request.store.unwrap_or_default())?;
    let at = Arc::clone(host);
    host.change(claim, journaled, async move { download(&at, &store, name, path).await }).await
}

async fn download(
    host: &Arc<Host>,
    store: &Store,
    name: String,
    path: HostPath,
) -> Result<FetchBackupReply, AgentError> {
    let found = store.find(&name).await?;
    let found =
        found.ok_or_else(|| AgentError::Refused(format!("{name} is not in the object store")))?;
    let counts = found.manifest.map_err(|why| AgentError::Refused(format!("{name}: {why}")));
    let manifest = counts?;
    let text = manifest.print().map_err(|it| AgentError::Refused(it.to_string()))?;
    let reply = |changed| FetchBackupReply { manifest: text.into(), changed };
    let own = manifest.clone();
    let begin = move |it: &Host| begin(&it.root, &path, &own);
    let Some((snapshot_dir, part)) = host.blocking(begin).await? else { return Ok(reply(false)) };
    let (sender, parts) = mpsc::channel(WAITING);
    let own = manifest.clone();
    let filling = host.blocking(move |it| fill(&it.root, &snapshot_dir, &part, parts, &own));
    let (sent, retained) = tokio::join!(store.fetch(&manifest, sender), filling);
    // Report a transfer error first, because an interrupted download also looks damaged.
    sent?;
    retained.map(|()| reply(true))
}

/// Creates the directory and a temporary file for the download. Returns `None` if the snapshot is already there.
fn begin(
    root: &Root,
    path: &HostPath,
    manifest: &Manifest,
) -> Result<Option<(SnapshotDir, Part)>, AgentError> {
    let snapshot_dir = SnapshotDir::make(root, path)?;
    let is_same = |found: &Found| found.manifest.as_ref().is_ok_and(|it| it == manifest);
    let Manifest { cluster, cluster_resource: resource, backup, .. } = manifest;
    if snapshot_dir.list(root, Selection { cluster, resource, backup })?.iter().any(is_same) {
        return Ok(None);
    }
    let part = snapshot_dir.part(&manifest.name, manifest.size)?;
    Ok(Some((snapshot_dir, part)))
}

fn fill(
    root: &Root,
    snapshot_dir: &SnapshotDir,
    part: &Part,
    pieces: mpsc::Receiver<Bytes>,
    manifest: &Manifest,
) -> Result<(), AgentError> {
    let mut digest = Sha256::new();
    part.fill(pieces, &manifest.name, |piece| {
        digest.update(piece);
        Ok(())
    })?;
    if hex(&digest.finalize()) != manifest.sha256 {
        let name = &manifest.name;
        return Err(AgentError::Refused(format!("{name} is damaged: its digest does not match")));
    }
    snapshot_dir.keep(root, part, manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_manifest_mismatch() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let path = HostPath::parse(b"/restored").unwrap();
        let manifest = Manifest {
            name: "p.n.1".to_owned(),
            cluster: "p".to_owned(),
            backup: "n".to_owned(),
            size: 4,
            sha256: hex(&Sha256::digest(b"data")),
            ..Manifest::empty()
        };
        let fetch = |parts: &[&'static str]| -> Result<bool, String> {
            let explain = |it| tonic::Status::from(it).message().to_owned();
            let begun = begin(&root, &path, &manifest).map_err(explain)?;
            let Some((snapshot_dir, part)) = begun else { return Ok(false) };
            let (sender, received) = mpsc::channel(8);
            for part in parts {
                sender.try_send(Bytes::from(*part)).unwrap();
            }
            drop(sender);
            fill(&root, &snapshot_dir, &part, received, &manifest).map(|()| true).map_err(explain)
        };
        for damaged in [&["da"][..], &["data", "x"], &["dete"], &[]] {
            assert_eq!(fetch(damaged).unwrap_err(), "p.n.1 is damaged: its digest does not match");
        }
        assert!(fetch(&["da", "ta"]).unwrap());
        assert!(!fetch(&[]).unwrap());
    }
}
