//! The `ha_etcd_backup` resource: snapshots that the hosts of a cluster take on a schedule.
#![expect(clippy::disallowed_methods, reason = "reads the clock to detect overdue snapshots")]

mod lifecycle;
mod model;
mod plan;
mod spec;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use formats::backup::{DirectoryFault, ObjectStore};
use jiff::Timestamp;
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
    Timestamp::now().as_second()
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

/// Returns an error unless the hosts may keep the credentials of the store, which they need between applies.
fn unfit_keys_error(store: &ObjectStore) -> Option<Diagnostic> {
    let name = &store.name;
    let has_token = store.keys.as_ref().is_some_and(|it| it.session_token.is_some());
    let error = if store.has_ambient_keys {
        let detail = format!(
            "The keys of the store {name} come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Every etcd host would keep a copy, and these keys usually allow far more than uploads. Hosts that have keys go on using them."
        );
        Diagnostic::error("The backup needs keys of its own", detail)
    } else if has_token {
        let detail = format!(
            "The store {name} has a `session_token`. The hosts would stop uploading snapshots when it expires."
        );
        Diagnostic::error("The backup needs keys that do not expire", detail)
    } else {
        return None;
    };
    let hint = format!(
        "Create keys that can use only this bucket, and set them in `object_stores.{name}.s3` of the provider block, without a `session_token`:\n\n  \
         access_key = var.backup_access_key\n  secret_key = var.backup_secret_key\n\n\
         If the hosts have an IAM instance role, set `instance_role = true` there instead."
    );
    Some(error.at(Path::root("store")).hint(&hint))
}
