//! Terraform and OpenTofu provider for highly available Kubernetes control planes.
//!
//! Reading order: the library `tfplugin` turns the bytes of the plugin protocol into typed calls; [`resources`] lists the Terraform
//! types; [`engine`] performs one step after another, as the library `planner` decides, until nothing is left to do; [`actions`]
//! observes hosts and performs steps; the library `host` connects to them, where the binary `ha-agent` runs.

pub mod actions;
pub mod engine;
pub mod resources;
