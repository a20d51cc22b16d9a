//! Warnings about a control plane that do not stop a plan or an apply.

use std::fmt;

use crate::control_plane::desired::Desired;
use crate::control_plane::observed::Observed;
use crate::control_plane::observed::view::{View, others};
use crate::name::Name;

/// A condition that the user should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// The only node restarts, so the API is unavailable for that time.
    Pauses(Name),
    /// Anonymous requests to `/readyz` are refused, so load balancers cannot check readiness.
    NoReadyz,
}

/// Returns all warnings for this spec and observation.
pub fn warnings(desired: &Desired, observed: &Observed) -> Vec<Warning> {
    let mut found = Vec::new();
    let view = View::new(desired, observed);
    let mut leaving = others(observed).filter_map(|(_, it)| it.seen());
    if let [node_view] = view.node_views.as_slice()
        && node_view.facts.is_some_and(|it| it.is_outdated(desired, node_view.name))
        && !leaving.any(crate::control_plane::Facts::serves)
    {
        found.push(Warning::Pauses(node_view.name.clone()));
    }
    if desired
        .anonymous_paths
        .iter()
        .all(|it| !["/readyz", crate::control_plane::UrlPath::ANY].contains(&it.as_str()))
    {
        found.push(Warning::NoReadyz);
    }
    found
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pauses(name) => {
                write!(f, "{name} is the only node, so the API is unavailable while it restarts")
            }
            Self::NoReadyz => f.write_str(
                "`anonymous_paths` lacks `/readyz`, which load balancers request to learn whether a node is ready: add that path",
            ),
        }
    }
}
