//! The record of a control plane.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{AccessObject, HostEntries, RecordType, null_as_default};

/// The recorded configuration of an `ha_control_plane`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ControlPlaneRecord {
    #[serde(deserialize_with = "null_as_default")]
    pub nodes: HostEntries,
    #[serde(deserialize_with = "null_as_default")]
    pub etcd: AccessObject,
    pub endpoint: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub previous_endpoints: Vec<String>,
    pub port: Option<u16>,
    pub version: Option<String>,
    pub emulated_version: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub service_cidrs: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub pod_cidrs: Vec<String>,
    pub cluster_domain: Option<String>,
    pub metrics: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub controller_manager: Controller,
    #[serde(deserialize_with = "null_as_default")]
    pub scheduler: Controller,
    #[serde(deserialize_with = "null_as_default")]
    pub serving_certificates: Vec<ServingCertificate>,
    #[serde(deserialize_with = "null_as_default")]
    pub recovery_recipients: Vec<String>,
    service_endpoints: Option<IgnoredAny>,
    certificates: Option<Certificates>,
}

/// The settings of the controller manager or the scheduler.
#[derive(Debug, Default, Deserialize)]
pub struct Controller {
    #[serde(default, deserialize_with = "null_as_default")]
    pub extra_args: Vec<String>,
}

/// A certificate that the user has supplied for the API servers.
#[derive(Debug, Deserialize)]
pub struct ServingCertificate {
    pub certificate: String,
}

#[derive(Debug, Deserialize)]
struct Certificates {
    auto_renew: Option<bool>,
}

impl RecordType for ControlPlaneRecord {
    const KIND: &'static str = "control_plane";
}

impl ControlPlaneRecord {
    /// Returns true if the attribute `service_endpoints` is set.
    pub fn has_service_endpoints(&self) -> bool {
        self.service_endpoints.is_some()
    }

    /// Returns true if the hosts renew certificates, which is the default.
    pub fn renews_certificates(&self) -> bool {
        self.certificates.as_ref().and_then(|it| it.auto_renew).unwrap_or(true)
    }

    /// Returns the client address of each etcd member, by name.
    pub fn etcd_members(&self) -> BTreeMap<String, SocketAddr> {
        let urls = self.etcd.endpoints.iter().flatten();
        let member = |(name, url): (&String, &Option<String>)| {
            let address = formats::urls::https_socket(url.as_ref()?)?;
            Some((name.clone(), address))
        };
        self.etcd.hosts.keys().zip(urls).filter_map(member).collect()
    }
}
