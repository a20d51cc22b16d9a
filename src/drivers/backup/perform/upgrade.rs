//! The snapshots that a control plane requests before an upgrade, and after a change of its keys. It knows only the hosts of its etcd
//! cluster, not the backups.

use std::collections::BTreeMap;

use formats::backup::Upgrade;
use host::messages::BackUpRequest;
use host::{HostError, Locked};

use crate::drivers::backup::layout::{SETTINGS, settings_path};
use crate::drivers::backup::{RunConfig, keeps_own_snapshots};
use crate::engine::{Fleet, FleetKey, chain, most_severe};

/// Returns the backups of a cluster by their names from [`RunConfig::called`], each with the keys of the hosts that have it.
///
/// # Errors
/// No host answers.
pub async fn backups_of(
    fleet: &Fleet,
    cluster: &str,
) -> Result<BTreeMap<String, Vec<FleetKey>>, HostError> {
    let answers = fleet.observe(async |_, host| host.names(SETTINGS).await).await;
    if answers.values().all(Result::is_err) {
        return most_severe(answers).map(|_| BTreeMap::new());
    }
    let (prefix, mut found) = (RunConfig::called(cluster, ""), BTreeMap::<_, Vec<_>>::new());
    for (key, files) in answers {
        let files = files.unwrap_or_default();
        for title in files.iter().filter_map(|it| it.strip_suffix(".json")) {
            // The name of a backup has no dot, unlike that of its other files.
            if title.starts_with(&prefix) && !title.contains('.') {
                found.entry(title.to_owned()).or_default().push(key.clone());
            }
        }
    }
    Ok(found)
}

/// Takes a snapshot with each backup of a cluster, and marks it as the way back from an upgrade. Stops at the first backup that fails.
pub(crate) async fn take_before_upgrade(
    fleet: &mut Fleet,
    cluster: &str,
    upgrade: &Upgrade,
) -> Result<(), HostError> {
    let request = BackUpRequest {
        upgraded: upgrade.control_plane.clone(),
        upgraded_from: upgrade.from_minor.into(),
        ..BackUpRequest::default()
    };
    for (title, hosts) in backups_of(fleet, cluster).await? {
        let errors = take(fleet, &title, hosts, &request).await;
        if let Some(first) = errors.first() {
            return Err(HostError::Failed {
                host: first.host().clone(),
                call: format!("take a snapshot with the backup {title} before the upgrade"),
                reason: format!(
                    "{}. No API server was upgraded. Repair the backup, or remove it to upgrade without a way back, and apply again",
                    causes(&errors)
                ),
            });
        }
    }
    Ok(())
}

/// Takes an ordinary snapshot with each backup of a cluster. The error names each backup that has failed, with the cause.
pub(crate) async fn take_with_each_backup(fleet: &mut Fleet, cluster: &str) -> Result<(), String> {
    let mut failures = Vec::new();
    for (title, hosts) in backups_of(fleet, cluster).await.map_err(|it| chain(&it))? {
        tracing::info!(backup = title, "taking a snapshot");
        let errors = take(fleet, &title, hosts, &BackUpRequest::default()).await;
        if !errors.is_empty() {
            failures.push(format!("the backup {title} failed: {}", causes(&errors)));
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

/// Takes a snapshot on each host that keeps its own, or else on the first host that can. Returns the errors of the hosts that have failed.
/// Returns no errors if the snapshot has reached two hosts or a shared destination.
async fn take(
    fleet: &mut Fleet,
    title: &str,
    hosts: Vec<FleetKey>,
    request: &BackUpRequest,
) -> Vec<HostError> {
    let path = settings_path(title);
    let take_on = async |_, host: Locked| {
        let is_own = keeps_own_snapshots(&host, title).await?;
        host.back_up_with(&path, request.clone()).await.map(|_| is_own)
    };
    let mut errors = Vec::new();
    let mut copies = 0;
    for key in hosts {
        match fleet.one(key, &take_on).await {
            Ok(Some(true)) => copies += 1,
            Ok(Some(false)) => return Vec::new(),
            Ok(None) => {}
            Err(error) => errors.push(error),
        }
    }
    if 2 <= copies { Vec::new() } else { errors }
}

fn causes(errors: &[HostError]) -> String {
    errors.iter().map(|it| chain(it)).collect::<Vec<_>>().join("; ")
}
