//! What the service that renews certificates is started with. Paths are those of the host, without any root.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The common name that API servers have as clients of etcd.
pub const ETCD_CLIENT: &str = "kube-apiserver-etcd-client";

/// One argument of its unit, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// What an apply holds while it changes these certificates.
    pub lock: String,
    /// Of a new certificate, in seconds.
    pub lifetime: u32,
    /// The file of each certificate, and the directory of its CA. Where the host does not have that, the hosts of etcd are asked.
    pub certificates: Vec<(String, String)>,
    /// Members of etcd.
    pub endpoints: Vec<SocketAddr>,
    /// The files to ask them with: CA, certificate and key.
    pub credentials: [String; 3],
    /// The directory of the CA with which this host answers the requests of nodes. None: it is not a host of etcd.
    pub signs_with: Option<String>,
    /// None: it is not a node of a control plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approver: Option<Approver>,
}

/// How a node of a control plane approves the serving certificates of kubelets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approver {
    /// Its own API server.
    pub server: SocketAddr,
    /// The directory with `ca`, `ca.crt` and `apiserver.crt`.
    pub pki: String,
    /// As whom it asks.
    pub group: String,
    /// The DNS names of `serving_certificates`, which may begin with `*.`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serving_names: Vec<String>,
}

/// Where the newest CA is, which during a rotation is not yet the one in this directory.
pub fn newest(directory: &str) -> String {
    format!("{directory}-newest")
}
