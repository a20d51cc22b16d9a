//! The work that the hosts of a control plane do in its cluster between applies (ADR 0031). It runs in their renewal service.

pub(crate) mod dns_pods;
pub(crate) mod endpoints;

use std::collections::BTreeMap;

use serde::Deserialize;

/// The metadata of a Kubernetes object.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    resource_version: String,
    deletion_timestamp: Option<String>,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}
