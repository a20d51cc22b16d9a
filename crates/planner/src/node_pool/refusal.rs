//! Refusals of the node pool planner.

use super::observed::kernel::MissingModules;
use crate::control_plane::Version;
use crate::host::RENEW_IDENTITY;
use crate::name::{List, Name};

/// A reason why the planner refuses to continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The node's host belongs to another resource, which the second field describes.
    #[error(
        "the host of {0} belongs to {1}. Remove the host from that resource first, or use another host"
    )]
    Foreign(Name, String),
    /// A kubelet cannot run on the node's host.
    #[error("{0} cannot be a node: {1}")]
    Unsuitable(Name, Obstacle),
    /// The kubelet version (first field) is incompatible with the version of the API servers (second field).
    #[error(
        "kubelet {0} is not compatible with control plane version {1}. Set `version` to the control plane's minor version or one of the three before it, or upgrade the control plane first"
    )]
    Skew(Version, Version),
    /// The kubelet version is incompatible with the minor version that the API servers emulate.
    #[error(
        "kubelet {0} is not compatible with a control plane that emulates 1.{1}. Set `version` to a release of 1.{1} or of one of the three minor versions before it, or remove `emulated_version` from the control plane first"
    )]
    Emulated(Version, u16),
    /// A node outside the pool has this name, so two kubelets would share one Node object.
    #[error(
        "the cluster already has a node named {0}, which does not belong to this pool. Choose another name, or run `kubectl delete node {0}` if that machine is gone"
    )]
    NameTaken(Name),
    /// The Node object has this provider ID instead of the configured one.
    #[error(
        "the Node object of {0} has the provider ID {1}, which Kubernetes does not allow to change. Set `provider_id` to that value or to null. To use another ID, remove {0} from `nodes` in one apply and add it in the next"
    )]
    ProviderId(Name, String),
    /// Two node names refer to the same machine. The new name comes first.
    #[error(
        "{0} is the same machine as the node {1}. To rename a node, remove it in one apply and add it in the next. If the machine was cloned, run `{RENEW_IDENTITY}` on the clone and reboot it"
    )]
    SameMachine(Name, Name),
    /// More nodes would join (first field) than there are free pod address ranges (second field).
    #[error(
        "the control plane's `pod_cidrs` has too few free address ranges for the joining nodes ({0} needed, {1} free). Remove other nodes first"
    )]
    NoPodRange(usize, usize),
    /// A node that this run has started did not become ready. The second field is the cause.
    #[error("{0} did not become ready, so no further nodes are drained: {1}")]
    NotReady(Name, String),
    /// A drained node failed the sandbox test after its restart. The second field is the error of the container runtime.
    #[error(
        "{0} cannot start pods after its restart, so it stays cordoned and no further nodes are drained. Undo the change to the pool or repair the host, and apply again. To accept the node as it is, run `kubectl uncordon {0}` before the apply. The test sandbox failed with: {1}"
    )]
    NoSandbox(Name, String),
    /// The pods of these DaemonSets did not become Ready again on a changed node.
    #[error(
        "the pods of these DaemonSets were Ready on {0} before its change, and are not Ready any more: {pods}. The node stays cordoned, and no further nodes are drained. `kubectl describe` of such a pod shows the cause. Undo the change to the pool or repair the pods, and apply again. To accept the node as it is, run `kubectl uncordon {0}` before the apply",
        pods = List(.1)
    )]
    BrokenDaemons(Name, Vec<String>),
    /// A new node failed the sandbox test that precedes a drain. The second field is the error of the container runtime.
    #[error(
        "the new node {0} cannot start pods, so no further nodes are drained. Correct `container_runtime`, repair the host or remove {0} from `nodes`, and apply again. The test sandbox failed with: {1}"
    )]
    NoSandboxOnNewNode(Name, String),
    /// These hosts are unreachable, and their nodes are drained or have not joined yet.
    #[error("the apply cannot finish while these hosts are unreachable: {}. Start them, or remove them from `nodes`", List(.0))]
    Unreachable(Vec<Name>),
    /// These nodes leave the pool, and refused writes have prevented their drains. The second field describes the refusals.
    #[error("{} cannot be removed without a drain, and Kubernetes refuses writes: {}. Repair the webhook or correct the policy, and apply again", List(.0), .1.join("; "))]
    Undrained(Vec<Name>, Vec<String>),
    /// A destroy cannot clean up these unreachable hosts, so their pods would keep running.
    #[error("these hosts are unreachable and were not cleaned up, so their pods may still be running: {}. Start them, or add them to `lost_hosts` and apply", List(.0))]
    UnreachableAtDestroy(Vec<Name>),
    /// A destroy must drain the nodes, and no API server answers.
    #[error(
        "no API server answers, so the nodes cannot be drained before the destroy. Repair the control plane. To stop the pods without a drain, set `drain_on_destroy = false` and apply first"
    )]
    NoApiAtDestroy,
}

impl Refusal {
    /// Returns the title of the error, which names the problem.
    pub fn title(&self) -> &'static str {
        match self {
            Self::Foreign(..) => "A node's host belongs to another resource",
            Self::Unsuitable(..) => "A host cannot run a kubelet",
            Self::Skew(..) | Self::Emulated(..) => {
                "The kubelet version is incompatible with the control plane"
            }
            Self::NameTaken(_) => "A node name is already in use",
            Self::ProviderId(..) => "A node's provider ID cannot change",
            Self::NoApiAtDestroy => "The nodes cannot be drained before the destroy",
            Self::Undrained(..) => "Nodes cannot be drained before their removal",
            Self::SameMachine(..) => "Two nodes are the same machine",
            Self::NoPodRange(..) => "Too few pod address ranges are free",
            Self::NotReady(..) => "A node did not become ready",
            Self::NoSandbox(..) | Self::NoSandboxOnNewNode(..) => "A node cannot start pods",
            Self::BrokenDaemons(..) => "The change of a node has broken its pods",
            Self::Unreachable(_) => "Hosts of the node pool are unreachable",
            Self::UnreachableAtDestroy(_) => "Unreachable hosts block the destroy of the node pool",
        }
    }
}

/// A condition that prevents a kubelet from running on a host.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The host does not run systemd, which the pool's units need.
    #[error("the host does not run systemd")]
    NoSystemd,
    /// The host has a kubelet from another pool or cluster.
    #[error(
        "the host already has a kubelet.service. Remove the host from its current pool or cluster first. If it joined with kubeadm, run `kubeadm reset` and uninstall the packages kubelet and kubeadm"
    )]
    OtherKubelet,
    /// The host has a containerd unit that the pool would overwrite.
    #[error(
        "the host already has /etc/systemd/system/containerd.service, which the pool would overwrite. Remove that file"
    )]
    OtherRuntime,
    /// A drop-in file at this path would make the pool's unit start another command.
    #[error(
        "{0} replaces the command of kubelet.service. Remove that file, or the package that it belongs to, such as kubeadm"
    )]
    DropIn(String),
    /// Another program listens on this port of a new node.
    #[error(
        "its port {0} is already in use. Run `ss -ltnp sport = :{0}` there to find the program, and uninstall or disable it"
    )]
    Port(u16),
    /// Swap is enabled, so the kubelet would refuse to start.
    #[error(
        "swap is enabled. Run `swapoff -a` and remove the swap entry from /etc/fstab, or set `kubelet.config.failSwapOn = false`"
    )]
    Swap,
    /// The host uses cgroup v1, so the kubelet would refuse to start.
    #[error(
        "the host uses cgroup v1, on which kubelet 1.35 and later refuse to start. Boot the host with `systemd.unified_cgroup_hierarchy=1`, or set `kubelet.config.failCgroupV1 = false`"
    )]
    CgroupV1,
    /// The kernel of a new host lacks modules that containerd or the pod network needs.
    #[error("{0}")]
    KernelModules(MissingModules),
}
