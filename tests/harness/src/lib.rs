//! The harness of tests and benchmarks: Terraform and OpenTofu in a directory, real servers, and hosts, which are either directories of
//! this machine (`local_*`) or machines with systemd ([`lab`]). It uses the provider only as a binary.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::return_self_not_must_use,
    reason = "a test drives processes, fails by panicking, and reports what it leaves out"
)]

pub mod agent_client;
pub mod agents;
pub mod backend;
pub mod binaries;
pub mod bind;
pub mod colleague;
pub mod connection;
pub mod directory;
pub mod engine;
pub mod gateway;
pub mod guide;
pub mod hand_made_api_server;
pub mod hand_made_etcd;
pub mod lab;
pub mod lived_in;
pub mod load;
pub mod local_control_plane;
pub mod local_etcd;
pub mod local_hosts;
pub mod mount;
pub mod paths;
pub mod processes;
pub mod published;
pub mod relabeled;
pub mod relay;
pub mod release;
pub mod run;
pub mod small_disk;
pub mod spare_disk;
pub mod transcript;
pub mod versions;
pub mod workspace;

pub use testkit::skipped;
