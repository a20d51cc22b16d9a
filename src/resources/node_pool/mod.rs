//! The `ha_node_pool` resource: kubelets on hosts, and the Kubernetes objects that they need.

pub(crate) mod lifecycle;
mod model;
mod plan;
mod spec;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

#[cfg(test)]
pub(crate) use self::lifecycle::postponement;
#[cfg(test)]
pub(crate) use self::model::runtime::ignored_key_warning;
pub(crate) use self::model::{DrainModel, NodeHostModel};
#[cfg(test)]
pub(crate) use self::plan::other_pools::tests::sample as other_pool_error;
use crate::lifecycle::host_resource::CommonPrivate;

pub(crate) struct NodePool;

/// Private data that Terraform stores with the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PrivateState {
    #[serde(flatten)]
    common: CommonPrivate,
    /// The repair that each node needs according to the last refresh. Used to predict the steps of a plan.
    needs: BTreeMap<String, Need>,
    /// The reason why a kubelet could not start on a host, such as swap, at the last refresh.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    obstacles: BTreeMap<String, String>,
    /// The number of free pod address ranges at the last refresh, unless a run has followed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    free_ranges: Option<usize>,
    /// The names that unfinished updates were to give the pool. Some of its Kubernetes objects may already have one of them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    begun_names: BTreeSet<String>,
    /// The removed nodes whose Node objects Kubernetes has refused to delete.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    undeleted: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Need {
    Start,
    Drain,
    Rewrite,
    Switch,
}
