//! What a pool is to be, and what was seen of it.

use std::collections::{BTreeMap, BTreeSet};

use super::Obstacle;
use crate::host::{MachineId, Owner};
use crate::kubernetes::Version;
use crate::name::Name;

/// What decides about the steps. The rest of the spec is in the files.
#[derive(Clone, Debug)]
pub struct Desired {
    /// Of the kubelets.
    pub version: Version,
    /// How many nodes may be drained at once.
    pub max_unavailable: usize,
    /// A destroy does not wait for them.
    pub lost: BTreeSet<Name>,
}

/// One observation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The host of each wanted node. None: it did not answer.
    pub hosts: BTreeMap<Name, Option<Facts>>,
    /// Hosts that nodes had, likewise.
    pub former: BTreeMap<Name, Option<Facts>>,
    /// None: no API server answered.
    pub cluster: Option<Cluster>,
}

/// A host that answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Which one it is.
    pub machine: MachineId,
    /// Whose it is.
    pub owner: Owner,
    /// Why no kubelet can be started there.
    pub obstacle: Option<Obstacle>,
    /// It has the packages and binaries.
    pub is_installed: bool,
    /// Its runtime runs, and lacks an archive of images.
    pub lacks_images: bool,
    /// What its services were started with.
    pub files: Files,
    /// Of its kubelet.
    pub health: Health,
}

/// Units and configuration of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// No kubelet was started there.
    Absent,
    /// Of another spec, or edited.
    Outdated,
    /// As specified.
    Current,
}

/// How a kubelet is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// It has reported that it is ready since its last start, and has its serving certificate.
    Serving,
    /// It does not serve, and this run has not started it.
    Down,
    /// This run has started it.
    Starting,
    /// It has had its time; why it does not serve.
    Failed(String),
}

/// What the API reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Of the control plane.
    pub version: Version,
    /// For how many more nodes there is a range of pod addresses.
    pub free_ranges: usize,
    /// Of the objects that nodes need.
    pub objects: Progress,
    /// All Node objects, also those of others.
    pub nodes: BTreeMap<Name, NodeFacts>,
}

/// How far the objects of a pool are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Some have to be written or deleted; in a destroy, released.
    Pending,
    /// Nothing is left to do.
    Done,
}

/// A Node object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    /// It belongs to this pool.
    pub is_ours: bool,
    /// As its kubelet has reported, if one ever did.
    pub machine: Option<MachineId>,
    /// It has its labels and taints.
    pub matches_spec: bool,
    /// Its kubelet reports.
    pub is_alive: bool,
    /// What the pool has done to it.
    pub cordon: Cordon,
}

/// How far a drain is. A cordon of another party is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cordon {
    /// None was begun.
    None,
    /// Pods may be left.
    Draining,
    /// It has ended.
    Drained,
}

impl Facts {
    /// A host with nothing on it.
    pub fn bare(machine: MachineId) -> Self {
        Self {
            owner: Owner::Unowned,
            is_installed: false,
            files: Files::Absent,
            health: Health::Down,
            ..Self::serving(machine)
        }
    }

    /// A host that is as specified.
    pub fn serving(machine: MachineId) -> Self {
        Self {
            machine,
            owner: Owner::Ours { is_current: true },
            obstacle: None,
            is_installed: true,
            lacks_images: false,
            files: Files::Current,
            health: Health::Serving,
        }
    }
}

impl NodeFacts {
    /// One that is as specified.
    pub fn new(machine: Option<MachineId>) -> Self {
        Self {
            is_ours: true,
            is_alive: machine.is_some(),
            machine,
            matches_spec: true,
            cordon: Cordon::None,
        }
    }
}

impl Observed {
    /// The Node object of this name, if it belongs to the pool.
    pub fn node(&self, name: &Name) -> Option<&NodeFacts> {
        self.cluster.as_ref()?.nodes.get(name).filter(|it| it.is_ours)
    }

    /// Wanted hosts that answered.
    pub fn seen(&self) -> impl Iterator<Item = (&Name, &Facts)> {
        self.hosts.iter().filter_map(|(name, it)| Some((name, it.as_ref()?)))
    }

    /// Whether the Node object of this name has to go: its name is not wanted, or is that of another machine now.
    pub fn is_leaving(&self, name: &Name) -> bool {
        let Some(node) = self.node(name).filter(|_| self.former.contains_key(name)) else {
            return false;
        };
        let is_other = |it: &Facts| node.machine.as_ref().is_some_and(|own| *own != it.machine);
        self.hosts.get(name).is_none_or(|it| it.as_ref().is_some_and(is_other))
    }

    /// Whether the former host of this name has something of the pool to remove. It keeps that while its successor is unreachable.
    pub fn needs_cleaning(&self, name: &Name) -> bool {
        let Some(Some(former)) = self.former.get(name) else { return false };
        former.owner.is_us()
            && self.hosts.get(name) != Some(&None)
            && !self.seen().any(|it| it.1.machine == former.machine)
    }

    pub(super) fn cordon(&self, name: &Name) -> Cordon {
        self.node(name).map_or(Cordon::None, |it| it.cordon)
    }
}
