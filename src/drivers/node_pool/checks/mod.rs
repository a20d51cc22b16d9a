//! Checks of a node pool that change nothing.

mod daemon_sets;
pub(super) mod health;
pub mod network;
pub(super) mod sandbox;
mod trial;
