//! `ha_etcd_backup`: snapshots that the hosts of a cluster take on a schedule.
#![expect(clippy::disallowed_methods, reason = "judges by the clock whether a snapshot is overdue")]

mod drift;
mod lifecycle;
mod model;
mod spec;
mod step_plan;
#[cfg(test)]
pub(super) mod tests;

use std::time::SystemTime;

use formats::backup::ObjectStore;
use serde::{Deserialize, Serialize};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use self::model::EtcdBackupModel;
use super::host_key_pins::HostKeyPins;
use crate::actions::backup::{RunConfig, Stored, Where, stored, stored_in};
use crate::engine::{ApprovedChanges, Fleet};

/// The resource.
pub(super) struct EtcdBackup;

/// What stands next to the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PrivateState {
    #[serde(rename = "announced")]
    approved: ApprovedChanges,
    /// The keys that hosts have shown, where none was given.
    #[serde(rename = "pins")]
    host_key_pins: HostKeyPins,
}

/// The snapshots of a backup; what waits for a store does not count.
async fn there_is(fleet: &Fleet, run_config: &RunConfig) -> Stored {
    let (of, directory) = (run_config.selection(), run_config.directory());
    let on_hosts = stored(fleet, &directory, of);
    match &run_config.into {
        Where::Directory(_) => on_hosts.await,
        Where::Store(store) => {
            let (on_hosts, found) = tokio::join!(on_hosts, stored_in(fleet, store, of));
            Stored { waits: on_hosts.waits, ..found }
        }
    }
}

/// Seconds since 1970.
fn now() -> i64 {
    time::OffsetDateTime::from(SystemTime::now()).unix_timestamp()
}

fn other_cluster(prior: Option<&EtcdBackupModel>, planned: &EtcdBackupModel) -> Option<Diagnostic> {
    let before = prior?.cluster.known()?.id.known()?;
    let now = planned.cluster.known()?.id.known()?;
    (before != now).then(|| {
        let detail = format!("It was of the cluster with the id {before}, and that one has {now}.");
        Diagnostic::error("A backup cannot move to another cluster", detail)
            .at(Path::root("cluster").attribute("id"))
            .hint("Make another backup for the other cluster; the snapshots of this one stay.")
    })
}

/// Hosts take snapshots between runs, with the keys of the last one. Shown when the store is chosen.
fn expiring(
    prior: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
    store: &ObjectStore,
) -> Option<Diagnostic> {
    let is_reported = prior.is_some_and(|it| it.store == planned.store);
    let expires = store.keys.as_ref().is_some_and(|it| it.session_token.is_some());
    (expires && !is_reported).then(|| {
        let detail = format!(
            "{} has keys with a session token. Once they expire, snapshots wait on the hosts until an apply with new keys.",
            store.name
        );
        Diagnostic::warning("The keys of the object store expire", detail)
            .at(Path::root("store"))
            .hint("Use keys that last, or `instance_role = true` where the hosts have a role.")
    })
}

/// A directory on the hosts is no place for the only copy. Shown when it is chosen.
fn mortal(prior: Option<&EtcdBackupModel>, planned: &EtcdBackupModel) -> Option<Diagnostic> {
    let directory = planned.directory.known()?;
    let is_reported = prior.is_some_and(|it| it.directory.known() == Some(directory));
    (!is_reported).then(|| {
        let detail = format!("{directory} is on the hosts of the cluster, and is lost with them.");
        Diagnostic::warning("Snapshots are stored on the hosts of the cluster only", detail)
            .at(Path::root("directory"))
            .hint("Copy them elsewhere, or mount the directory from elsewhere.")
    })
}
