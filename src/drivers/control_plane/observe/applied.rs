//! Typed views of the configuration in a control plane's record. They have the attributes that are read without a Terraform state.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value as Json};

use crate::engine::record::view;

/// The attributes that connect a control plane to its clients and to etcd. Missing ones are empty.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Links {
    pub(crate) endpoint: Option<String>,
    pub(crate) previous_endpoints: Option<Vec<String>>,
    pub(crate) etcd: Etcd,
    pub(crate) nodes: BTreeMap<String, Node>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Etcd {
    pub(crate) id: Option<String>,
    pub(crate) ca_certificate: Option<String>,
    hosts: BTreeMap<String, Node>,
}

#[derive(Deserialize)]
pub(crate) struct Node {
    /// The connection settings. They are passed on as they are.
    pub(crate) host: Json,
}

/// The attributes of `host` that identify a machine.
#[derive(Default, Deserialize)]
pub(crate) struct Machine {
    pub(crate) address: Option<String>,
    instance_id: Option<String>,
}

impl Links {
    pub(crate) fn of(applied: &Map<String, Json>) -> Self {
        view(applied).unwrap_or_default()
    }
}

impl Etcd {
    /// Returns true if this is the cluster with the resource ID `id`.
    pub(crate) fn is(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }

    /// Returns true if Terraform may replace the machine of a member.
    pub(crate) fn has_instance_id(&self) -> bool {
        self.hosts.values().any(|it| Machine::of(&it.host).instance_id.is_some())
    }
}

impl Machine {
    pub(crate) fn of(host: &Json) -> Self {
        Self::deserialize(host).unwrap_or_default()
    }
}
