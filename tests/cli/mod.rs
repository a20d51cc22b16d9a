//! What a user sees: real Terraform and real OpenTofu drive the test provider.
//!
//! Each test is a function of a [`Workspace`](workspace::Workspace), and runs once for each engine; what OpenTofu does as
//! Terraform does it is left to `make soak` (`.config/nextest.toml`). The engines are the binaries named by the environment
//! variables TERRAFORM and TOFU, by default `terraform` and `tofu` on PATH. What is about processes looks into /proc, and is
//! left out on other systems.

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

// Where `for_each_engine!` looks for it.
use harness::workspace;
