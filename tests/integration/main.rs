//! The integration tests that need no separate hosts. They share one binary, because each test binary links the provider again. The test
//! `docs` checks the sources and the documentation, and `lab` has the tests that need real hosts.
//!
//! Some tests need programs that may be missing: etcd and Kubernetes (`scripts/lab/binaries`), HAProxy and BIND
//! (`scripts/tools/debian`). Such a test is then skipped with a note, or fails if the environment variable CI is set. TERRAFORM and TOFU
//! name the engines; the defaults are `terraform` and `tofu` on PATH.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a test drives processes, fails by panicking, and reports when it is skipped"
)]

mod support;

mod agent;
mod agent_pki;
mod agent_services;
mod cli;
mod cloud_examples;
mod control_plane;
mod cty;
mod dns;
mod etcd;
mod gate;
mod kubernetes;
mod load_balancer;
mod local_host;
mod process;
