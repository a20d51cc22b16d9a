//! `ha_etcd_snapshots`: which snapshots there are.

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::backup::{Compression, Manifest, ObjectStore, Selection, UnixSeconds};
use planner::name::DirPath;
use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;
use time::OffsetDateTime;

use super::etcd_access::{EtcdAccessModel, open};
use super::host::{HostModel, known, target};
use super::provider::{Client, Ha, Unresolved};
use super::timestamp::timestamp;
use crate::actions::backup::{Stored, stored, stored_in};
use crate::engine::Fleet;

model! {
    /// Snapshots of an `ha_etcd_backup`, as listed in their manifests.
    ///
    /// The first host that reaches an object store lists it. A host that does not answer causes a warning, and never fails a plan.
    /// Nothing is changed on the hosts, and no lock is taken. Values can change from plan to plan, and so can whatever uses them.
    pub(crate) struct EtcdSnapshotsModel {
        /// The cluster: `access` of an `ha_etcd_cluster`. Either this or `host`.
        cluster: Value<EtcdAccessModel> = optional().from_resource(),
        /// A single host to search, for when the cluster no longer exists.
        host: Value<HostModel> = optional(),
        /// Name in `object_stores` of the provider, whose keys are sent to a host for this. Either this or `directory`.
        store: Value<String> = optional(),
        /// Directory on each of the hosts.
        directory: Value<String> = optional().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Name of the backup. Default: all backups.
        name: Value<String> = optional(),
        /// Those that were verified, the oldest first.
        snapshots: Value<Vec<EtcdSnapshotModel>> = computed(),
        /// Name of the newest of them; null if there is none. With `cluster`, snapshots of another cluster with the same name do
        /// not count.
        newest_verified: Value<String> = computed(),
        /// Files that are not verified snapshots, each with the reason.
        unverified: Value<Vec<String>> = computed(),
    }
}

model! {
    /// A snapshot, by its manifest.
    pub(crate) struct EtcdSnapshotModel {
        /// Its name.
        name: Value<String> = computed(),
        /// Host that has it; null in an object store.
        host: Value<String> = computed(),
        /// Name of the cluster.
        cluster: Value<String> = computed(),
        /// Id that etcd had given to the cluster, in hexadecimal digits.
        cluster_id: Value<String> = computed(),
        /// Name of the backup.
        backup: Value<String> = computed(),
        /// Member that it was taken of.
        member: Value<String> = computed(),
        /// The slot that it is of, like `2027-02-03T02:00:00Z`; null if it was asked for outside the schedule.
        slot: Value<String> = computed(),
        /// When it was taken.
        taken: Value<String> = computed(),
        /// The last change in it.
        revision: Value<u64> = computed(),
        /// Version of etcd.
        etcd_version: Value<String> = computed(),
        /// `zstd` or `none`.
        compression: Value<String> = computed(),
        /// Size of the file, in bytes.
        size: Value<u64> = computed(),
        /// Digest of the file, in hexadecimal digits.
        sha256: Value<String> = computed(),
    }
}

/// The data source.
pub(super) struct EtcdSnapshots;

impl DataSource for EtcdSnapshots {
    const NAME: &'static str = "ha_etcd_snapshots";
    type Provider = Ha;
    type Model = EtcdSnapshotsModel;

    fn validate(&self, config: &EtcdSnapshotsModel) -> Diagnostics {
        let mut found = Diagnostics::new();
        let is_two = |one: bool, other: bool| one && other;
        let mut report = |summary: &str, detail: &str, at: &str| {
            found.push(Diagnostic::error(summary, detail).at(Path::root(at)));
        };
        if is_two(config.cluster.is_null(), config.host.is_null()) {
            report("`cluster` or `host` is missing", "Set `cluster` or `host`.", "cluster");
        }
        if is_two(config.cluster.is_known(), config.host.is_known()) {
            report(
                "`cluster` and `host` exclude each other",
                "Set `cluster` or `host`, not both.",
                "host",
            );
        }
        if is_two(config.store.is_null(), config.directory.is_null()) {
            report("`store` or `directory` is missing", "Set `store` or `directory`.", "directory");
        }
        if is_two(config.store.is_known(), config.directory.is_known()) {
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
                let warning = Diagnostic::warning("The hosts cannot be asked yet", detail);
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
        let reported = |(key, why): (&String, &String)| {
            if model.store.is_null() {
                Diagnostic::warning(format!("{key} cannot be checked"), format!("{why}."))
            } else {
                dark(key, why)
            }
        };
        let diags = found.unreachable.iter().map(reported).collect();
        update_state(&mut model, found);
        Ok(api::Answer { value: model, diags })
    }
}

/// A store that no host can look into.
pub(super) fn dark(name: &str, why: &str) -> Diagnostic {
    Diagnostic::warning(format!("The store {name} cannot be read"), format!("{why}."))
}

fn store(
    model: &EtcdSnapshotsModel,
    client: &Client,
) -> Result<Option<Arc<ObjectStore>>, Unresolved> {
    let name = known(&model.store, &Path::default(), "store")?;
    name.map(|it| client.object_store(it, &Path::root("store"))).transpose()
}

/// The name of the cluster, empty for any, and the hosts. Nothing is contacted.
fn fleet(model: &EtcdSnapshotsModel, client: &Client) -> Result<(String, Fleet), Unresolved> {
    if !model.cluster.is_null() {
        let (access, fleet) = open(&model.cluster, &Path::root("cluster"), client)?;
        return Ok((access.name.to_string(), fleet));
    }
    let at = Path::default();
    let Some(host) = known(&model.host, &at, "host")? else {
        return Ok((String::new(), Fleet::new(Arc::clone(&client.hosts), BTreeMap::new(), "none")));
    };
    let key = "host".to_owned();
    let transport = target(host, &key, &Path::root("host"), client, None)?;
    let targets = BTreeMap::from([(key, transport)]);
    Ok((String::new(), Fleet::new(Arc::clone(&client.hosts), targets, "none")))
}

fn update_state(model: &mut EtcdSnapshotsModel, found: Stored) {
    let own = model.cluster.known().and_then(|it| it.id.known());
    let is_own = |it: &Manifest| own.is_none_or(|own| it.cluster_resource == *own);
    let newest = found.snapshots.iter().rev().find(|it| is_own(&it.1));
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
    EtcdSnapshotModel {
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

fn rfc3339(at: UnixSeconds) -> Option<String> {
    OffsetDateTime::from_unix_timestamp(at).ok().map(timestamp)
}
