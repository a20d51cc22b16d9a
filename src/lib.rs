//! Terraform and OpenTofu provider for highly available Kubernetes control planes.
//!
//! Reading order: the library `tfplugin` turns the bytes of the plugin protocol into typed calls; [`resources`] lists the Terraform
//! types, which get their common parts from [`lifecycle`], [`attributes`], [`reports`] and [`validation`]; [`engine`] performs one step
//! after another, as the library `planner` decides, until nothing is left to do; [`actions`] observes hosts and performs steps; the library
//! `host` connects to the hosts, where the binary `ha-agent` runs. [`provider`] is the provider block, and [`commands`] has the subcommands
//! of the binary.

pub mod actions;
pub mod attributes;
pub mod commands;
pub mod engine;
pub mod lifecycle;
pub mod provider;
pub mod reports;
pub mod resources;
#[cfg(test)]
mod tests;
pub mod validation;
