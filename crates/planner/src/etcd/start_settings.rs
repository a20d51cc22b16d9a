//! The settings of a member that take effect only at a start.
//!
//! Hosts store this type. Give a new field a default that stands for the behaviour so far, or else an update restarts every member.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::desired::version::Version;
use super::desired::{Desired, Name, Placement, Spec};
use super::files::Files;
use crate::launch::digests;

/// The settings with which one member starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StartSettings {
    version: String,
    name: String,
    /// The address on which the member listens.
    pub address: Option<IpAddr>,
    client_port: u16,
    peer_port: u16,
    metrics_port: u16,
    metrics_address: Option<IpAddr>,
    data_dir: String,
    wal_dir: Option<String>,
    heartbeat_interval: Duration,
    election_timeout: Duration,
    quota: u64,
    auto_compaction: Option<Duration>,
    extra_args: Vec<String>,
    environment: BTreeMap<String, String>,
    environment_version: i64,
    restart_triggers: BTreeMap<String, String>,
    /// The identifier of the CAs, which changes in each phase of a rotation.
    ca_mark: String,
}

impl StartSettings {
    /// Selects the settings of the named member in this version.
    pub fn new(
        desired: &Desired,
        (name, placement): (&Name, Placement),
        version: Version,
        files: &Files,
        ca_mark: &str,
    ) -> Self {
        // This pattern names every field, so that nobody can add a setting without deciding here whether it needs a restart.
        #[rustfmt::skip]
        let Spec {
            ports, timing, quota, auto_compaction, metrics, arguments, environment, secrets, restart_triggers,
            // The caller passes these as they apply to the member.
            version: _, members: _, data_dir: _, wal_dir: _,
            // These concern no running member.
            name: _, defragmentation: _, lost_hosts: _, is_protected: _, on_destroy: _,
        } = &**desired;
        Self {
            version: version.to_string(),
            name: name.to_string(),
            address: Some(placement.address),
            client_port: ports.client,
            peer_port: ports.peer,
            metrics_port: ports.metrics,
            metrics_address: Some(metrics.address(placement)),
            data_dir: files.data_dir.to_string(),
            wal_dir: files.wal_dir.as_ref().map(ToString::to_string),
            heartbeat_interval: timing.heartbeat(),
            election_timeout: timing.election(),
            quota: *quota,
            auto_compaction: *auto_compaction,
            extra_args: arguments.as_slice().to_vec(),
            environment: digests(environment.iter()),
            environment_version: secrets.version,
            restart_triggers: digests(restart_triggers),
            ca_mark: ca_mark.to_owned(),
        }
    }

    /// Returns the version of etcd.
    pub fn version(&self) -> Option<Version> {
        self.version.parse().ok()
    }

    /// Returns true if the clients of a member with the other settings can use this one without a change of their own.
    pub fn keeps_access_of(&self, other: &Self) -> bool {
        (self.address, self.client_port, &self.ca_mark)
            == (other.address, other.client_port, &other.ca_mark)
    }
}
