//! Desired and observed state of a node pool.

pub mod kernel;
pub mod sysctl;

use std::collections::{BTreeMap, BTreeSet};

use super::postponement::PostponedWrite;
use super::{Action, Obstacle};
use crate::control_plane::Version;
use crate::host::{MachineId, Owner};
use crate::name::Name;

/// The settings that affect the choice of steps. All other settings only affect the rendered files.
#[derive(Clone, Debug)]
pub struct Desired {
    /// Version of the kubelets.
    pub version: Version,
    /// Maximum number of nodes that may be drained at the same time.
    pub max_unavailable: usize,
    /// Nodes whose machines are gone permanently. A destroy does not wait for them.
    pub lost: BTreeSet<Name>,
    /// True if a destroy drains the nodes, instead of stopping all pods at once.
    pub drains_on_destroy: bool,
}

/// Observed state of a pool's hosts and of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The host of each configured node. `None` marks a host that did not answer.
    pub hosts: BTreeMap<Name, Option<Facts>>,
    /// Former hosts of nodes that were removed or moved to another host. `None` marks a host that did not answer.
    pub former: BTreeMap<Name, Option<Facts>>,
    /// State of the cluster, or `None` if no API server answered.
    pub cluster: Option<Cluster>,
    /// The work that this run has given up, because Kubernetes has refused a write.
    pub postponed: Vec<PostponedWrite>,
}

/// Observed state of a host that answered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Facts {
    /// Identity of the machine.
    pub machine: MachineId,
    /// Owner of the node on this host, according to the host record.
    pub owner: Owner,
    /// The condition that prevents a kubelet from starting on this host, if any.
    pub obstacle: Option<Obstacle>,
    /// True if the required packages and binaries are installed.
    pub is_installed: bool,
    /// True if containerd and the kubelet are running and at least one image archive has not been imported. Any other node imports its
    /// archives when it is started: after an interrupted start, the running containerd may not be the one that its unit names.
    pub lacks_images: bool,
    /// State of the settings that the services were started with.
    pub files: Files,
    /// True if files that can be written without a restart differ from the desired ones. These are the registry files and, while
    /// `files` is current, the units and configuration files, which the provider may have corrected or someone may have edited.
    pub needs_rewrite: bool,
    /// True if the kubelet may still use another endpoint than the configured one.
    pub needs_switch: bool,
    /// True if containerd or the kubelet does not run, and this run has not tried to resume them.
    pub is_stopped: bool,
    /// True if the host keeps writes that Kubernetes has refused during a start or a switch.
    pub has_backlog: bool,
    /// True if the host's list of postponed work, which `status` reads, differs from that of this run.
    pub needs_note: bool,
    /// Health of the kubelet.
    pub health: Health,
    /// Result of this run's sandbox test.
    pub sandbox: Sandbox,
}

/// State of the settings that a host's services run with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// The pool has never started a kubelet on the host.
    Absent,
    /// The kubelet was started with other settings, or a restart was interrupted.
    Outdated,
    /// The kubelet was started with the configured settings.
    Current,
}

/// Result of starting a pod sandbox on a host. A node is Ready even if its container runtime cannot start one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sandbox {
    /// This run has not tested the container runtime since it last started the runtime.
    Untested,
    /// The sandbox started.
    Started,
    /// The sandbox image is not on the host and could not be pulled.
    NoImage {
        /// The error of the container runtime.
        error: String,
        /// True if pods are running on other nodes of the pool, which shows that the image was available before.
        pool_runs_pods: bool,
    },
    /// The container runtime failed. The field is its error.
    Failed(String),
    /// The sandbox started, but the pods of these DaemonSets were Ready before the node's change, and are not Ready any more.
    BrokenDaemons(Vec<String>),
}

/// Health of a kubelet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// The kubelet has reported ready since its last start, and has its serving certificate.
    Serving,
    /// The kubelet is not serving, and this run has not started it.
    Down,
    /// This run has started the kubelet, which is not serving yet.
    Starting,
    /// The kubelet that this run has started keeps running, but Kubernetes refuses the writes that would show it to be serving.
    Unconfirmed,
    /// The kubelet timed out or crashed repeatedly after this run started it. The field is the cause.
    Failed(String),
}

/// State of the cluster, as the Kubernetes API reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Version of the control plane.
    pub version: Version,
    /// The earlier minor version that the control plane emulates.
    pub emulated: Option<u16>,
    /// Number of additional nodes for which a pod address range is available.
    pub free_ranges: usize,
    /// State of the Kubernetes objects that nodes need, including the add-ons.
    pub objects: Progress,
    /// All Node objects, including those outside this pool.
    pub nodes: BTreeMap<Name, NodeFacts>,
}

/// State of the Kubernetes objects that a pool manages, other than Node objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Some objects must be applied or deleted or, during a destroy, released.
    Pending,
    /// No object needs a change.
    Done,
}

/// Observed state of a Node object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    /// True if the node belongs to this pool.
    pub is_ours: bool,
    /// The machine ID that the kubelet has reported. `None` if no kubelet has reported yet.
    pub machine: Option<MachineId>,
    /// True if the node has the configured labels and taints.
    pub matches_spec: bool,
    /// The node's provider ID, if it differs from the configured one. Kubernetes does not allow it to change.
    pub other_provider_id: Option<String>,
    /// True if the kubelet is reporting its status, whether ready or not.
    pub is_alive: bool,
    /// Progress of the pool's drain of this node.
    pub cordon: Cordon,
}

/// Progress of a drain. A cordon that someone else has set counts as `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cordon {
    /// No drain has begun.
    None,
    /// The node is cordoned, and may still have pods to evict.
    Draining,
    /// The node is cordoned, and its pods have been evicted.
    Drained,
}

impl Facts {
    /// Returns the error of a restarted node's sandbox test, if it stops the rollout. A missing image does so only in a pool that runs pods.
    /// Any other pool may still be waiting for its images, and has no pods to lose.
    pub fn restart_failure(&self) -> Option<&String> {
        match &self.sandbox {
            Sandbox::Failed(error) | Sandbox::NoImage { error, pool_runs_pods: true } => {
                Some(error)
            }
            _ => None,
        }
    }

    /// Returns the DaemonSets whose pods the node's change has broken, if there are any.
    pub fn broken_daemons(&self) -> Option<&Vec<String>> {
        let Sandbox::BrokenDaemons(pods) = &self.sandbox else { return None };
        Some(pods)
    }

    /// Creates the facts of a host on which nothing is installed.
    pub fn bare(machine: MachineId) -> Self {
        Self {
            owner: Owner::Unowned,
            is_installed: false,
            files: Files::Absent,
            health: Health::Down,
            ..Self::serving(machine)
        }
    }

    /// Creates the facts of a healthy host that matches the configuration.
    pub fn serving(machine: MachineId) -> Self {
        Self {
            machine,
            owner: Owner::Ours { is_current: true },
            obstacle: None,
            is_installed: true,
            lacks_images: false,
            files: Files::Current,
            needs_rewrite: false,
            needs_switch: false,
            is_stopped: false,
            has_backlog: false,
            needs_note: false,
            health: Health::Serving,
            sandbox: Sandbox::Untested,
        }
    }
}

impl NodeFacts {
    /// Creates the facts of a node of this pool that matches the configuration.
    pub fn new(machine: Option<MachineId>) -> Self {
        Self {
            is_ours: true,
            is_alive: machine.is_some(),
            machine,
            matches_spec: true,
            other_provider_id: None,
            cordon: Cordon::None,
        }
    }
}

impl Observed {
    /// Returns the Node object with this name, if it belongs to the pool.
    pub fn node(&self, name: &Name) -> Option<&NodeFacts> {
        self.cluster.as_ref()?.nodes.get(name).filter(|it| it.is_ours)
    }

    /// Returns the configured hosts that answered.
    pub fn seen(&self) -> impl Iterator<Item = (&Name, &Facts)> {
        self.hosts.iter().filter_map(|(name, it)| Some((name, it.as_ref()?)))
    }

    /// Returns true if this Node object must be deleted, because its name is no longer configured or now refers to another machine.
    pub fn is_leaving(&self, name: &Name) -> bool {
        let Some(node) = self.node(name).filter(|_| self.former.contains_key(name)) else {
            return false;
        };
        let is_other = |it: &Facts| node.machine.as_ref().is_some_and(|own| *own != it.machine);
        self.hosts.get(name).is_none_or(|it| it.as_ref().is_some_and(is_other))
    }

    /// Returns true if the pool must remove its services and files from the node's former host. They stay while the node's new host is
    /// unreachable.
    pub fn needs_cleaning(&self, name: &Name) -> bool {
        let Some(Some(former)) = self.former.get(name) else { return false };
        former.owner.is_us()
            && self.hosts.get(name) != Some(&None)
            && !self.seen().any(|it| it.1.machine == former.machine)
    }

    /// Returns true if this run has given up an action on this node.
    pub fn is_postponed(&self, action: Action, name: &Name) -> bool {
        self.postponed.iter().any(|it| it.action == action && it.node.as_ref() == Some(name))
    }

    /// Returns true if this run has given up an action on any node or object.
    pub(super) fn has_postponed(&self, action: Action) -> bool {
        self.postponed.iter().any(|it| it.action == action)
    }

    pub(super) fn cordon(&self, name: &Name) -> Cordon {
        self.node(name).map_or(Cordon::None, |it| it.cordon)
    }
}
