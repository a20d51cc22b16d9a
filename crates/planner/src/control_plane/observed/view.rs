//! Queries that combine the spec with one observation.

use std::collections::BTreeSet;

use super::{Facts, Leader, Node, Observed, Settings};
use crate::Next;
use crate::control_plane::ClusterWork;
use crate::control_plane::desired::Desired;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::version::Version;
use crate::control_plane::phases::PhaseResult;
use crate::control_plane::refusal::Refusal;
use crate::host::{MachineId, Owner};
use crate::name::Name;

/// A desired node and its observation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeView<'a> {
    pub(crate) name: &'a Name,
    /// `None` if the host is unreachable.
    pub(crate) facts: Option<&'a Facts>,
    /// The settings of an unreachable node's API server when it was last seen.
    pub(crate) last: Option<Settings>,
}

pub(crate) struct View<'a> {
    pub(crate) desired: &'a Desired,
    pub(crate) observed: &'a Observed,
    /// The desired nodes, sorted by name.
    pub(crate) node_views: Vec<NodeView<'a>>,
}

impl<'a> View<'a> {
    pub(crate) fn new(desired: &'a Desired, observed: &'a Observed) -> Self {
        let node_view = |name: &'a Name| match observed.nodes.get(name) {
            Some(Node::Seen(facts)) => NodeView { name, facts: Some(facts), last: None },
            Some(Node::Unreachable { last }) => NodeView { name, facts: None, last: *last },
            None => NodeView { name, facts: None, last: None },
        };
        Self { desired, observed, node_views: desired.nodes.keys().map(node_view).collect() }
    }

    /// Returns the desired nodes that are reachable.
    pub(crate) fn seen(&self) -> impl Iterator<Item = (&'a Name, &'a Facts)> + use<'a, '_> {
        self.node_views.iter().filter_map(|it| Some((it.name, it.facts?)))
    }

    /// Returns the former nodes that are reachable and still belong to the control plane.
    pub(crate) fn leaving(&self) -> impl Iterator<Item = (&'a Name, &'a Facts)> + use<'a> {
        let seen = others(self.observed).filter_map(|(name, it)| Some((name, it.seen()?)));
        seen.filter(|(_, it)| it.owner.is_us())
    }

    /// Returns the names of the reachable desired nodes that satisfy the predicate.
    pub(crate) fn names_of(&self, is_it: impl Fn(&Facts) -> bool) -> Vec<Name> {
        self.seen().filter(|(_, it)| is_it(it)).map(|(name, _)| name.clone()).collect()
    }

    /// Returns true if this run has tried the work, and leaves it to a later apply.
    pub(crate) fn has_postponed(&self, work: ClusterWork) -> bool {
        self.observed.in_cluster.postponed.contains(&work)
    }

    /// Returns the desired nodes that are unreachable and have never been observed.
    pub(crate) fn never_seen(&self) -> Vec<Name> {
        let never = self.node_views.iter().filter(|it| it.facts.is_none() && it.last.is_none());
        never.map(|it| it.name.clone()).collect()
    }

    /// Returns true if this is the only desired node, so that no other node can serve while it restarts.
    fn is_alone(&self, name: &Name) -> bool {
        self.desired.nodes.len() == 1 && self.desired.nodes.contains_key(name)
    }

    /// Returns true if the spec has other nodes, but none of their API servers is ready.
    pub(crate) fn is_last(&self, name: &Name) -> bool {
        let mut others = self.seen().filter(|(it, _)| *it != name);
        !self.is_alone(name) && !others.any(|(_, it)| it.serves())
    }

    /// Returns the refusal or wait that prevents stopping this node now, or `None` if it may be stopped.
    pub(crate) fn bars_stop_of(&self, name: &Name) -> PhaseResult {
        if self.is_alone(name) {
            return None;
        }
        if self.is_last(name) {
            return Some(Next::Refuse(Refusal::WouldStopLast(name.clone())));
        }
        // Only the postponed work would end these waits.
        if self.has_postponed(ClusterWork::Bindings) || self.has_postponed(ClusterWork::Election) {
            return None;
        }
        // The settings that a restart replaces may be what prevents an election.
        let is_failing = self.seen().any(|(other, facts)| other == name && facts.is_failing);
        if is_failing || self.observed.in_cluster.is_election_overdue {
            return None;
        }
        let Some(leaders) = &self.observed.leaders else {
            return Some(Next::Wait(
                "an API server to report the leaders of the controller manager and the scheduler; a busy one throttles that request"
                    .to_owned(),
            ));
        };
        let missing = leaders.missing()?;
        Some(Next::Wait(format!("a {missing} to be elected leader")))
    }

    /// Returns true if this node's instance of the component holds the leader lease.
    pub(crate) fn is_leader(&self, name: &Name, component: Component) -> bool {
        let Some(leaders) = &self.observed.leaders else { return false };
        let leader = match component {
            Component::ApiServer => return false,
            Component::ControllerManager => &leaders.controller_manager,
            Component::Scheduler => &leaders.scheduler,
        };
        matches!(leader, Leader::Node(it) if it == name)
    }

    /// Returns the version for a new node: that of the existing nodes, until one of them has the desired minor version.
    pub(crate) fn joining_version(&self) -> Version {
        let wanted = self.desired.version;
        let established = self.seen().filter(|(_, it)| matches!(it.owner, Owner::Ours { .. }));
        let on_disk = established.filter_map(|(_, it)| it.part(Component::ApiServer).on_disk);
        let last = self.node_views.iter().filter_map(|it| it.last);
        let all: Vec<_> = on_disk.chain(last).map(|it| it.version).collect();
        if all.iter().any(|it| it.minor == wanted.minor) {
            return wanted;
        }
        all.into_iter().min().unwrap_or(wanted)
    }
}

/// Returns the former hosts that are not also the machine of a desired node.
pub(crate) fn others(observed: &Observed) -> impl Iterator<Item = (&Name, &Node)> {
    let wanted: BTreeSet<&MachineId> =
        observed.nodes.values().filter_map(Node::seen).map(|it| &it.machine).collect();
    let is_other = move |node: &Node| node.seen().is_none_or(|it| !wanted.contains(&it.machine));
    observed.former.iter().filter(move |(_, it)| is_other(it))
}
