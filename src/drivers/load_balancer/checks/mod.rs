//! Checks of a load balancer that change nothing.

pub(super) mod confinement;
pub(super) mod conflicts;
pub(super) mod health;
mod holders;
pub(super) mod neighbours;
pub(crate) mod probe;
pub(super) mod reachability;
pub(super) mod status;
mod trial;
