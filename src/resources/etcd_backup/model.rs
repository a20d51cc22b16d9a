//! Schema of `ha_etcd_backup`.

use std::collections::{BTreeMap, BTreeSet};

use planner::health::{About, Findings};
use planner::name::{ClusterName, DirPath};
use tfplugin::model;
use tfplugin::model::{Timeouts, Typed as _};
use tfplugin::value::{Datum, Set, Value};

use crate::attributes::etcd_access::{EtcdAccessHostModel, EtcdAccessModel};
use crate::attributes::hosts::is_one_machine;
use crate::lifecycle::host_resource::instances::replaces_etcd_machine;

const DEFAULT_DIRECTORY: &str = "/srv/etcd";

model! {
    /// Snapshots of an etcd cluster, which its hosts take on a schedule, whether or not Terraform is running.
    ///
    /// A service on each host waits until a snapshot is due. By default, each host then takes its own, one after another. With a `store`
    /// or a network share, the leader's host takes the snapshot, and another host does so if it is missing after a grace period. A
    /// snapshot counts as verified if its digest is correct, its pages are consistent, and it contains every change that a quorum had
    /// when the snapshot began. Its manifest is then written next to it. Existing snapshots are never overwritten.
    ///
    /// The apply that creates the backup takes the first snapshot, so that it reports any problems. Another snapshot is taken after a
    /// restore, and when hosts are removed or may have been replaced. If snapshots are overdue, the plan shows that and the apply takes
    /// one.
    ///
    /// With `store`, a host takes and verifies each snapshot in `/var/lib/ha/backups`, uploads it to the bucket, and then deletes the
    /// local copy. If an upload fails, the snapshot stays on the host, the service retries, and the plan reports drift. Meanwhile
    /// nothing is deleted from the store. The credentials need `s3:ListBucket`, `s3:GetObject`, `s3:PutObject` and
    /// `s3:AbortMultipartUpload`. `retention` and `purge` also need `s3:DeleteObject`; without it, let a lifecycle rule of the bucket
    /// delete old snapshots. In either case, give the bucket a rule that aborts incomplete uploads.
    pub(crate) struct EtcdBackupModel {
        /// ID of the backup. It is assigned at creation and stored on the hosts.
        id: Value<String> = computed(),
        /// Name of the backup, used in the names of units and snapshots: lower-case letters, digits and `-`. A cluster may have several
        /// backups.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, with no `-` at the start or end", |it| it.parse::<ClusterName>().is_ok())),
        /// The cluster to back up: the `access` attribute of an `ha_etcd_cluster`. Changing it to another cluster is refused.
        cluster: Value<EtcdAccessModel> = required().from_resource().changes_online(),
        /// Schedule as five cron fields (minute, hour, day of month, month, day of week), or `@hourly`, `@daily`, `@weekly`, `@monthly`
        /// or `@yearly`. When clocks go forward, a skipped time is moved by the same amount. When they go back, a repeated time counts
        /// once.
        schedule: Value<String> = optional().default("0 * * * *").changes_online(),
        /// Time zone of `schedule`, by its IANA name, such as `Europe/Berlin`.
        time_zone: Value<String> = optional().default("UTC").changes_online(),
        /// Name of a store in the provider's `object_stores`. It cannot be combined with `directory`. The store must have
        /// `access_key` and `secret_key`, which hosts keep in a file that only root can read, or `instance_role`. A store that is shared
        /// with others needs its own `prefix`.
        store: Value<String> = optional().changes_online(),
        /// Absolute path of a directory on the hosts of the cluster. Snapshots in it are lost with the hosts, so copy them elsewhere or
        /// mount the directory from another machine, such as by NFS or SMB. Default: `/srv/etcd`, unless `store` is set.
        directory: Value<String> = optional().changes_online().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Lets every member take each scheduled snapshot, one after another, and keep it in its own `directory`. The snapshots then
        /// survive the loss of any host. With `false`, the leader's host may have all of them. Default: `true`, unless there is a `store`
        /// or the directory is on a network share.
        every_member: Value<bool> = optional().changes_online(),
        /// Retention rules. A snapshot is kept if at least one rule selects it. With `directory`, the rules apply to each host. With
        /// `store`, they apply to the store, and separately to the snapshots that wait for upload on a host. No snapshot is deleted
        /// before a newer one is verified, and the three newest verified snapshots are never deleted. On a disk that is short of space,
        /// a new snapshot replaces an old one sooner.
        retention: Value<RetentionModel> = optional().default(default_retention()).changes_online(),
        /// Compression of the snapshots: `zstd` or `none`.
        compression: Value<String> = optional().default("zstd").changes_online().check(one_of(&["zstd", "none"])),
        /// Encryption of the snapshots with [age](https://age-encryption.org). The hosts get only public keys. Setting, changing or
        /// removing it takes one snapshot during the apply. Older snapshots stay as they are until `retention` deletes them: unencrypted,
        /// or encrypted to the previous recipients, so keep the previous private keys until then. Default: no encryption.
        encryption: Value<SnapshotEncryptionModel> = optional().changes("takes one snapshot"),
        /// Restore drills, in which each host restores a snapshot into a temporary etcd and compares its revision and hash. The cluster
        /// is not changed. The apply that turns drills on runs one, and fails if it fails. A later failure is drift: the apply takes a
        /// new snapshot on that host and repeats the drill with it. Default: no drills.
        restore_drill: Value<RestoreDrillModel> = optional().changes_online(),
        /// Absolute path of the directory that the textfile collector of node-exporter reads on each host, such as
        /// `/var/lib/prometheus/node-exporter`. Each host writes the results of its snapshots and drills to
        /// `ha_etcd_backup_<cluster>_<name>.prom` there. The file is removed with this attribute, the host or the backup.
        metrics_directory: Value<String> = optional().changes_online().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Command to run on a host on which a snapshot, an upload or a restore drill has failed.
        on_failure: Value<OnFailureModel> = optional().changes_online(),
        /// Arbitrary values. Any change takes one snapshot during the apply.
        triggers: Value<BTreeMap<String, String>> = optional().default(Datum::Map(BTreeMap::new())).changes("takes one snapshot"),
        /// Effect of a destroy on the snapshots: `keep` leaves them, and `purge` deletes them from the hosts and the store. With `purge`, a
        /// host that leaves the cluster also deletes its own snapshots, if every member keeps its own.
        on_destroy: Value<String> = optional().default("keep").records_change().check(one_of(&["keep", "purge"])),
        /// Hosts whose machines are gone permanently, by their keys in `cluster.hosts`. A destroy does not wait for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// Steps that the apply of this plan performs, in order. Unlike the warning that lists them, they are part of a saved plan.
        planned_steps: Value<Vec<String>> = computed().lists_steps(),
        /// Differences from the configuration that an apply would repair, one message each. Empty if there are none.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// Timeouts of the operations.
        timeouts: Value<Timeouts> = timeouts(1800, 1800, 30, 300),
    }
}

model! {
    /// Numbers of snapshots to keep.
    pub(crate) struct RetentionModel {
        /// Number of most recent snapshots to keep.
        last: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// Number of hours for which the newest snapshot of each hour is kept. Hours without a snapshot do not count.
        hourly: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// Number of days, in `time_zone`, for which the newest snapshot of each day is kept. Days without a snapshot do not count.
        daily: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// Number of weeks for which the newest snapshot of each week is kept. Weeks begin on Monday. Weeks without a snapshot do not
        /// count.
        weekly: Value<i64> = optional().changes_online().check(between(0, 100_000)),
        /// Number of months for which the newest snapshot of each month is kept. Months without a snapshot do not count.
        monthly: Value<i64> = optional().changes_online().check(between(0, 100_000)),
    }
}

model! {
    /// Keys to which snapshots are encrypted.
    pub(crate) struct SnapshotEncryptionModel {
        /// age public keys (`age1…`), at least one. The private key of any of them decrypts a snapshot: with the `age` command, or in a
        /// restore as `recovery_identity` of the provider. Without such a key, the snapshots cannot be restored.
        recipients: Value<Vec<String>> = required().changes("takes one snapshot").check(not_empty()),
    }
}

model! {
    /// Schedule of restore drills.
    pub(crate) struct RestoreDrillModel {
        /// Schedule of the drills, in the same notation and time zone as the backup's `schedule`.
        schedule: Value<String> = required().changes_online(),
    }
}

model! {
    /// Command that reports a failure of the backup.
    pub(crate) struct OnFailureModel {
        /// Absolute path of a binary or script on each host, followed by its arguments. No shell is involved. `{message}` in an argument
        /// is replaced with the reason for the failure; pass it as an argument of its own, never inside a script for `sh -c`. The command
        /// runs as root in the sandbox of the backup service, where it can use files and the network but cannot switch to another user.
        /// Arguments are visible to all users of the host, so do not put secrets in them.
        command: Value<Vec<String>> = required().changes_online(),
    }
}

/// Returns a day of hourly snapshots and a week of daily ones.
fn default_retention() -> Datum {
    let (last, daily) = (Value::Known(24), Value::Known(7));
    Value::Known(RetentionModel { last, daily, ..RetentionModel::default() }).encode()
}

/// Returns `directory`, with its default if there is no store.
pub(super) fn directory(model: &EtcdBackupModel) -> Value<String> {
    if model.directory.is_null() && model.store.is_null() {
        return DEFAULT_DIRECTORY.into();
    }
    model.directory.clone()
}

/// Returns the hosts of the cluster, or nothing while they are unknown.
pub(super) fn hosts(
    model: &EtcdBackupModel,
) -> impl Iterator<Item = (&String, &EtcdAccessHostModel)> {
    model.cluster.known().and_then(|it| it.hosts.known()).into_iter().flatten()
}

/// Returns the cluster's generation, which changes with each restore.
fn generation(model: &EtcdBackupModel) -> Option<&Value<i64>> {
    model.cluster.known().map(|it| &it.generation)
}

/// Returns true if hosts are removed or may have been replaced by other machines, so that their snapshots are gone.
fn loses_hosts(before: &EtcdBackupModel, planned: &EtcdBackupModel) -> bool {
    let host_key = |member: &EtcdAccessHostModel| member.host.known().map(|it| it.host_key.clone());
    let stays = |(key, was): (&String, &EtcdAccessHostModel)| {
        let is_same_host = |is: &EtcdAccessHostModel| {
            is_one_machine((&was.host, &was.address), (&is.host, &is.address))
                && host_key(was) == host_key(is)
        };
        hosts(planned).any(|it| it.0 == key && is_same_host(it.1))
    };
    let clusters = before.cluster.known().zip(planned.cluster.known());
    !hosts(before).all(stays) || clusters.is_some_and(|(was, is)| replaces_etcd_machine(was, is))
}

/// Returns true if the apply must take a snapshot, regardless of the schedule.
pub(super) fn needs_snapshot(
    before: Option<&EtcdBackupModel>,
    planned: &EtcdBackupModel,
    findings: &Findings,
) -> bool {
    before.is_none_or(|before| {
        before.triggers != planned.triggers
            || directory(before) != directory(planned)
            || before.store != planned.store
            || before.encryption != planned.encryption
            || generation(before) != generation(planned)
            || loses_hosts(before, planned)
            || findings.has(About::Snapshot)
    })
}

/// Returns true if the apply turns restore drills on, and must therefore run one.
pub(super) fn needs_drill(before: Option<&EtcdBackupModel>, planned: &EtcdBackupModel) -> bool {
    !planned.restore_drill.is_null() && before.is_none_or(|it| it.restore_drill.is_null())
}
