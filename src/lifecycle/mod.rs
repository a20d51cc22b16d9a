//! The lifecycle of a resource on hosts, from its plan to its import, and the operations that run between applies.

pub(crate) mod fleet;
pub(crate) mod host_resource;
pub mod import;
mod known_layer;
pub(crate) mod migrations;
pub(crate) mod operation;
pub(crate) mod recorded_config;
pub(crate) mod unfinished_hosts;
