//! Test support for the Terraform types, and the tests that cover all types.
#![allow(clippy::disallowed_methods, reason = "tests read files and use a paused clock")]

pub(crate) mod fake_engine;
#[allow(clippy::large_futures, reason = "the tests call resources directly")]
pub(crate) mod messages;
mod pem;
pub(crate) mod plans;
pub(crate) mod released;
