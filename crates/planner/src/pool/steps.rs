//! The steps of a pool, and what each is expected to do.

use std::fmt;

use super::{Cordon, Facts, Files, Health, NodeFacts, Observed, Progress};
use crate::Kind;
use crate::host::Owner;
use crate::name::{List, Name};

/// One action, for all of these nodes at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// What is done.
    pub action: Action,
    /// Empty for what concerns the cluster.
    pub nodes: Vec<Name>,
}

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Writes an unfinished record, before anything else.
    TakeOwnership,
    /// Packages and binaries. Nothing restarts.
    Install,
    /// Archives of images, into a runtime that runs.
    ImportImages,
    /// Writes what nodes need in the cluster.
    ApplyObjects,
    /// Leaves the add-ons to another pool.
    ReleaseObjects,
    /// Creates the Node object, so that no pod comes before its taints, or updates labels and taints.
    Register,
    /// Writes the files, and starts runtime and kubelet with them. Containers keep running.
    Start,
    /// Cordons, and evicts pods within their budgets.
    Drain,
    /// The same without regard to budgets.
    StopPods,
    /// Takes back the cordon of a drain.
    Uncordon,
    /// Removes containers, services and files of the former host, or in a destroy of the present one. Its record goes last.
    Clean,
    /// Deletes the Node object.
    Delete,
    /// Writes a complete record.
    Record,
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        match self.action {
            Action::Start | Action::Drain => Kind::Restart,
            Action::StopPods | Action::Clean | Action::Delete => Kind::Remove,
            _ => Kind::Prepare,
        }
    }

    fn hosts(&self) -> Vec<&str> {
        self.nodes.iter().map(Name::as_str).collect()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.action {
            Action::TakeOwnership => "take ownership of ",
            Action::Install => "install containerd and the kubelet on ",
            Action::ImportImages => "import images on ",
            Action::ApplyObjects => "apply the bootstrap objects and add-ons",
            Action::ReleaseObjects => "leave the add-ons to other pools",
            Action::Register => "register labels and taints of ",
            Action::Start => "configure and start the kubelet on ",
            Action::Drain => "drain ",
            Action::StopPods => "stop the pods on ",
            Action::Uncordon => "uncordon ",
            Action::Clean => "remove containers and the kubelet of ",
            Action::Delete => "delete the Node object of ",
            Action::Record => "record the configuration on ",
        };
        write!(f, "{text}{}", List(&self.nodes))
    }
}

/// Changes an observation as if the step had succeeded.
pub fn predict(observed: &mut Observed, Step { action, nodes }: &Step) {
    let Some(cluster) = &mut observed.cluster else { return };
    if nodes.is_empty() {
        cluster.objects = Progress::Done;
    }
    for name in nodes {
        let host = observed.hosts.get_mut(name).and_then(Option::as_mut);
        match (action, host, cluster.nodes.get_mut(name)) {
            (Action::TakeOwnership, Some(host), _) => host.owner = Owner::Unfinished,
            (Action::Record, Some(host), _) => host.owner = Owner::Ours { is_current: true },
            (Action::Install, Some(host), _) => host.is_installed = true,
            (Action::ImportImages, Some(host), _) => host.lacks_images = false,
            (Action::Register, _, Some(node)) => node.matches_spec = true,
            (Action::Register, _, None) => {
                drop(cluster.nodes.insert(name.clone(), NodeFacts::new(None)));
            }
            (Action::Start, Some(host), Some(node)) => {
                (host.files, host.health) = (Files::Current, Health::Serving);
                (node.machine, node.is_alive) = (Some(host.machine.clone()), true);
            }
            (Action::Drain | Action::StopPods, _, Some(node)) => node.cordon = Cordon::Drained,
            (Action::Uncordon, _, Some(node)) => node.cordon = Cordon::None,
            (Action::Delete, ..) => drop(cluster.nodes.remove(name)),
            (Action::Clean, host, _) => {
                if let Some(it) = observed.former.get_mut(name).map_or(host, Option::as_mut) {
                    *it = Facts::bare(it.machine.clone());
                }
            }
            _ => {}
        }
    }
}
