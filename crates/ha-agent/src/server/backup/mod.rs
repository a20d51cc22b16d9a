//! The client's backup calls: taking an unscheduled snapshot, listing snapshots, and deleting them.

mod fetch;
mod save;

use std::sync::Arc;

use agent_api::{
    BackUpReply, BackUpRequest, Backup, ForgetBackupsReply, ForgetBackupsRequest, ListBackupsReply,
    ListBackupsRequest, ObjectStore,
};
use formats::backup::{Bucket, Found, Keys, Manifest, Selection, Settings, Upgrade};

use crate::error::{AgentError, chain};
use crate::host::backup::drill;
use crate::host::backup::report::Reporter;
use crate::host::backup::snapshot_dir::{SnapshotDir, find_disk};
use crate::host::backup::store::Store;
use crate::host::backup::take::{keep, request};
use crate::host::backup::upload::deliver;
use crate::host::files::observe;
use crate::host::files::path_handle::HostPath;
use crate::server::change::{Host, JournaledChange};

pub(super) use self::fetch::fetch;
pub(super) use self::save::save;
use crate::host::system::clock;
use crate::host::system::program::ended;

const MAX_SETTINGS: u64 = 1 << 20;

/// Takes a snapshot now, using the given settings file, and uploads it if the settings name a store. On request, also runs a
/// restore drill with that snapshot.
pub(crate) async fn back_up(
    host: &Arc<Host>,
    mut request: BackUpRequest,
) -> Result<BackUpReply, AgentError> {
    let claim = request.claim.take();
    let path = HostPath::parse(&request.settings)?;
    let journaled = JournaledChange::new(format!("take a snapshot with {path}"), &request);
    let (at, with_drill) = (Arc::clone(host), request.drill);
    let upgrade = (!request.upgraded.is_empty()).then(|| Upgrade {
        control_plane: request.upgraded.clone(),
        from_minor: request.upgraded_from.try_into().unwrap_or(u16::MAX),
    });
    let work = async move {
        let from = path.clone();
        let read = move |agent: &Host| {
            let text = observe::read(&agent.root.handle(&from)?, MAX_SETTINGS)?.1;
            Settings::parse(&text).map_err(|it| AgentError::Refused(format!("{from}: {it}")))
        };
        let (settings, schedule) = at.blocking(read).await?;
        let reporter = Reporter { root: &at.root, settings: &settings, schedule: &schedule };
        let manifest = tokio::select! {
            taken = Box::pin(take_now(reporter, with_drill, upgrade)) => taken?,
            () = ended(Some(at.life.ending())) => {
                let why = "the snapshot was aborted because the agent is shutting down; if it was complete, it stays on its host";
                return Err(AgentError::Refused(why.to_owned()));
            }
        };
        let text = manifest.print().map_err(|it| AgentError::Refused(it.to_string()))?;
        Ok(BackUpReply { manifest: text.into() })
    };
    host.change(claim, journaled, work).await
}

/// Takes an unscheduled snapshot, and records the result.
async fn take_now(
    reporter: Reporter<'_>,
    with_drill: bool,
    upgrade: Option<Upgrade>,
) -> Result<Manifest, AgentError> {
    let Reporter { root, settings, schedule } = reporter;
    if with_drill {
        return Box::pin(drill::requested(reporter)).await;
    }
    let began = clock::now();
    let stored = async {
        let mut received = Box::pin(request(root, settings, schedule, None, None)).await?;
        received.manifest.before_upgrade = upgrade;
        let taken = Box::pin(keep(root, settings, schedule, received)).await?;
        deliver(root, settings, schedule, taken).await
    };
    let stored = stored.await;
    match &stored {
        Ok(manifest) => reporter.snapshot_stored(manifest, began).await,
        Err(error) => reporter.snapshot_failed(&chain(error)).await,
    }
    stored
}

/// Lists the snapshots in a backup directory or in a store.
pub(crate) async fn list(
    host: &Arc<Host>,
    request: ListBackupsRequest,
) -> Result<ListBackupsReply, AgentError> {
    if let Some(store) = &request.store {
        let found = open(store)?.list(meant(&request)).await?;
        return Ok(reported(found, String::new()));
    }
    let observation = move |host: &Host| {
        let (root, path) = (&host.root, HostPath::parse(&request.directory)?);
        find_disk(root, &path)?;
        let Some(snapshot_dir) = SnapshotDir::open(root, &path)? else {
            return Ok(ListBackupsReply::default());
        };
        let found = snapshot_dir.list(root, meant(&request))?;
        Ok(reported(found, snapshot_dir.noted(root)?))
    };
    host.blocking(observation).await
}

fn meant(request: &ListBackupsRequest) -> Selection<'_> {
    let ListBackupsRequest { cluster, cluster_resource: resource, name: backup, .. } = request;
    Selection { cluster, resource, backup }
}

/// Removes all snapshots of one backup from a store.
pub(crate) async fn forget(
    host: &Arc<Host>,
    mut request: ForgetBackupsRequest,
) -> Result<ForgetBackupsReply, AgentError> {
    let claim = request.claim.take();
    let (cluster, name) = (request.cluster.clone(), request.name.clone());
    let resource = request.cluster_resource.clone();
    if [&cluster, &name, &resource].iter().any(|it| it.is_empty()) {
        return Err(AgentError::Invalid(
            "a request may remove only the snapshots of one backup".to_owned(),
        ));
    }
    let what = format!("remove the snapshots {name} of {cluster} from a store");
    let journaled = JournaledChange::new(what, &request);
    let store = open(&request.store.unwrap_or_default())?;
    let work = async move {
        let of = Selection { cluster: &cluster, resource: &resource, backup: &name };
        let all = store.list(of).await?;
        store.forget(all.iter().collect()).await?;
        Ok(ForgetBackupsReply { count: u32::try_from(all.len()).unwrap_or(u32::MAX) })
    };
    host.change(claim, journaled, work).await
}

fn open(store: &ObjectStore) -> Result<Store, AgentError> {
    let invalid =
        |it: &dyn std::fmt::Display| AgentError::Invalid(format!("invalid object store: {it}"));
    let bucket = Bucket::parse(&store.bucket).map_err(|it| invalid(&it))?;
    let keys = (!store.keys.is_empty()).then(|| Keys::parse(&store.keys)).transpose();
    Store::open(bucket, keys.map_err(|it| invalid(&it))?)
}

fn reported(found: Vec<Found>, waits: String) -> ListBackupsReply {
    let backup = |it: Found| {
        let (manifest, error) = match it.manifest {
            Ok(manifest) => match manifest.print() {
                Ok(text) => (text, String::new()),
                Err(error) => (String::new(), error.to_string()),
            },
            Err(error) => (String::new(), error),
        };
        let files = it.files.into_keys().collect();
        Backup { name: it.name, files, manifest: manifest.into(), error }
    };
    ListBackupsReply { backups: found.into_iter().map(backup).collect(), waits }
}
