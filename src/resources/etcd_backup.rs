//! The `ha_etcd_backup` resource: snapshots that the hosts of a cluster take on a schedule.
#![expect(clippy::disallowed_methods, reason = "reads the clock to detect overdue snapshots")]

mod drift;
mod lifecycle;
mod model;
mod spec;
mod step_plan;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::time::SystemTime;

use formats::backup::{MissingDisk, ObjectStore};
use serde::{Deserialize, Serialize};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use self::model::EtcdBackupModel;
use crate::actions::backup::{Destination, RunConfig, Stored, stored, stored_in};
use crate::engine::Fleet;
use crate::lifecycle::host_resource::CommonPrivate;

pub(crate) struct EtcdBackup;

/// Private data that Terraform stores with the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PrivateState {
    #[serde(flatten)]
    common: CommonPrivate,
    /// The snapshot disks that were not mounted at the last refresh, by host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    missing_disks: BTreeMap<String, MissingDisk>,
}

/// Lists the snapshots of a backup. Snapshots that still wait for upload to a store do not count.
async fn list_snapshots(fleet: &Fleet, run_config: &RunConfig) -> Stored {
    let (of, directory) = (run_config.selection(), run_config.directory());
    let on_hosts = stored(fleet, &directory, of);
    match &run_config.into {
        Destination::Directory(_) => on_hosts.await,
        Destination::Store(store) => {
            let (on_hosts, found) = tokio::join!(on_hosts, stored_in(fleet, store, of));
            Stored { waits: on_hosts.waits, ..found }
        }
    }
}

/// Returns the current Unix time in seconds.
fn now() -> i64 {
    time::OffsetDateTime::from(SystemTime::now()).unix_timestamp()
}

fn cluster_change_error(
    prior: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
) -> Option<Diagnostic> {
    let before = prior?.cluster.known()?.id.known()?;
    let now = planned.cluster.known()?.id.known()?;
    (before != now).then(|| {
        let detail = format!("The backup belongs to the cluster with the ID {before}, but `cluster` now has the ID {now}.");
        Diagnostic::error("A backup cannot move to another cluster", detail)
            .at(Path::root("cluster").attribute("id"))
            .hint("Create a separate `ha_etcd_backup` for the other cluster. The existing snapshots are kept.")
    })
}

/// Warns that the store's credentials are temporary, because hosts keep using those from the last apply. Warns only when `store` is
/// first set or changed.
fn temporary_keys_warning(
    prior: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
    store: &ObjectStore,
) -> Option<Diagnostic> {
    let is_reported = prior.is_some_and(|it| it.store == planned.store);
    let expires = store.keys.as_ref().is_some_and(|it| it.session_token.is_some());
    (expires && !is_reported).then(|| {
        let detail = format!(
            "The credentials of the store {} include a session token. Once they expire, snapshots stay on the hosts until you apply with new credentials.",
            store.name
        );
        Diagnostic::warning("The object store credentials are temporary", detail)
            .at(Path::root("store"))
            .hint("Use long-lived credentials, or set `instance_role = true` if the hosts have an instance role.")
    })
}

/// Warns that snapshots in a directory are lost with the hosts. Warns only when `directory` is first set or changed.
fn local_only_warning(
    prior: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
) -> Option<Diagnostic> {
    let directory = planned.directory.known()?;
    let is_reported = prior.is_some_and(|it| it.directory.known() == Some(directory));
    (!is_reported).then(|| {
        let detail = format!("{directory} is on the hosts of the cluster, and is lost with them.");
        Diagnostic::warning("Snapshots are stored on the hosts of the cluster only", detail)
            .at(Path::root("directory"))
            .hint("Copy the snapshots elsewhere, or mount the directory from another machine.")
    })
}
