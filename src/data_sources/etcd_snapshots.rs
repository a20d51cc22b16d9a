//! The `ha_etcd_snapshots` data source, which lists existing snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::backup::{Compression, Manifest, ObjectStore, Selection, UnixSeconds, object};
use jiff::Timestamp;
use planner::name::DirPath;
use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use crate::attributes::etcd_access::{EtcdAccessModel, open};
use crate::drivers::backup::{Stored, stored, stored_in};
use crate::engine::Fleet;
use crate::provider::host_model::{HostModel, known, target};
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::unusable_hosts;

model! {
    /// Snapshots of an `ha_etcd_backup`, as listed in their manifests.
    ///
    /// An object store is listed through the first host that can reach it. An unreachable host causes a warning, and never fails a plan.
    /// The data source changes nothing on the hosts and takes no lock. Its values can change from plan to plan, and so can anything that
    /// depends on them.
    pub(crate) struct EtcdSnapshotsModel {
        /// The cluster whose hosts are searched: the `access` attribute of an `ha_etcd_cluster`. Set either this or `host`.
        cluster: Value<EtcdAccessModel> = optional().from_resource(),
        /// A single host to search, for when the cluster no longer exists.
        host: Value<HostModel> = optional(),
        /// Name of a store in the provider's `object_stores`. The store's credentials are sent to a host to list it. Set either this or
        /// `directory`.
        store: Value<String> = optional(),
        /// Directory to search on each host.
        directory: Value<String> = optional().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Name of the backup. Default: all backups.
        name: Value<String> = optional(),
        /// The verified snapshots, oldest first.
        snapshots: Value<Vec<EtcdSnapshotModel>> = computed(),
        /// Name of the newest verified snapshot, or null if there is none. Snapshots that were taken under a CORRUPT alarm are ignored.
        /// With `cluster`, so are snapshots of another cluster with the same name.
        newest_verified: Value<String> = computed(),
        /// Files that are not verified snapshots, each with the reason.
        unverified: Value<Vec<String>> = computed(),
    }
}

model! {
    /// A snapshot, as its manifest describes it.
    pub(crate) struct EtcdSnapshotModel {
        /// Name of the snapshot.
        name: Value<String> = computed(),
        /// Host that stores the snapshot. Null for a snapshot in an object store.
        host: Value<String> = computed(),
        /// Name of the cluster.
        cluster: Value<String> = computed(),
        /// Cluster ID that etcd had assigned, in hexadecimal.
        cluster_id: Value<String> = computed(),
        /// Name of the backup.
        backup: Value<String> = computed(),
        /// The etcd member that the snapshot was taken from.
        member: Value<String> = computed(),
        /// Scheduled time of the snapshot, such as `2027-02-03T02:00:00Z`. Null if it was requested outside the schedule.
        slot: Value<String> = computed(),
        /// Time at which the snapshot was taken.
        taken: Value<String> = computed(),
        /// The latest etcd revision in the snapshot.
        revision: Value<u64> = computed(),
        /// Version of etcd.
        etcd_version: Value<String> = computed(),
        /// Compression of the file: `zstd` or `none`.
        compression: Value<String> = computed(),
        /// True if the file is encrypted with age.
        encrypted: Value<bool> = computed(),
        /// The age public keys to which the file is encrypted. Empty if it is not encrypted.
        recipients: Value<Vec<String>> = computed(),
        /// Name of the file in the directory, such as `prod.nightly.20270203T020000Z.db.zst.age`, or of the object below the store's
        /// prefix, which also contains the digest.
        file: Value<String> = computed(),
        /// Size of the file, in bytes.
        size: Value<u64> = computed(),
        /// SHA-256 digest of the file, in hexadecimal.
        sha256: Value<String> = computed(),
    }
}

pub(crate) struct EtcdSnapshots;

impl DataSource for EtcdSnapshots {
    const NAME: &'static str = "ha_etcd_snapshots";
    type Provider = Ha;
    type Model = EtcdSnapshotsModel;

    fn validate(&self, config: &EtcdSnapshotsModel) -> Diagnostics {
        let mut found = Diagnostics::new();
        let both = |one: bool, other: bool| one && other;
        let mut report = |summary: &str, detail: &str, at: &str| {
            found.push(Diagnostic::error(summary, detail).at(Path::root(at)));
        };
        if both(config.cluster.is_null(), config.host.is_null()) {
            report("`cluster` or `host` is missing", "Set `cluster` or `host`.", "cluster");
        }
        if both(config.cluster.is_known(), config.host.is_known()) {
            report(
                "`cluster` and `host` exclude each other",
                "Set `cluster` or `host`, not both.",
                "host",
            );
        }
        if both(config.store.is_null(), config.directory.is_null()) {
            report("`store` or `directory` is missing", "Set `store` or `directory`.", "directory");
        }
        if both(config.store.is_known(), config.directory.is_known()) {
            let detail = "Set `store` or `directory`, not both.";
            report("`store` and `directory` exclude each other", detail, "directory");
        }
        found
    }

    async fn read(
        &self,
        client: &Client,
        mut model: EtcdSnapshotsModel,
        _: &Context,
    ) -> Result<api::Answer<EtcdSnapshotsModel>, Diagnostics> {
        let opened = fleet(&model, client).and_then(|opened| Ok((opened, store(&model, client)?)));
        let ((cluster, fleet), store) = match opened {
            Ok(opened) => opened,
            Err(Unresolved::Unknown(unknown)) => {
                update_state(&mut model, Stored::default());
                let detail = format!("{unknown} is known only after apply.");
                let warning = Diagnostic::warning("Snapshots cannot be listed yet", detail);
                return Ok(api::Answer { value: model, diags: warning.into() });
            }
            Err(Unresolved::Invalid(error)) => return Err(error.into()),
        };
        let (directory, name) = (model.directory.or_default(), model.name.or_default());
        let of = Selection { cluster: &cluster, resource: "", backup: &name };
        let found = match store {
            Some(store) => stored_in(&fleet, &store, of).await,
            None => stored(&fleet, &directory, of).await,
        };
        let diags = if model.store.is_null() {
            let title = |hosts: &str| format!("Cannot list the snapshots on {hosts}");
            unusable_hosts::warnings(&found.unreachable, title).collect()
        } else {
            found.unreachable.iter().map(|(name, why)| unreadable_store(name, &why.cause)).collect()
        };
        update_state(&mut model, found);
        Ok(api::Answer { value: model, diags })
    }
}

/// Returns the warning for an object store that no host can read.
pub(crate) fn unreadable_store(name: &str, why: &str) -> Diagnostic {
    Diagnostic::warning(format!("The object store {name} cannot be read"), format!("{why}."))
}

fn store(
    model: &EtcdSnapshotsModel,
    client: &Client,
) -> Result<Option<Arc<ObjectStore>>, Unresolved> {
    let name = known(&model.store, &Path::default(), "store")?;
    name.map(|it| client.object_store(it, &Path::root("store"))).transpose()
}

/// Returns the cluster name to filter by, which is empty to match any cluster, and the hosts to search. Contacts no host.
fn fleet(model: &EtcdSnapshotsModel, client: &Client) -> Result<(String, Fleet), Unresolved> {
    if !model.cluster.is_null() {
        let (access, fleet) = open(&model.cluster, &Path::root("cluster"), client)?;
        return Ok((access.name.to_string(), fleet));
    }
    let at = Path::default();
    let Some(host) = known(&model.host, &at, "host")? else {
        return Ok((String::new(), Fleet::new(Arc::clone(&client.hosts), BTreeMap::new(), "none")));
    };
    let key = "host";
    let transport = target(host, key, &Path::root("host"), client, None)?;
    let targets = BTreeMap::from([(key.into(), transport)]);
    Ok((String::new(), Fleet::new(Arc::clone(&client.hosts), targets, "none")))
}

fn update_state(model: &mut EtcdSnapshotsModel, found: Stored) {
    let own = model.cluster.known().and_then(|it| it.id.known());
    let is_own = |it: &Manifest| own.is_none_or(|own| it.cluster_resource == *own);
    let newest = found.snapshots.iter().rev().find(|it| is_own(&it.1) && !it.1.corrupt_alarm);
    model.newest_verified = newest.map(|it| it.1.name.clone()).into();
    let unverified = found.unverified.into_iter();
    let unverified = unverified.map(|(name, (key, why))| format!("{key}: {name}: {why}"));
    model.unverified = Value::Known(unverified.collect());
    let is_on_host = model.store.is_null();
    let snapshots = found.snapshots.into_iter();
    let snapshots = snapshots.map(|(key, it)| snapshot(is_on_host.then_some(key), it));
    model.snapshots = Value::Known(snapshots.collect());
}

fn snapshot(key: Option<String>, it: Manifest) -> EtcdSnapshotModel {
    let compression = match it.compression {
        Compression::Zstd => "zstd",
        Compression::None => "none",
    };
    let file = if key.is_some() { it.file() } else { object(&it) };
    EtcdSnapshotModel {
        file: file.into(),
        encrypted: Value::Known(it.is_encrypted()),
        recipients: Value::Known(it.recipients),
        name: it.name.into(),
        host: key.into(),
        cluster: it.cluster.into(),
        cluster_id: it.cluster_id.into(),
        backup: it.backup.into(),
        member: it.member.into(),
        slot: it.slot.and_then(rfc3339).into(),
        taken: rfc3339(it.taken).into(),
        revision: it.revision.into(),
        etcd_version: it.etcd_version.into(),
        compression: compression.into(),
        size: it.size.into(),
        sha256: it.sha256.into(),
    }
}

/// Formats a Unix time as RFC 3339. Returns `None` if it is out of range.
pub(crate) fn rfc3339(at: UnixSeconds) -> Option<String> {
    Timestamp::from_second(at).ok().map(|it| it.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_encryption_and_file() {
        let plain = Manifest { name: "p.n.1".to_owned(), ..Manifest::empty() };
        let shown = |it: Manifest| {
            let it = snapshot(Some("a".to_owned()), it);
            (it.encrypted, it.recipients.or_default(), it.file.or_default())
        };
        let file = "p.n.1.db.zst".to_owned();
        assert_eq!(shown(plain.clone()), (Value::Known(false), Vec::new(), file));
        let (keys, file) = (vec!["age1x".to_owned()], "p.n.1.db.zst.age".to_owned());
        assert_eq!(shown(plain.encrypted_to(keys.clone())), (Value::Known(true), keys, file));
    }
}
