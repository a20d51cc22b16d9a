//! The record of a backup.

use serde::Deserialize;

use super::{AccessObject, RecordType, null_as_default};

/// The recorded configuration of an `ha_etcd_backup`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct BackupRecord {
    /// The etcd cluster, on whose hosts the backup runs.
    #[serde(deserialize_with = "null_as_default")]
    pub cluster: AccessObject,
    /// The directory for snapshots on each host. `None` if they go to an object store.
    pub directory: Option<String>,
}

impl RecordType for BackupRecord {
    const KIND: &'static str = "etcd_backup";
}
