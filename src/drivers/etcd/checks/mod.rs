//! Checks of an etcd cluster that change nothing.

mod dependents;
pub(super) mod drift;
mod freed_space;
pub(super) mod health;
pub(super) mod preflight;
pub(crate) mod probe;
mod routes;
mod shared_ca;
pub(super) mod status;
mod trial;
