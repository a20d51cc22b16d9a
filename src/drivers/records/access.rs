//! The `host` and `access` objects, as the records and the local inventory store them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::null_as_default;

/// A stored `host` object. `HostModel` documents the attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostObject {
    pub address: Option<String>,
    pub port: Option<u16>,
    pub user: Option<String>,
    pub connection: Option<String>,
    pub host_key: Option<String>,
    pub instance_id: Option<String>,
    pub zone: Option<String>,
    pub transport: Option<String>,
    pub root: Option<String>,
}

impl HostObject {
    /// Reads a `host` object. Returns `None` if an attribute has the wrong type.
    pub fn of(json: &Json) -> Option<Self> {
        Self::deserialize(json).ok()
    }

    /// Returns true if the host is a directory on this machine.
    pub fn is_local(&self) -> bool {
        self.transport.as_deref() == Some("local")
    }

    /// Returns true if the two objects have different instance IDs. An ID on only one side does not show a replacement.
    pub fn is_other_instance(&self, other: &Self) -> bool {
        match (&self.instance_id, &other.instance_id) {
            (Some(own_id), Some(other_id)) => own_id != other_id,
            _ => false,
        }
    }
}

/// The members or nodes of a resource, by name.
pub type HostEntries = BTreeMap<String, HostEntry>;

/// A member or node of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostEntry {
    #[serde(default, deserialize_with = "null_as_default")]
    pub host: HostObject,
    /// The address at which the host serves the cluster, if that is not its SSH address.
    pub address: Option<String>,
}

impl HostEntry {
    /// Returns the address at which the host serves the cluster.
    pub fn serving_address(&self) -> Option<&str> {
        self.address.as_deref().or(self.host.address.as_deref())
    }

    /// Returns [`Self::serving_address`], unless that is a DNS name.
    pub fn serving_ip(&self) -> Option<IpAddr> {
        self.serving_address()?.trim_matches(['[', ']']).parse().ok()
    }
}

/// The attribute `access` of a resource. The local inventory has the same object for backups and node pools, which lack that attribute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessObject {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub name: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub hosts: HostEntries,
    /// The CA certificates of etcd or a control plane, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_certificate: Option<String>,

    /// The client URLs of etcd, in the order of `hosts`. A URL is `None` until the address of its host is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoints: Option<Vec<Option<String>>>,
    /// The generation of the last restore of etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,

    /// The address of a control plane's API, as `host:port`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The endpoints of a control plane that stay open during a move.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub previous_endpoints: Vec<String>,
    /// The port of a control plane's API servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,

    /// The name of the etcd cluster of a backup, or of the control plane of a node pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// True if a backup keeps its snapshots on the hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keeps_snapshots: Option<bool>,
}

impl AccessObject {
    /// Returns true if the resource has this ID.
    pub fn has_id(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }
}
