//! Upload of local snapshots to the store. A snapshot is deleted from disk once the store has it, and otherwise waits for a retry.

use std::sync::Arc;
use std::time::Duration;

use formats::backup::{
    Found, Keys, Manifest, Schedule, Selection, Settings, UnixSeconds, surplus, trusted_until,
    with_inherited,
};
use tokio::time::sleep;

use super::blocking;
use super::member::{connect, is_superseded, read_cover, record_cover, superseded_error};
use super::snapshot_dir::SnapshotDir;
use super::store::{Brought, Store};
use super::take::Outcome;
use crate::error::{AgentError, chain};
use crate::host::files::observe;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::log::log;
use crate::host::system::clock;

const MAX_KEYS: u64 = 64 << 10;
/// The delay between attempts to lock the snapshot directory.
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

/// Uploads all pending snapshots, newest first. Returns the result for each snapshot of the current cluster.
///
/// # Guarantees
/// A local snapshot is deleted only when the store has a snapshot of that name, including its data. Only after that are snapshots beyond
/// the retention removed from the store. If an upload fails, the reason is recorded in the backup directory.
pub(crate) async fn upload(
    root: &Arc<Root>,
    settings: &Settings,
    schedule: &Schedule,
) -> Result<Vec<(Manifest, Brought)>, AgentError> {
    let path = HostPath::parse(settings.directory.as_bytes())?;
    let at = Arc::clone(root);
    let Some(snapshot_dir) = blocking(move || SnapshotDir::open(&at, &path)).await? else {
        return Ok(Vec::new());
    };
    // The service and a client's backup call would otherwise upload the same snapshot at the same time.
    while !snapshot_dir.try_lock()? {
        sleep(LOCK_INTERVAL).await;
    }
    let snapshot_dir = Arc::new(snapshot_dir);
    let (at, dir, own) = (Arc::clone(root), Arc::clone(&snapshot_dir), settings.clone());
    // Also upload snapshots left by an earlier cluster of the same name.
    let all =
        blocking(move || dir.list(&at, Selection { resource: "", ..own.selection() })).await?;
    let mut waiting: Vec<_> = all.into_iter().filter(|it| it.manifest.is_ok()).collect();
    waiting.reverse();
    let done = upload_waiting(root, settings, schedule, &snapshot_dir, waiting).await;
    let why = done.as_ref().err().map(|it| chain(it));
    let at = Arc::clone(root);
    blocking(move || snapshot_dir.note(&at, why.as_deref())).await?;
    done
}

/// Brings a new unscheduled snapshot to its destination, and returns its manifest with the name that it has there.
pub(crate) async fn deliver(
    root: &Arc<Root>,
    settings: &Settings,
    schedule: &Schedule,
    taken: Outcome,
) -> Result<Manifest, AgentError> {
    let manifest = match taken {
        Outcome::Stored(manifest) => manifest,
        Outcome::SetAside(error) => return Err(error),
        Outcome::OnOtherHost => {
            return Err(AgentError::Refused("another host has a newer snapshot".to_owned()));
        }
    };
    if settings.store.is_none() {
        return Ok(*manifest);
    }
    Box::pin(upload(root, settings, schedule)).await?;
    let store = open(root, settings).await?;
    // A problem of future snapshots is no reason to stop an upgrade.
    if manifest.before_upgrade.is_none() {
        Box::pin(store.try_parts(&manifest)).await?;
    }
    // The service may have been the first to upload the snapshot, so the result above need not include it.
    store.locate(&manifest).await
}

async fn upload_waiting(
    root: &Arc<Root>,
    settings: &Settings,
    schedule: &Schedule,
    snapshot_dir: &Arc<SnapshotDir>,
    waiting: Vec<Found>,
) -> Result<Vec<(Manifest, Brought)>, AgentError> {
    // Do not contact the store if there is nothing to upload.
    if waiting.is_empty() {
        return Ok(Vec::new());
    }
    let is_superseded =
        async { is_superseded(&connect(root, settings).await?.api, settings).await };
    // Without a quorum that is not known. The snapshots are then uploaded, because a restore may need them, but none is deleted.
    let is_superseded = Box::pin(is_superseded).await.ok();
    if is_superseded == Some(true) {
        return Err(superseded_error("it uploads no snapshot"));
    }
    let store = open(root, settings).await?;
    let covered = Box::pin(read_cover(root, settings)).await.ok().and_then(|it| it.1);
    let (mut uploaded, mut refused) = (Vec::new(), None);
    for found in waiting {
        let Ok(manifest) = found.manifest.clone() else { continue };
        let (at, own) = (Arc::clone(snapshot_dir), manifest.clone());
        // The retention may have deleted this snapshot since the listing.
        let Some(data) = blocking(move || at.data(&own)).await? else { continue };
        let brought = match store.upload(data, &manifest).await {
            Ok(brought) => brought,
            // This error concerns only this snapshot, so continue with the others.
            Err(error @ AgentError::Refused(_)) => {
                refused.get_or_insert(error);
                continue;
            }
            Err(error) => return Err(error),
        };
        match &brought {
            Brought::Stored(name) => log(&format!("uploaded {name} to the object store")),
            Brought::OnOtherHost => {
                log(&format!("another host has already uploaded {}", manifest.name));
            }
        }
        // A snapshot of an earlier cluster does not cover a slot of the current cluster.
        if manifest.cluster_resource == settings.cluster.resource {
            if brought != Brought::OnOtherHost {
                record_cover(root, settings, &manifest).await;
            }
            uploaded.push((manifest, brought));
        }
        let at = Arc::clone(snapshot_dir);
        blocking(move || at.forget(&found)).await?;
    }
    // The credentials may not permit deletes. That is not an error: the surplus snapshots remain.
    if is_superseded.is_some()
        && let Err(error) = tidy(&store, settings, schedule, covered).await
    {
        log(&format!("cannot delete old snapshots from the object store: {}", chain(&error)));
    }
    refused.map_or(Ok(uploaded), Err)
}

/// Applies the retention to the store. `covered` is the latest time that was covered before the uploads.
async fn tidy(
    store: &Store,
    settings: &Settings,
    schedule: &Schedule,
    covered: Option<UnixSeconds>,
) -> Result<(), AgentError> {
    let of = settings.selection();
    let all = with_inherited(store.list(of.of_any_resource()).await?, of.resource);
    let trusted = trusted_until(schedule, covered, clock::seconds());
    store.forget(surplus(&settings.retention, schedule, &all, trusted).collect()).await
}

/// Creates the client for the store in the settings.
pub(crate) async fn open(root: &Arc<Root>, settings: &Settings) -> Result<Store, AgentError> {
    let store = settings.store.clone();
    let store =
        store.ok_or_else(|| AgentError::Invalid("no object store is configured".to_owned()))?;
    let keys = match store.keys {
        Some(path) => {
            let at = Arc::clone(root);
            Some(blocking(move || read(&at, &path)).await?)
        }
        None => None,
    };
    Store::open(store.bucket, keys)
}

fn read(root: &Root, path: &str) -> Result<Keys, AgentError> {
    let at = HostPath::parse(path.as_bytes())?;
    let text = observe::read(&root.handle(&at)?, MAX_KEYS)?.1;
    Keys::parse(&text).map_err(|it| AgentError::Refused(format!("{path}: {it}")))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test has files of its own")]
mod tests {
    use std::fs;

    use formats::backup;

    use super::*;
    use crate::host::backup::fake_bucket::{bucket, keys, service};
    use crate::host::backup::snapshot_dir::tests::{Fixture, settings};

    #[tokio::test]
    async fn waits_for_running_upload() {
        let at = Fixture::new();
        let (settings, schedule) = settings();
        assert!(at.snapshot_dir.try_lock().unwrap());
        let mut second = Box::pin(upload(&at.root, &settings, &schedule));
        assert!(tokio::time::timeout(LOCK_INTERVAL * 3, &mut second).await.is_err());
        drop(at.snapshot_dir);
        assert!(second.await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn keeps_refused_snapshot() {
        let (endpoint, _) = service(|_| (404, "<Error><Code>NoSuchKey</Code></Error>")).await;
        let at = Fixture::new();
        at.keep("p.n.1").unwrap();
        // The size is unchanged, so only the digest reveals the damage.
        fs::write(at.dir.path().join("srv/backups/p.n.1.db.zst"), "dada").unwrap();
        fs::write(at.dir.path().join("keys"), keys().print().unwrap()).unwrap();
        let (mut settings, schedule) = settings();
        let (bucket, keys) = (bucket(&endpoint), Some("/keys".to_owned()));
        settings.store = Some(backup::Store { bucket, keys });
        let refused = upload(&at.root, &settings, &schedule).await.unwrap_err();
        assert_eq!(refused.to_string(), "p.n.1 is damaged on this host: its digest does not match");
        assert_eq!(at.listed(), ["p.n.1"]);
    }
}
