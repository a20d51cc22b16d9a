//! The provider's planners, which turn observed facts into the next step. They are pure: nothing here awaits, reads a clock or contacts
//! a host, so every decision can be tested on simulated hosts.
//!
//! Each domain has a `Desired`, an `Observed`, a `Step`, a `Refusal` and a planner function `next`. The crate root holds the types that
//! they share.

pub mod artifacts;
pub mod backup;
pub mod control_plane;
pub mod dns;
pub mod endpoint;
pub mod etcd;
pub mod extensions;
pub mod hcl;
pub mod health;
pub mod host;
pub mod kubeadm;
pub mod kubernetes;
pub mod launch;
pub mod load_balancer;
pub mod log;
pub mod maintenance;
pub mod name;
pub mod node_pool;
pub mod operation;
pub mod pki;
mod step;
#[cfg(test)]
mod tests;
mod text;
pub mod trial;
pub mod undecryptable;
mod unit_hint;
pub mod unit_name;
pub mod yaml;
pub mod zones;

pub use self::step::{Kind, Next, Step};
