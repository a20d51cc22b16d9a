//! The planners of the provider: facts in, one next step out. Pure: nothing here awaits, reads a clock or meets a host, so every
//! decision can be tested on simulated fleets.
//!
//! Each topic has a `Desired`, an `Observed`, a `Step`, a `Refusal` and a planner `next`. At the root is what they share.

pub mod artifacts;
pub mod backup;
pub mod balancer;
#[cfg(test)]
mod cases;
pub mod dns;
pub mod etcd;
pub mod health;
pub mod host;
pub mod kubernetes;
mod likely;
pub mod log;
pub mod maintenance;
pub mod name;
pub mod pki;
pub mod pool;
mod step;
mod text;
pub mod yaml;

pub use self::step::{Kind, Next, Step};
