//! Subcommands of the provider binary that an operator runs without Terraform.

pub mod abandon;
pub mod migrate;
pub mod status;
pub mod support;
