//! Tests of the plugin service and the agent as processes, without Terraform or any server. `cargo test` runs them.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a test drives processes, fails by panicking, and reports when it is skipped"
)]

mod agent;
mod agent_pki;
mod agent_services;
mod gate;
mod local_host;
mod process;
mod released;
mod support;
