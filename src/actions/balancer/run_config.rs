//! What the actions know beyond the planner.

use std::collections::BTreeMap;

use planner::balancer::Desired;

use crate::actions::OwnedResource;

/// The spec, and what stands around it.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// What the planner achieves.
    pub desired: Desired,
    /// Whose hosts they are.
    pub own: OwnedResource,
    /// Whether there is a state.
    pub is_known: bool,
    /// Whether each node ran the present spec when it was last seen, by its key.
    pub last: BTreeMap<String, bool>,
}
