//! The schema of `restore`, and the validation of its values.

use std::collections::BTreeSet;

use planner::etcd::restore::MAX_GENERATION;
use planner::etcd::{ClusterName, Name};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use crate::resources::etcd_cluster::model::EtcdClusterModel;

model! {
    /// A restore of the cluster's data. Each generation is restored once. The hosts store the generation, so losing the Terraform state
    /// does not repeat a restore.
    pub(crate) struct RestoreModel {
        /// Number of the restore. Raising it replaces the cluster's data. It cannot be lowered.
        generation: Value<i64> = required().check(between(1, MAX_GENERATION_I64)),
        /// Source of the data: `snapshot`, or `survivor` for the most recent data among the surviving members. With `survivor`, writes
        /// that only the lost members had are lost.
        from: Value<String> = optional().default("snapshot").check(one_of(&["snapshot", "survivor"])),
        /// Key of the member whose data is kept, with `from = "survivor"`. Required if the members have different data and no majority
        /// agrees. The data of the other members is set aside, so `discard_current_data` is not needed.
        member: Value<String> = optional().check(text("a key of `members`", |it| it.parse::<Name>().is_ok())),
        /// Name of an entry in the provider's `object_stores`. The hosts download the snapshot from it, and receive the credentials
        /// only for that download. Set exactly one of `store`, `file` and `directory`.
        store: Value<String> = optional(),
        /// Path of a snapshot on the machine that runs Terraform: one of `ha_etcd_backup`, of `etcdctl snapshot save`, or of K3s or
        /// RKE2. Compression and age encryption are recognised by content; an encrypted file needs the provider's `recovery_identity`.
        /// A manifest next to the file is used: `NAME.json` of an `ha_etcd_backup`, or `FILE.manifest.json` of `snapshot --output`. A
        /// snapshot without a manifest may come from any cluster, and from the configured minor version of etcd or the one before.
        file: Value<String> = optional(),
        /// Directory on the hosts in which an `ha_etcd_backup` stores its snapshots.
        directory: Value<String> = optional().check(text("an absolute path", |it| it.starts_with('/') && !it.ends_with('/'))),
        /// Name of a snapshot in `store` or `directory`, the exact name of another tool's file there, or `latest` for the newest
        /// verified snapshot. `latest` skips damaged snapshots and those that were taken under a CORRUPT alarm. `before-upgrade`
        /// stands for the snapshot from before the last minor upgrade of Kubernetes. Warnings of the plan and the apply name the snapshot
        /// that is used.
        snapshot: Value<String> = optional().default("latest").check(text("a name without `/`", |it| !it.is_empty() && !it.contains('/'))),
        /// Allows a snapshot of another cluster: set it to `cluster_resource` from the snapshot's manifest. By default, a restore
        /// accepts only snapshots of this cluster, and those that a cluster of the same name took before this one was created from it.
        cluster_resource: Value<String> = optional().check(text("the `id` of an `ha_etcd_cluster`", |it| !it.is_empty())),
        /// Makes this cluster a copy of another one, which may keep running: set it to the `name` of that etcd cluster. The control plane
        /// keeps or creates its own CAs and signing keys. It reads the copied Secrets with the keys in the snapshot's recovery bundle,
        /// which the provider's `recovery_identity` must open, and encrypts them again with its own key.
        clone_of: Value<String> = optional().check(text("the `name` of an `ha_etcd_cluster`", |it| it.parse::<ClusterName>().is_ok())),
        /// Names of all control planes that use this cluster. Required if there are several, because the restore replaces the data of
        /// each of them.
        control_planes: Value<BTreeSet<String>> = optional(),
        /// Confirms that all writes since the snapshot may be lost. Required while the cluster has a quorum.
        discard_current_data: Value<bool> = optional().default(false),
        /// Confirms that you have stopped the API servers that the provider cannot reach or does not manage. Not needed for the machines
        /// of members in `lost_hosts`.
        clients_stopped: Value<bool> = optional().default(false),
        /// Accepts a database without the checksum that etcd appends to a snapshot, such as a copy of `member/snap/db`. Only its
        /// structure is checked, so a changed value goes unnoticed. Default: `false`.
        allow_missing_checksum: Value<bool> = optional(),
        /// Accepts a snapshot without a manifest although its Kubernetes Secrets are encrypted with a key that no control plane of
        /// this cluster has. Set it if `recover_from` of `ha_control_plane` brings that key. Default: `false`.
        allow_unreadable_secrets: Value<bool> = optional(),
    }
}

#[expect(clippy::cast_possible_wrap, reason = "the value is far below `i64::MAX`")]
const MAX_GENERATION_I64: i64 = MAX_GENERATION as i64;

pub(super) fn at(name: &'static str) -> Path {
    Path::root("restore").attribute(name)
}

/// Validates the known values of `restore`, without regard to the state.
pub(crate) fn check(model: &EtcdClusterModel) -> Diagnostics {
    let Value::Known(restore) = &model.restore else { return Diagnostics::new() };
    let error = |name, detail: &str| {
        Diagnostics::from(Diagnostic::error("Invalid restore source", detail).at(at(name)))
    };
    if restore.member.is_known() && !restore.from.is_unknown() && restore.from != "survivor".into()
    {
        return error(
            "member",
            "`member` applies only to `from = \"survivor\"`. Set that, or remove `member`.",
        );
    }
    if restore.clone_of.is_known() && restore.from == "survivor".into() {
        return error("clone_of", "A clone needs a snapshot. Remove `from`, or `clone_of`.");
    }
    let sources =
        [("store", &restore.store), ("file", &restore.file), ("directory", &restore.directory)];
    // An unknown value may turn out to be null.
    let is_open = sources.iter().any(|it| it.1.is_unknown());
    let given: Vec<_> = sources.iter().filter(|it| it.1.is_known()).map(|it| it.0).collect();
    let is_latest = restore.snapshot.known().is_none_or(|it| it == "latest");
    let from = match &restore.from {
        // Two sources are invalid for any value of `from`.
        Value::Unknown if given.len() < 2 => return Diagnostics::new(),
        Value::Unknown | Value::Null => None,
        Value::Known(from) => Some(from.as_str()),
    };
    match (from, given[..].as_ref()) {
        (Some("survivor"), []) => Diagnostics::new(),
        (Some("survivor"), [one, ..]) => {
            let detail = format!(
                "With `from = \"survivor\"`, the data comes from a surviving member. Remove `{one}`."
            );
            error(one, &detail)
        }
        (_, []) if is_open => Diagnostics::new(),
        (_, []) => error(
            "directory",
            "None of `file`, `directory` and `store` is set. Set exactly one of them.",
        ),
        (_, ["file"]) if !is_latest => {
            let detail = "`file` already names the snapshot. Remove `snapshot`, which applies only to `store` and `directory`.";
            error("snapshot", detail)
        }
        (_, [_]) => Diagnostics::new(),
        (_, [_, second, ..]) => error(
            second,
            "More than one of `file`, `directory` and `store` is set. Set exactly one of them.",
        ),
    }
}
