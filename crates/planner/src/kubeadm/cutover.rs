//! The conditions under which a new control plane may take over from kubeadm.

use super::{MANIFESTS, StaticPod};
use crate::control_plane::Component;

/// The reason why no new API server may start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// An old host cannot be checked.
    #[error(
        "the API server on {host} is not known to be stopped: {cause}. Make the host reachable. Only if the machine is gone for good, remove it from `migrate_from`"
    )]
    Unseen { host: String, cause: String },
    /// Old components run, or the kubelet would start them.
    #[error(
        "the old control plane is not stopped: {}. For the cutover, move all files except etcd.yaml out of {MANIFESTS} on each old host",
        .0.join(", ")
    )]
    Running(Vec<String>),
    /// The new etcd has no Kubernetes objects.
    #[error(
        "the new etcd does not have the objects of the kubeadm cluster, and kubelets that reach an empty control plane delete their pods. Run `terraform-provider-ha migrate --snapshot` with the old hosts, and apply with that file in `restore`"
    )]
    NotRestored,
    /// One of the two etcd clusters does not answer.
    #[error(
        "the restored data cannot be compared with the old etcd: {0}. Both etcd clusters must have a quorum; apply again when they do"
    )]
    Uncompared(String),
    /// The two etcd clusters differ in the revision of their latest Lease.
    #[error(
        "the restored snapshot is not the last one of the kubeadm cluster: its newest Lease has revision {new}, and that of the old etcd {old}. Run `terraform-provider-ha migrate --snapshot` again, and raise `restore.generation`"
    )]
    OtherSnapshot { old: i64, new: i64 },
}

/// Describes the components on an old host that have a process or a manifest.
pub fn still_running(host: &str, processes: &[String], pods: &[StaticPod]) -> Vec<String> {
    let describe = |program: &str| {
        if processes.iter().any(|it| it == program) {
            return Some(format!("{program} runs on {host}"));
        }
        pods.iter()
            .find(|it| it.program == program)
            .map(|it| format!("{host} has the manifest {}", it.file))
    };
    Component::ALL.iter().filter_map(|it| describe(it.program())).collect()
}

/// Compares the revisions of the latest Lease in the old and the new etcd. A running control plane writes a Lease every two seconds,
/// and a restore keeps the revisions of keys. `old` is `None` if there is no old etcd to compare with.
pub fn check_snapshot(
    old: Result<Option<i64>, String>,
    new: Result<Option<i64>, String>,
) -> Result<(), Obstacle> {
    let new = new.map_err(Obstacle::Uncompared)?.ok_or(Obstacle::NotRestored)?;
    match old.map_err(Obstacle::Uncompared)? {
        Some(old) if old != new => Err(Obstacle::OtherSnapshot { old, new }),
        _ => Ok(()),
    }
}
