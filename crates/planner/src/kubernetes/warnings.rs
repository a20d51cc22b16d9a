//! What a user should know before and after an apply, though nothing is refused.

use std::fmt;

use super::desired::Desired;
use super::observed::{Node, Observed};
use super::view::{View, others};
use crate::name::Name;

/// Something to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// Its last known facts stay.
    NoAnswer(Name),
    /// The host of a former node does not answer.
    LeftBehind(Name),
    /// No node takes the place of the only node while it restarts.
    Pauses(Name),
    /// A load balancer cannot see who is ready.
    NoReadyz,
}

impl Warning {
    /// Whether it follows from the configuration, so that a plan reports it.
    pub fn is_planned(&self) -> bool {
        matches!(self, Self::Pauses(_) | Self::NoReadyz)
    }
}

/// Everything to know about this spec and this observation.
pub fn warnings(desired: &Desired, observed: &Observed) -> Vec<Warning> {
    let is_unreachable = |it: &Node| it.seen().is_none();
    let unreachable = observed.nodes.iter().filter(|(_, it)| is_unreachable(it));
    let mut found: Vec<_> = unreachable.map(|(name, _)| Warning::NoAnswer(name.clone())).collect();
    let left = others(observed).filter(|(_, it)| is_unreachable(it));
    found.extend(left.map(|(name, _)| Warning::LeftBehind(name.clone())));
    let view = View::new(desired, observed);
    let changes = |it: &super::Facts| it.parts.iter().any(|it| it.runs_other(desired.version));
    let mut leaving = others(observed).filter_map(|(_, it)| it.seen());
    if let [node_view] = view.node_views.as_slice()
        && node_view.facts.is_some_and(changes)
        && !leaving.any(super::Facts::serves)
    {
        found.push(Warning::Pauses(node_view.name.clone()));
    }
    if desired.anonymous_paths.iter().all(|it| it.as_str() != "/readyz") {
        found.push(Warning::NoReadyz);
    }
    found
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnswer(name) => write!(
                f,
                "{name} does not answer and is left unchanged: wait for it, or remove it from `nodes`"
            ),
            Self::LeftBehind(name) => write!(
                f,
                "{name} does not answer: its copy of the control plane's keys stays on that machine, and what runs there keeps running"
            ),
            Self::Pauses(name) => {
                write!(f, "{name} is the only node, so the API is away while it restarts")
            }
            Self::NoReadyz => f.write_str(
                "`anonymous_paths` lacks `/readyz`, which load balancers request to learn whether a node is ready",
            ),
        }
    }
}
