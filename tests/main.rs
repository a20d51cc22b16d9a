//! Whatever needs no hosts of its own: one binary, for each would link the provider once more. `docs` has the quick rules of
//! the sources and pages, `lab` what needs real hosts.
//!
//! What a test starts may be missing: etcd and Kubernetes (`scripts/lab-binaries`), HAProxy and BIND (`scripts/setup-debian`).
//! The test is then left out with a word about it; where the environment variable CI is set, it fails. The engines are named by
//! TERRAFORM and TOFU, by default `terraform` and `tofu` on PATH.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a test drives processes, fails by panicking, and reports what it leaves out"
)]

mod support;

mod agent;
mod agent_pki;
mod agent_services;
mod balancer;
mod cli;
mod control_plane;
mod cty;
mod dns;
mod etcd;
mod gate;
mod kubernetes;
mod local_host;
mod process;
