//! Record of the file system that holds data. If it is not mounted after a boot, the same path leads to the root file system.

use serde::{Deserialize, Serialize};

/// A file system that holds data and is not the root file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Disk {
    /// Mount point.
    pub mount: String,
    /// Device name as the kernel reports it.
    pub device: String,
}

impl Disk {
    /// Returns the disk mounted at `mount`, or `None` for the root file system.
    pub fn apart(mount: &str, device: &str) -> Option<Self> {
        (mount != "/").then(|| Self { mount: mount.to_owned(), device: device.to_owned() })
    }

    /// Returns true if a path that was on this disk no longer is. `mount` is the mount point of the file system that the path is on now.
    pub fn is_missing(&self, mount: &str) -> bool {
        let rest = mount.strip_prefix(self.mount.as_str());
        !rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
    }
}
