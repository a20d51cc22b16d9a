//! End-to-end tests in which real Terraform and OpenTofu binaries drive the test provider.
//!
//! Each test is a function of a [`Workspace`](harness::workspace::Workspace), and is generated once for each engine. Where OpenTofu behaves like
//! Terraform, only `make soak` runs the OpenTofu variant. The environment variables TERRAFORM and TOFU name the
//! binaries; the defaults are `terraform` and `tofu` on PATH. Tests of processes read /proc, and are skipped on systems without it.

mod drift;
mod ephemeral;
mod failures;
mod faults;
mod guides;
mod imports;
mod install;
mod lifecycle;
mod messages;
mod nested;
mod protection;
mod schemas;
mod secrets;
mod unknowns;
mod upgrades;
mod values;
