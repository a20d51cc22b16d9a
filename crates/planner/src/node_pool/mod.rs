//! Planner for a pool of Kubernetes nodes (ADR 0024). It performs no I/O.
//!
//! [`next`] and [`leave`] choose the next step, and [`predict`] simulates its effect. [`Settings`] renders the files of a host, [`node`]
//! reads and patches Node objects, and [`objects`] defines the other Kubernetes objects that nodes need. [`eviction`] has the policy
//! of a drain.

mod addon_versions;
mod addons;
pub mod eviction;
mod files;
pub mod firewall;
pub mod kernel;
mod next;
pub mod node;
pub mod objects;
mod observed;
mod quantities;
mod refusal;
pub mod runtime_support;
#[cfg(test)]
mod simulate;
pub mod software;
mod steps;
pub mod sysctl;
#[cfg(test)]
mod tests;

pub use self::addon_versions::{AddonVersions, WantedAddons, Workload};
pub use self::addons::addons;
pub use self::files::{
    ClusterSettings, HostSettings, Proxy, RESERVED_FIELDS, RESERVED_FLAGS, Runtime, Settings,
    api_proxy, paths, registries, release_of_client, with_shims_killed_on_stop,
};
pub use self::next::MAX_MINORS_BEHIND;
pub use self::next::{leave, next};
pub use self::observed::{
    Cluster, Cordon, Desired, Facts, Files, Health, NodeFacts, Observed, Progress, Sandbox,
};
pub use self::quantities::{InvalidQuantity, QuantityError, check_quantities};
pub use self::refusal::{Obstacle, Refusal};
pub use self::steps::{Action, Reason, Step, predict};
