//! Detection of an unmounted snapshot disk. Without the disk, snapshots would fill the root file system.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha256::{Sha256, hex};

use crate::disk::Disk;

/// A snapshot directory whose disk is not mounted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingDisk {
    directory: String,
    disk: Disk,
}

impl MissingDisk {
    /// Returns the missing disk if `directory` is no longer on the disk that the host's `record` names. `mount` is the mount point of
    /// the file system that the directory is on now.
    pub fn find(directory: &str, record: &[u8], mount: &str) -> Option<Self> {
        let disk: Disk = serde_json::from_slice(record).ok()?;
        disk.is_missing(mount).then(|| Self { directory: directory.to_owned(), disk })
    }
}

impl fmt::Display for MissingDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { directory, disk: Disk { mount, device } } = self;
        write!(f, "{directory} is on {device}, which is not mounted at {mount}")
    }
}

/// Returns the name of the host record that stores which disk `directory` is on.
pub fn disk_record(directory: &str) -> String {
    format!("etcd_backup-{}.disk", hex(&Sha256::digest(directory)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_missing_disk() {
        let text = r#"{"mount":"/srv","device":"/dev/vdb"}"#;
        let found = |mount: &str| {
            let found = MissingDisk::find("/srv/etcd", text.as_bytes(), mount);
            found.map(|it| it.to_string())
        };
        assert_eq!(found("/srv"), None);
        assert_eq!(found("/srv/etcd"), None);
        let missing = "/srv/etcd is on /dev/vdb, which is not mounted at /srv";
        assert_eq!(found("/").as_deref(), Some(missing));
        assert_eq!(found("/srv2").as_deref(), Some(missing));
        assert_eq!(MissingDisk::find("/srv/etcd", b"", "/"), None);
        let noted = Disk::apart("/srv", "/dev/vdb").unwrap();
        assert_eq!(serde_json::to_string(&noted).unwrap(), text);
        assert_eq!(Disk::apart("/", "/dev/vda"), None);
        assert_eq!(disk_record("/srv/etcd").len(), 81);
    }
}
