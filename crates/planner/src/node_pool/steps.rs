//! Steps of the node pool planner, and the simulation of their effects.

use std::collections::BTreeMap;
use std::fmt;

use super::{Cordon, Facts, Files, Health, NodeFacts, Observed, Progress, Sandbox};
use crate::Kind;
use crate::host::Owner;
use crate::name::{List, Name};

/// An action that is performed on several nodes in parallel.
#[derive(Clone, Debug)]
pub struct Step {
    /// The action to perform.
    pub action: Action,
    /// The nodes to act on. Empty for an action on cluster-wide objects.
    pub nodes: Vec<Name>,
    /// The reasons for a drain, a restart or a removal, each with the nodes that it applies to. Only used for display.
    pub reasons: BTreeMap<Reason, Vec<Name>>,
}

/// Ignores the reasons, so that the engine recognises a repeated step even if its reason has changed.
impl PartialEq for Step {
    fn eq(&self, other: &Self) -> bool {
        self.action == other.action && self.nodes == other.nodes
    }
}

impl Eq for Step {}

/// The reason why a node is drained, restarted or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The node was started with other settings.
    Outdated,
    /// The node's files are current, but its kubelet is not serving.
    Unhealthy,
    /// The node's name now refers to another host.
    Replaced,
    /// The node is no longer configured.
    Removed,
    /// The whole pool is being destroyed.
    Destroyed,
}

/// The operation that a step performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write the host record, marked as an unfinished creation. This precedes every other change to the host.
    TakeOwnership,
    /// Install packages and binaries, without restarting anything.
    Install,
    /// Import image archives into the running container runtime.
    ImportImages,
    /// Write the registry files and, unless the node awaits a restart, its units and configuration files. Nothing is restarted.
    Rewrite,
    /// Check that the node reaches the configured endpoint, and restart its kubelet with it. Containers keep running.
    Switch,
    /// Create, update or delete the Kubernetes objects that nodes need, including the add-ons.
    ApplyObjects,
    /// Give up ownership of the add-ons, so that another pool can manage them.
    ReleaseObjects,
    /// Create the Node object or update its labels and taints. Creating it before the kubelet starts ensures that no pod is scheduled
    /// before the taints are set.
    Register,
    /// Write the units and configuration files, then start or restart containerd and the kubelet. Containers keep running.
    Start,
    /// Start a stopped kubelet and containerd with the files that they have, so that the node serves until its drain.
    Resume,
    /// Repeat the writes that Kubernetes has refused during a start or a switch.
    CatchUp,
    /// Start and remove a pod sandbox. A sandbox that fails is a result for the next observation, and does not fail the step.
    TestSandbox,
    /// Cordon the node and evict its pods, respecting their disruption budgets.
    Drain,
    /// Cordon the node and delete its pods, ignoring their disruption budgets.
    StopPods,
    /// Undo the cordon that a drain has set.
    Uncordon,
    /// Remove containers, services and files from the node's former host, or from its current host during a destroy. The host record is
    /// removed last.
    Clean,
    /// Delete the Node object.
    Delete,
    /// Write the list of postponed work to the host.
    Note,
    /// Write the applied configuration to the host record.
    Record,
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        match self.action {
            Action::Start | Action::Resume | Action::Switch | Action::Drain => Kind::Restart,
            Action::StopPods | Action::Clean | Action::Delete => Kind::Remove,
            _ => Kind::Prepare,
        }
    }

    fn hosts(&self) -> Vec<&str> {
        self.nodes.iter().map(Name::as_str).collect()
    }

    fn is_bookkeeping(&self) -> bool {
        matches!(self.action, Action::TakeOwnership | Action::Note | Action::Record)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Outdated => "kubelet or containerd version or configuration changed",
            Self::Unhealthy => "node is unhealthy",
            Self::Replaced => "host replaced in `nodes`",
            Self::Removed => "removed from `nodes`",
            Self::Destroyed => "the pool is being destroyed",
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.action {
            Action::TakeOwnership => "write the pool's ownership record on ",
            Action::Install => "install containerd and the kubelet on ",
            Action::ImportImages => "import the image archives on ",
            Action::Rewrite => "rewrite the units and configuration files on ",
            Action::ApplyObjects => {
                "apply the kubelet bootstrap objects and the add-ons to the cluster"
            }
            Action::ReleaseObjects => "release the add-ons, so that another pool can manage them",
            Action::Register => "set labels and taints on the Node object of ",
            Action::Start => "configure and start the kubelet on ",
            Action::Resume => "start the stopped kubelet with its previous settings on ",
            Action::CatchUp => "repeat the postponed writes for ",
            Action::Note => "record the postponed work on ",
            Action::TestSandbox => "start a test sandbox on ",
            Action::Drain => "drain ",
            Action::Switch => "switch the kubelet to the new endpoint on ",
            Action::StopPods => "stop the pods on ",
            Action::Uncordon => "uncordon ",
            Action::Clean => "remove the containers and the kubelet from ",
            Action::Delete => "delete the Node object of ",
            Action::Record => "record the applied configuration on ",
        };
        write!(f, "{text}{}", List(&self.nodes))?;
        if self.action == Action::Rewrite {
            f.write_str(" (no restart)")?;
        } else if self.action == Action::Switch {
            f.write_str(" (no drain)")?;
        }
        for (index, (reason, nodes)) in self.reasons.iter().enumerate() {
            write!(f, "{} {reason}", if index == 0 { ":" } else { ";" })?;
            if nodes.len() < self.nodes.len() {
                write!(f, " ({})", List(nodes))?;
            }
        }
        Ok(())
    }
}

/// Applies the expected effect of a step to `observed`.
pub fn predict(observed: &mut Observed, Step { action, nodes, .. }: &Step) {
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
            (Action::Rewrite, Some(host), _) => host.needs_rewrite = false,
            (Action::Switch, Some(host), _) => host.needs_switch = false,
            (Action::Resume, Some(host), _) => host.is_stopped = false,
            (Action::CatchUp, Some(host), _) => host.has_backlog = false,
            (Action::Note, Some(host), _) => host.needs_note = false,
            (Action::TestSandbox, Some(host), _) => host.sandbox = Sandbox::Started,
            (Action::Register, _, Some(node)) => node.matches_spec = true,
            (Action::Register, _, None) => {
                drop(cluster.nodes.insert(name.clone(), NodeFacts::new(None)));
            }
            (Action::Start, Some(host), Some(node)) => {
                (host.files, host.health) = (Files::Current, Health::Serving);
                (host.needs_rewrite, host.sandbox) = (false, Sandbox::Untested);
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
