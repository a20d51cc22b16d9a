//! The record of a node pool.

use serde::Deserialize;

use super::{AccessObject, HostEntries, RecordType, null_as_default};

/// The recorded configuration of an `ha_node_pool`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodePoolRecord {
    /// All nodes of the pool. Empty in a short record.
    #[serde(deserialize_with = "null_as_default")]
    pub nodes: HostEntries,
    /// The nodes whose records list all nodes. `None` unless this is a short record.
    pub nodes_listed_on: Option<HostEntries>,
    #[serde(deserialize_with = "null_as_default")]
    pub control_plane: AccessObject,
    pub packages: Option<Vec<String>>,
    container_runtime: Option<ContainerRuntime>,
    default_containerd_version: Option<String>,
}

#[derive(Debug, Deserialize)]
struct ContainerRuntime {
    version: Option<String>,
}

impl RecordType for NodePoolRecord {
    const KIND: &'static str = "node_pool";
}

impl NodePoolRecord {
    /// Returns true if containerd comes from a release, and not from the distribution's packages.
    pub fn has_runtime_release(&self) -> bool {
        let has_default = self.default_containerd_version.is_some() && self.packages.is_none();
        has_default
            || self.container_runtime.as_ref().is_some_and(|runtime| runtime.version.is_some())
    }
}
