//! A pool of Kubernetes nodes (ADR 0024). Pure.
//!
//! [`next`] and [`leave`] decide, [`predict`] shows what a step is expected to do. [`Settings`] renders the files of a host, [`node`]
//! reads and changes Node objects, and [`objects`] has what else a cluster needs for nodes.

mod addons;
mod files;
mod next;
pub mod node;
pub mod objects;
mod observed;
mod quantities;
mod refusal;
mod steps;
#[cfg(test)]
mod tests;

pub use self::addons::addons;
pub use self::files::{
    ClusterSettings, HostSettings, RESERVED_FIELDS, Runtime, Settings, ending_shims, paths,
};
pub use self::next::{leave, next};
pub use self::observed::{
    Cluster, Cordon, Desired, Facts, Files, Health, NodeFacts, Observed, Progress,
};
pub use self::quantities::{InvalidQuantity, QuantityError, check_quantities};
pub use self::refusal::{Obstacle, Refusal};
pub use self::steps::{Action, Step, predict};
