//! Planner for a pool of Kubernetes nodes (ADR 0024). It performs no I/O.
//!
//! [`next`] and [`leave`] choose the next step, and [`predict`] simulates its effect. [`Settings`] renders the files of a host, [`node`]
//! reads and patches Node objects, and [`objects`] defines the other Kubernetes objects that nodes need. [`eviction`] has the policy
//! of a drain, and [`postponement`] describes the writes that Kubernetes has refused.

mod desired;
mod files;
pub mod objects;
mod observed;
mod phases;
pub mod postponement;
mod refusal;
mod steps;
#[cfg(test)]
mod tests;

pub use self::desired::addon_versions::{AddonVersions, WantedAddons, Workload};
pub use self::desired::quantities::{InvalidQuantity, QuantityError, check_quantities};
pub use self::desired::{runtime_support, software};
pub use self::files::{
    ClusterSettings, DEFAULT_FLAGS, HostSettings, Proxy, RESERVED_FIELDS, RESERVED_FLAGS, Runtime,
    Settings, StartSettings, api_proxy, drop_ins, firewall, paths, registries, release_of_client,
    top_level_keys, unknown_to_containerd, unknown_to_kubelet, with_shims_killed_on_stop,
};
pub use self::objects::addons::addons;
pub use self::objects::node;
pub use self::observed::{
    Cluster, Cordon, Desired, Facts, Files, Health, NodeFacts, Observed, Progress, Sandbox, kernel,
    sysctl,
};
pub use self::phases::{MAX_MINORS_BEHIND, eviction, leave, next};
pub use self::refusal::{Obstacle, Refusal};
pub use self::steps::{Action, Reason, Step, predict};
