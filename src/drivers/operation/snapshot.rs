//! A snapshot outside the schedule of a backup, and its copy on this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use formats::backup::{Manifest, Settings};
use host::{Download, HostError, Locked};
use planner::operation::{Refusal, Role};
use serde::Serialize;
use sha256::{Sha256, hex};

use super::view::View;
use super::{Cluster, Outcome};
use crate::drivers::backup::{RunConfig, backups_of, keeps_own_snapshots, settings_path, store_on};
use crate::drivers::local_file::{NewFile, replace_file};
use crate::engine::{Fleet, FleetKey, Run, Stopped, chain};

/// The directory of a host through which a snapshot passes on its way from an object store to this machine.
const STAGING: &str = "/var/lib/ha/snapshot-copy";

/// The snapshot to take.
#[derive(Clone, Debug, Default)]
pub struct SnapshotRequest {
    /// The name of the backup. It may be omitted if the cluster has only one.
    pub backup: Option<String>,
    /// The file on this machine to copy the snapshot to. It must not exist.
    pub output: Option<PathBuf>,
}

/// A verified snapshot.
#[derive(Clone, Debug, Serialize)]
pub struct Snapshot {
    /// The name by which `restore.snapshot` selects it.
    pub name: String,
    /// Its file on a host, or its object store.
    pub place: String,
    /// The latest etcd revision in it.
    pub revision: u64,
    /// The size of its file in bytes.
    pub size: u64,
    /// The SHA-256 of its file, in hexadecimal.
    pub sha256: String,
    /// True if the file is encrypted with age.
    pub encrypted: bool,
    /// The copy on this machine.
    pub file: Option<PathBuf>,
}

/// A snapshot on the host that has taken it.
struct Taken {
    host: Locked,
    settings: Settings,
    manifest: Manifest,
    /// True if the snapshot is on this host only, and the other hosts keep their own.
    is_own: bool,
}

/// Takes a snapshot on the first host that can, and adds it to `outcome`. If each host keeps its own snapshots, the others take one too.
pub(super) async fn take(
    cluster: &Cluster,
    request: &SnapshotRequest,
    fleet: &mut Fleet,
    run: &Run,
    outcome: &mut Outcome,
) -> Result<(), Stopped> {
    let (title, hosts) = choose_backup(cluster, request.backup.as_deref(), fleet).await?;
    let mut first_failure = None;
    for key in hosts {
        if run.cancelled.is_cancelled() {
            return Err(Stopped::Cancelled { after: outcome.steps.last().cloned() });
        }
        let step = format!("take a snapshot on {key}, and verify it");
        run.progress.report(&step);
        let taken = match fleet.one(&key, async |_, host| take_on(host, &title).await).await {
            Ok(Some(taken)) => taken,
            Ok(None) => continue,
            Err(source) => {
                run.progress.report(chain(&source));
                first_failure.get_or_insert(Stopped::Host { step, source });
                continue;
            }
        };
        outcome.steps.push(step);
        if outcome.snapshot.is_some() {
            continue;
        }
        let snapshot = outcome.snapshot.insert(taken.describe(key.as_str()));
        if let Some(path) = &request.output {
            let step = format!("copy the snapshot to {}", path.display());
            run.progress.report(&step);
            let copied = taken.copy_to(path, run).await;
            if run.cancelled.is_cancelled() && copied.is_err() {
                return Err(Stopped::Cancelled { after: outcome.steps.last().cloned() });
            }
            copied.map_err(|source| Stopped::Host { step: step.clone(), source })?;
            snapshot.file = Some(path.clone());
            outcome.steps.push(step);
        }
        if !taken.is_own {
            break;
        }
    }
    if outcome.snapshot.is_some() {
        return Ok(());
    }
    Err(first_failure.unwrap_or_else(|| Stopped::Refused(Box::new(Refusal::NoHostAnswers))))
}

/// Returns the title of the backup, and the hosts to try in order. A member without a quorum may have old data, so it comes last.
async fn choose_backup(
    cluster: &Cluster,
    wanted: Option<&str>,
    fleet: &Fleet,
) -> Result<(String, Vec<FleetKey>), Stopped> {
    let refused = |refusal: Refusal| Stopped::Refused(Box::new(refusal));
    let parts = cluster.subjects(Some(Role::Etcd));
    let part = parts.first().ok_or_else(|| refused(Refusal::NoHostAnswers))?;
    let prefix = RunConfig::called(part.name.as_str(), "");
    let mut backups = backups_of(fleet, part.name.as_str()).await.map_err(Stopped::StateUnknown)?;
    // Another etcd cluster of this name may run on the hosts of the other layers.
    backups.retain(|_, hosts| {
        hosts.retain(|host| part.hosts.contains(host.as_str()));
        !hosts.is_empty()
    });
    let by_name: BTreeMap<&str, &Vec<FleetKey>> = backups
        .iter()
        .map(|(title, hosts)| (title.strip_prefix(&prefix).unwrap_or(title), hosts))
        .collect();
    let matching: Vec<_> =
        by_name.iter().filter(|(name, _)| wanted.is_none_or(|it| it == **name)).collect();
    let [(name, hosts)] = matching[..] else {
        let found = by_name.keys().map(|name| (*name).to_owned()).collect();
        return Err(refused(Refusal::WhichBackup { layer: part.title(), found }));
    };
    let view = View::observe(cluster).await;
    let is_reliable = |host: &FleetKey| {
        view.layers
            .iter()
            .any(|layer| layer.name == part.title() && layer.reliable.contains(host.as_str()))
    };
    let mut hosts = (*hosts).clone();
    hosts.sort_by_key(|host| !is_reliable(host));
    Ok((format!("{prefix}{name}"), hosts))
}

async fn take_on(host: Locked, title: &str) -> Result<Taken, HostError> {
    let path = settings_path(title);
    let (settings, _) = Settings::parse(&host.read(&path, 0).await?.content)
        .map_err(|error| failed(&host, format!("read {path}"), chain(&error)))?;
    let is_own = keeps_own_snapshots(&host, title).await?;
    let manifest = serde_json::from_slice(&host.back_up(&path, false).await?).map_err(|error| {
        failed(&host, "read the manifest of the snapshot".to_owned(), chain(&error))
    })?;
    Ok(Taken { host, settings, manifest, is_own })
}

fn failed(host: &Locked, call: String, reason: String) -> HostError {
    HostError::Failed { host: host.name().clone(), call, reason }
}

impl Taken {
    fn describe(&self, key: &str) -> Snapshot {
        let manifest = &self.manifest;
        let place = match &self.settings.store {
            Some(store) => format!("the bucket {}", store.bucket.name),
            None => format!("{}/{} on {key}", self.settings.directory, manifest.file()),
        };
        Snapshot {
            name: manifest.name.clone(),
            place,
            revision: manifest.revision,
            size: manifest.size,
            sha256: manifest.sha256.clone(),
            encrypted: manifest.is_encrypted(),
            file: None,
        }
    }

    /// Copies the stored file. With an object store it takes the uploaded object, which also proves that it can be read.
    async fn copy_to(&self, path: &Path, run: &Run) -> Result<(), HostError> {
        let Self { host, settings, manifest, .. } = self;
        let Some(store) = &settings.store else {
            let download =
                host.download(&format!("{}/{}", settings.directory, manifest.file())).await?;
            return self.save(download, path, run).await;
        };
        let store = store_on(host, store).await?;
        let copied = async {
            host.fetch_backup(store, &manifest.name, STAGING).await?;
            self.save(host.download(&format!("{STAGING}/{}", manifest.file())).await?, path, run)
                .await
        };
        copied.await.and(host.remove(STAGING, true).await.map(drop))
    }

    /// Writes a download to `path`, and the manifest next to it. The file appears only if it has the digest in the manifest.
    async fn save(&self, mut download: Download, path: &Path, run: &Run) -> Result<(), HostError> {
        let fail = |reason: String| {
            failed(&self.host, format!("copy the snapshot to {}", path.display()), reason)
        };
        let mut file = NewFile::begin(path).map_err(|error| fail(error.to_string()))?;
        let mut digest = Sha256::new();
        while let Some(part) = download.next_part().await? {
            if run.cancelled.is_cancelled() {
                return Err(fail("the copy was interrupted".to_owned()));
            }
            digest.update(&part);
            file.append(&part).map_err(|error| fail(error.to_string()))?;
        }
        if hex(&digest.finalize()) != self.manifest.sha256 {
            return Err(fail(
                "the copy does not have the SHA-256 in the snapshot's manifest".to_owned(),
            ));
        }
        let manifest = self.manifest.print().map_err(|error| fail(error.to_string()))?;
        replace_file(&Manifest::path_of_copy(path), manifest.as_bytes())
            .map_err(|error| fail(format!("cannot write its manifest: {error}")))?;
        file.finish().map_err(|error| fail(error.to_string()))
    }
}
