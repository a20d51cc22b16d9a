//! Why a pool is not changed.

use crate::host::RENEW_IDENTITY;
use crate::kubernetes::Version;
use crate::name::{List, Name};

/// Why the planner does not continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The host, and whose it is.
    #[error("the host of {0} belongs to {1}")]
    Foreign(Name, String),
    /// No kubelet would run there.
    #[error("{0} cannot be a node: {1}")]
    Unsuitable(Name, Obstacle),
    /// The versions of kubelets and API servers.
    #[error(
        "kubelet {0} cannot run with a control plane of {1}: set `version` to its minor or one of the three before, or upgrade the control plane first"
    )]
    Skew(Version, Version),
    /// Two kubelets would share a Node object.
    #[error(
        "the cluster has a node {0} that is not in this pool: choose another name, or run `kubectl delete node {0}` if that machine is gone"
    )]
    NameTaken(Name),
    /// The new name, and the other one.
    #[error(
        "{0} is the same machine as the node {1}. To rename a node, remove it in one apply and add it in the next; if the machine was cloned, run `{RENEW_IDENTITY}` there and reboot it"
    )]
    SameMachine(Name, Name),
    /// How many ranges are needed, and how many are free.
    #[error(
        "`pod_cidrs` of the control plane has address ranges for {1} more nodes, and {0} would join: remove other nodes first"
    )]
    NoPodRange(usize, usize),
    /// The node, and why.
    #[error("{0} did not become ready, so no other node is drained: {1}")]
    NotReady(Name, String),
    /// They are drained or have not joined.
    #[error("the pool cannot be finished while these hosts are unreachable: {}. Start them, or remove them from `nodes`", List(.0))]
    Unreachable(Vec<Name>),
    /// Their pods would keep running.
    #[error("these hosts are unreachable and were not cleaned: {}. Start them, or add them to `lost_hosts` and apply", List(.0))]
    UnreachableAtDestroy(Vec<Name>),
}

/// What keeps a kubelet from running on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The units need it.
    #[error("its services are not run by systemd")]
    NoSystemd,
    /// Of another pool or cluster.
    #[error(
        "it has a kubelet.service already. Remove it from its pool or cluster first; after kubeadm, run `kubeadm reset` and uninstall the package kubelet"
    )]
    OtherKubelet,
    /// It would be overwritten.
    #[error(
        "it has a /etc/systemd/system/containerd.service that the pool would replace: remove that file"
    )]
    OtherRuntime,
    /// The kubelet refuses to start.
    #[error(
        "swap is on. Run `swapoff -a` and remove it from /etc/fstab, or set `kubelet.config.failSwapOn = false`"
    )]
    Swap,
    /// Likewise.
    #[error(
        "it has cgroup v1, which kubelets refuse from 1.35 on. Boot it with `systemd.unified_cgroup_hierarchy=1`, or set `kubelet.config.failCgroupV1 = false`"
    )]
    CgroupV1,
}
