//! Tests with real engines and servers, on hosts that are directories of this machine. `cargo test` leaves them out; `scripts/cargo`
//! installs the programs that they need.
//!
//! If a program is unavailable, its tests are recorded as skipped, or fail if the environment variable CI is set. TERRAFORM and TOFU name
//! the engines.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a test drives processes, fails by panicking, and reports when it is skipped"
)]

mod cli;
mod cloud_examples;
mod control_plane;
mod cty;
mod dns;
mod engines;
mod etcd;
mod fetch;
mod kubernetes;
mod load_balancer;
