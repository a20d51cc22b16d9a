//! The record of an etcd cluster.

use serde::Deserialize;

use super::{HostEntries, RecordType, null_as_default};

/// The recorded configuration of an `ha_etcd_cluster`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct EtcdRecord {
    #[serde(deserialize_with = "null_as_default")]
    pub members: HostEntries,
    pub client_port: Option<u16>,
    pub peer_port: Option<u16>,
    pub data_dir: Option<String>,
    pub wal_dir: Option<String>,
    pub quota_backend_bytes: Option<u64>,
    restore: Option<Restore>,
}

#[derive(Debug, Deserialize)]
struct Restore {
    generation: Option<i64>,
}

impl RecordType for EtcdRecord {
    const KIND: &'static str = "etcd_cluster";
}

impl EtcdRecord {
    /// Returns the generation of the last restore, or 0 if the cluster was never restored.
    pub fn restore_generation(&self) -> i64 {
        self.restore.as_ref().and_then(|restore| restore.generation).unwrap_or(0)
    }
}
