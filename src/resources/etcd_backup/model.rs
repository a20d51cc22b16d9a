//! What is written about a backup.

use std::collections::{BTreeMap, BTreeSet};

use planner::name::{ClusterName, DirPath};
use tfplugin::model;
use tfplugin::model::Timeouts;
use tfplugin::value::{Datum, Set, Value};

use crate::resources::etcd_access::{EtcdAccessHostModel, EtcdAccessModel};
use crate::resources::hosts::is_one_machine;

model! {
    /// Snapshots of an etcd cluster, taken by its hosts on a schedule, whether Terraform runs or not.
    ///
    /// A service on each host waits until a snapshot is due. The host of the leader takes it; the others check after a grace period,
    /// and one of them takes it if it is missing. A snapshot is verified when its digest is right, its pages are consistent, and it
    /// has every change that a quorum had when it began; then its manifest is written next to it. Existing snapshots are never
    /// overwritten.
    ///
    /// The apply that creates the backup takes the first snapshot, so problems are reported there. Another one is taken after a
    /// restore, and when hosts are removed or may have been replaced. When snapshots are overdue, the plan lists that, and the apply
    /// takes one.
    ///
    /// With `store` a snapshot is taken and verified on its host, in `/var/lib/ha/backups`, and brought from there to the bucket;
    /// the copy on the host goes once the bucket has it. What the store does not take waits on the host, is tried again by the
    /// service, and is reported as drift; nothing goes from the store meanwhile. The keys need `s3:ListBucket`, `s3:GetObject`,
    /// `s3:PutObject` and `s3:AbortMultipartUpload`, and `s3:DeleteObject` for `retention` and `purge`: without it, let the bucket
    /// remove what is old. A rule that aborts uploads which were never completed belongs to the bucket in any case.
    pub(crate) struct EtcdBackupModel {
        /// Assigned at create, and kept on the hosts.
        id: Value<String> = computed(),
        /// Part of units and of the names of snapshots: lower-case letters, digits and `-`. A cluster may have several.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, none at the ends", |it| it.parse::<ClusterName>().is_ok())),
        /// The cluster: `access` of an `ha_etcd_cluster`. Another cluster is refused.
        cluster: Value<EtcdAccessModel> = required().from_resource().changes_online(),
        /// Schedule in the five fields of cron: minute, hour, day of month, month, day of week; or `@hourly`, `@daily`, `@weekly`,
        /// `@monthly` or `@yearly`. When clocks go forward, a skipped time is moved by the same amount; when they go back, a repeated
        /// time counts once.
        schedule: Value<String> = required().changes_online(),
        /// Time zone of `schedule`, by its IANA name, such as `Europe/Berlin`.
        time_zone: Value<String> = optional().default("UTC").changes_online(),
        /// Name in `object_stores` of the provider. Either this or `directory`. Hosts keep its keys in a file that only root reads; a
        /// store that others share needs a `prefix` of its own.
        store: Value<String> = optional().changes_online(),
        /// Absolute path of a directory on the hosts of the cluster. Its snapshots are lost with the hosts: copy them elsewhere, or
        /// mount the directory from elsewhere.
        directory: Value<String> = optional().changes_online().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Which snapshots are kept, by at least one of these rules. With `directory` they apply to each host, otherwise to the
        /// store, and separately to snapshots that wait on a host. None is deleted before a newer one is verified, and the newest
        /// three verified ones are never deleted.
        retention: Value<RetentionModel> = required().changes_online(),
        /// `zstd` or `none`.
        compression: Value<String> = optional().default("zstd").changes_online().check(one_of(&["zstd", "none"])),
        /// Any change takes one snapshot now.
        triggers: Value<BTreeMap<String, String>> = optional().default(Datum::Map(BTreeMap::new())).changes("takes one snapshot"),
        /// What a destroy does with the snapshots: `keep` leaves them, `purge` deletes them, on hosts and in the store.
        on_destroy: Value<String> = optional().default("keep").records_change().check(one_of(&["keep", "purge"])),
        /// Hosts of the cluster whose machines are gone permanently, by their keys in `cluster.hosts`: a destroy does not wait for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// What an apply would repair, in sentences. Empty: all is as planned.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// How long each operation may take.
        timeouts: Value<Timeouts> = timeouts(1800, 1800, 30, 300),
    }
}

model! {
    /// How many snapshots are kept.
    pub(crate) struct RetentionModel {
        /// The newest.
        last: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// The newest of each of so many hours in which there is one.
        hourly: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// The same for days, in `time_zone`.
        daily: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// For weeks, which begin on Monday.
        weekly: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// For months.
        monthly: Value<i64> = optional().changes_online().check(between(0, 100_000)),
    }
}

/// The hosts of the cluster, as far as they are known.
pub(super) fn hosts(
    model: &EtcdBackupModel,
) -> impl Iterator<Item = (&String, &EtcdAccessHostModel)> {
    model.cluster.known().and_then(|it| it.hosts.known()).into_iter().flatten()
}

/// How often the data of the cluster was restored.
fn generation(model: &EtcdBackupModel) -> Option<&Value<i64>> {
    model.cluster.known().map(|it| &it.generation)
}

/// Whether hosts are left, or may be other machines now: the snapshots that they had are gone with them.
fn loses_hosts(before: &EtcdBackupModel, planned: &EtcdBackupModel) -> bool {
    let shows = |it: &EtcdAccessHostModel| it.host.known().map(|it| it.host_key.clone());
    let stays = |(key, was): (&String, &EtcdAccessHostModel)| {
        let is = |is: &EtcdAccessHostModel| {
            is_one_machine((&was.host, &was.address), (&is.host, &is.address))
                && shows(was) == shows(is)
        };
        hosts(planned).any(|it| it.0 == key && is(it.1))
    };
    !hosts(before).all(stays)
}

/// Whether a snapshot is to be taken, whatever the schedule specifies.
pub(super) fn needs_snapshot(before: Option<&EtcdBackupModel>, planned: &EtcdBackupModel) -> bool {
    before.is_none_or(|before| {
        let drift = before.drift.known().into_iter().flatten();
        before.triggers != planned.triggers
            || before.directory != planned.directory
            || before.store != planned.store
            || generation(before) != generation(planned)
            || loses_hosts(before, planned)
            || drift.map(String::as_str).any(super::drift::wants_snapshot)
    })
}
