//! Typed views of the configuration in a control plane's record. They have the attributes that are read without a Terraform state.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value as Json};

use crate::engine::record::view;

/// The attributes that connect a control plane to its clients and to etcd. Missing ones are empty.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Links {
    pub(super) endpoint: Option<String>,
    pub(super) etcd: Etcd,
    pub(super) nodes: BTreeMap<String, Node>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Etcd {
    pub(super) id: Option<String>,
    pub(super) ca_certificate: Option<String>,
    hosts: BTreeMap<String, Node>,
}

#[derive(Deserialize)]
pub(super) struct Node {
    /// The connection settings. They are passed on as they are.
    pub(super) host: Json,
}

/// The attributes of `host` that identify a machine.
#[derive(Default, Deserialize)]
pub(super) struct Machine {
    pub(super) address: Option<String>,
    instance_id: Option<String>,
}

impl Links {
    pub(super) fn of(applied: &Map<String, Json>) -> Self {
        view(applied).unwrap_or_default()
    }
}

impl Etcd {
    /// Returns true if this is the cluster with the resource ID `id`.
    pub(super) fn is(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }

    /// Returns true if Terraform may replace the machine of a member.
    pub(super) fn has_instance_id(&self) -> bool {
        self.hosts.values().any(|it| Machine::of(&it.host).instance_id.is_some())
    }
}

impl Machine {
    pub(super) fn of(host: &Json) -> Self {
        Self::deserialize(host).unwrap_or_default()
    }
}
