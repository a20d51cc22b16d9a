//! The references by which a resource belongs to a cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::AnyRecord;
use crate::engine::record::Record;

/// The resources that one resource uses. The local inventory stores them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct References {
    /// The ID of the etcd cluster of a control plane or a backup, or of the control plane of a node pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The backends of a load balancer, which knows no ID of its control plane.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub backends: BTreeSet<SocketAddr>,
}

impl References {
    /// Returns true if the resource refers to nothing.
    pub fn is_empty(&self) -> bool {
        self.id.is_none() && self.backends.is_empty()
    }

    /// Reads the references in the record of a resource.
    pub fn of(record: &Record) -> Self {
        let to = |id| Self { id, ..Self::default() };
        match AnyRecord::of(record) {
            Some(AnyRecord::ControlPlane(control_plane)) => to(control_plane.etcd.id),
            Some(AnyRecord::Backup(backup)) => to(backup.cluster.id),
            Some(AnyRecord::NodePool(pool)) => to(pool.control_plane.id),
            Some(AnyRecord::LoadBalancer(balancer)) => {
                let backends = balancer.backends.unwrap_or_default().into_values();
                Self { id: None, backends: backends.filter_map(|it| it.parse().ok()).collect() }
            }
            Some(AnyRecord::Etcd(_)) | None => Self::default(),
        }
    }
}
