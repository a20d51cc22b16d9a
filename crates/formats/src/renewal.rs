//! Settings of the certificate renewal service. Paths are as the host sees them, without the root directory of a local host.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// Common name in the etcd client certificates of API servers.
pub const ETCD_CLIENT: &str = "kube-apiserver-etcd-client";

/// Renewal settings, passed as one JSON argument in the service's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Name of the lock that an apply holds while it changes these certificates.
    pub lock: String,
    /// Lifetime of a new certificate, in seconds.
    pub lifetime: u32,
    /// Pairs of certificate file and CA directory. If the host does not have the CA, it requests the certificate from the etcd hosts.
    pub certificates: Vec<(String, String)>,
    /// Client endpoints of the etcd members.
    pub endpoints: Vec<SocketAddr>,
    /// Files for connecting to etcd: CA certificate, client certificate and key.
    pub credentials: [String; 3],
    /// Directory of the CA with which this host signs the requests of nodes. `None` unless the host is an etcd member.
    pub signs_with: Option<String>,
    /// `None` unless the host is a control plane node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approver: Option<Approver>,
}

/// Settings with which a control plane node approves the serving certificates of kubelets, and does its other work in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approver {
    /// Address of the node's own API server.
    pub server: SocketAddr,
    /// The directory with `ca`, `ca.crt` and `apiserver.crt`.
    pub pki: String,
    /// Kubernetes group as which the approver authenticates.
    pub group: String,
    /// The DNS names of `serving_certificates`, which may begin with `*.`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serving_names: Vec<String>,
    /// The address of the cluster's DNS Service, by which the host tests whether it reaches Services. `None` on a local host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<SocketAddr>,
    /// `None` if the API servers publish their own addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceEndpoints>,
    /// The units of the host's controllers, by the name of their lease. Empty on a local host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub controllers: BTreeMap<String, String>,
}

/// The addresses that a control plane node publishes for the Service `kubernetes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEndpoints {
    /// The addresses of the load balancers, all with the same port.
    pub balancers: Vec<SocketAddr>,
    /// The addresses of all API servers, which are published while no load balancer answers.
    pub servers: Vec<SocketAddr>,
}

/// Returns the directory of the newest CA. During a rotation, that CA differs from the one in `directory`.
pub fn newest(directory: &str) -> String {
    format!("{directory}-newest")
}
