//! The `ha_etcd_backup` resource: snapshots that the hosts of a cluster take on a schedule.
#![expect(clippy::disallowed_methods, reason = "reads the clock to detect overdue snapshots")]

mod lifecycle;
mod model;
mod plan;
mod spec;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::time::SystemTime;

use formats::backup::{DirectoryFault, ObjectStore};
use serde::{Deserialize, Serialize};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tokio::time::{Instant, timeout_at};

use self::model::EtcdBackupModel;
use crate::drivers::backup::{Destination, RunConfig, Stored, stored, stored_in};
use crate::engine::Fleet;
use crate::lifecycle::host_resource::CommonPrivate;

pub(crate) struct EtcdBackup;

/// Private data that Terraform stores with the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PrivateState {
    #[serde(flatten)]
    common: CommonPrivate,
    /// The faults of the snapshot directory at the last refresh, by host.
    #[serde(rename = "missing_disks", default, skip_serializing_if = "BTreeMap::is_empty")]
    directory_faults: BTreeMap<String, DirectoryFault>,
}

/// Lists the snapshots of a backup. Snapshots that still wait for upload to a store do not count. A destination that has not answered
/// at `by` counts as unreachable: a refresh that timed out would keep the apply from repairing the cluster.
async fn list_snapshots(fleet: &Fleet, run_config: &RunConfig, by: Instant) -> Stored {
    let (of, directory) = (run_config.selection(), run_config.directory());
    let late = |place: &str| Stored {
        unreachable: [(place.to_owned(), "no answer within `timeouts.read`".into())].into(),
        ..Stored::default()
    };
    let on_hosts = async {
        timeout_at(by, stored(fleet, &directory, of)).await.unwrap_or_else(|_| late(&directory))
    };
    match &run_config.into {
        Destination::Directory(_) => on_hosts.await,
        Destination::Store(store) => {
            let in_store = timeout_at(by, stored_in(fleet, store, of));
            let (on_hosts, found) = tokio::join!(on_hosts, in_store);
            Stored { waits: on_hosts.waits, ..found.unwrap_or_else(|_| late(&store.name)) }
        }
    }
}

/// Returns the warning for a directory that answers, but whose listing takes too long.
pub(crate) fn unlisted_directory(path: &str, why: &str) -> Diagnostic {
    Diagnostic::warning("The snapshots could not be listed", format!("{path}: {why}."))
        .hint("Check the disk or the file server, or raise `timeouts.read`.")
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

/// Returns the warning that snapshots in a directory are lost with the hosts.
pub(crate) fn local_only_warning(directory: &str, every_member: bool) -> Diagnostic {
    let detail = format!("{directory} is on the hosts of the cluster, and is lost with them.");
    let hint = if every_member {
        "Copy the snapshots elsewhere."
    } else {
        "Mount the directory from another machine. Or copy the snapshots elsewhere, and set `every_member = true`, so that no host has the only copy."
    };
    Diagnostic::warning("Snapshots are stored on the hosts of the cluster only", detail)
        .at(Path::root("directory"))
        .hint(hint)
}
