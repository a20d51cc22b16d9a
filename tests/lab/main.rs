//! Tests on real hosts: Debian in systemd-nspawn on this machine, with fault injection. They need root; `make lab` runs them.
//!
//! A test begins with `let Some(lab) = Lab::with_hosts(3) else { return };`. If this machine cannot run a lab, the reason is recorded
//! and the test is skipped. With `CI` in the environment, the test fails instead.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a test drives processes, fails by panicking, and reports what it leaves out"
)]

mod agents;
mod chapters;
mod overrides;
mod running_apply;

mod availability;
mod cis;
mod concurrent_applies;
mod control_plane;
mod control_plane_faults;
mod control_plane_upgrades;
mod defaults;
mod demo;
mod dns_failover;
mod edits;
mod end_to_end;
mod endpoint;
mod endurance;
mod engines;
mod etcd;
mod examples;
mod health;
mod hosts;
mod leases;
mod lived_in;
mod load_balancer;
mod machines;
mod matrix;
mod migration;
mod mishaps;
mod moves;
mod needrestart;
mod neighbours;
mod nodes;
mod operations;
mod platforms;
mod real_state;
mod regressions;
mod renewal;
mod replacements;
mod secrets;
mod ssh;
mod story;
mod systemd;
mod trials;
mod unusable_hosts;
