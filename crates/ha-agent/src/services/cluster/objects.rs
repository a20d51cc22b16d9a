//! The fields of Kubernetes objects that the agent reads. A field that is missing or null is empty.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Deserializer};

/// Reads null as the default value. The API server writes some empty lists in that way.
fn nullable<'a, D: Deserializer<'a>, T: Default + Deserialize<'a>>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// An object whose `spec` and `status` have these types.
#[derive(Debug, Default, Deserialize)]
#[serde(default, bound = "Spec: Default + Deserialize<'de>, Status: Default + Deserialize<'de>")]
pub(crate) struct Object<Spec, Status> {
    pub(crate) metadata: Metadata,
    pub(crate) spec: Spec,
    pub(crate) status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    pub(crate) resource_version: String,
    pub(crate) deletion_timestamp: Option<String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
}

/// A part of an object that is not read.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Unread {}

/// The status of a Pod, a Node or a certificate request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Vec<Condition>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) addresses: Vec<NodeAddress>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Condition {
    pub(crate) r#type: String,
    pub(crate) status: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeAddress {
    pub(crate) address: String,
}

pub(crate) type Node = Object<Unread, Status>;
pub(crate) type Lease = Object<LeaseSpec, Unread>;
pub(crate) type SigningRequest = Object<SigningSpec, Status>;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LeaseSpec {
    pub(crate) holder_identity: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SigningSpec {
    pub(crate) username: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) groups: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) usages: Vec<String>,
    /// The request in PEM, encoded in Base64.
    #[serde(deserialize_with = "nullable")]
    pub(crate) request: String,
}

/// The path of the `EndpointSlice` of the Service `kubernetes`.
pub(crate) const API_SLICE: &str =
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";

/// An `EndpointSlice`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Slice {
    #[serde(deserialize_with = "nullable")]
    endpoints: Vec<SliceEndpoint>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) ports: Vec<Port>,
}

#[derive(Debug, Deserialize)]
struct SliceEndpoint {
    addresses: Vec<IpAddr>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Port {
    pub(crate) port: u16,
}

impl Slice {
    pub(crate) fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.endpoints.iter().flat_map(|it| &it.addresses).copied()
    }
}
