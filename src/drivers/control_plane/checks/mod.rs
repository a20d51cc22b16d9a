//! Checks of a control plane that change nothing.

mod drift;
pub(super) mod endpoint;
pub(super) mod health;
pub(super) mod issuers;
mod leaders;
pub(super) mod moving_endpoint;
mod node_health;
pub(super) mod preflight;
pub(crate) mod probe;
pub(super) mod status;
mod trial;
