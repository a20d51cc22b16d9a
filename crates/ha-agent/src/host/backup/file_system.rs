//! The file system of a directory for snapshots, and the services that share it.

use std::path::Path;

use agent_api::Disk;
use formats::backup::{Neighbour, Space};
use formats::service;
use formats::size::Size;

use crate::error::AgentError;
use crate::host::facts::disk;
use crate::host::files::observe;
use crate::host::files::path_handle::{HostPath, Root};

/// The directories in which a kubelet watches the free space.
const KUBELET_DIRECTORIES: [&str; 2] = ["/var/lib/kubelet", "/var/lib/containerd"];
/// The largest quota that the provider accepts.
const MAX_QUOTA: u64 = 8 << 30;
const MAX_UNIT: u64 = 1 << 20;

/// A file system at one moment.
pub(super) struct FileSystem {
    path: HostPath,
    disk: Disk,
    pub(super) space: Space,
}

impl FileSystem {
    /// Measures the file system of `path`. `database` is the size of the database of this cluster's member.
    pub(super) fn measure(
        root: &Root,
        cluster: &str,
        path: &HostPath,
        database: u64,
    ) -> Result<Self, AgentError> {
        let disk = disk::observe(root, path.bytes());
        if !disk.error.is_empty() {
            return Err(AgentError::Refused(disk.error));
        }
        // Some shares report no size at all.
        let available = if disk.total == 0 { u64::MAX } else { disk.available };
        let space = Space::of(disk.used, available, neighbour(root, cluster, &disk), database);
        Ok(Self { path: path.clone(), disk, space })
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        is_same_disk(&self.disk, &other.disk)
    }

    /// Returns the error for a snapshot whose files need more than the free space.
    pub(super) fn too_small_for(&self, bytes: u64) -> AgentError {
        AgentError::Refused(format!(
            "no space for a snapshot in {}: it needs {}, and {} must stay free, but only {} are free. Free space on that disk, or enlarge it",
            self.path,
            Size(bytes),
            Size(self.space.minimum),
            Size(self.space.available)
        ))
    }
}

/// Returns true if both share their free space. Bind mounts and subvolumes do so although their mount points differ.
fn is_same_disk(one: &Disk, other: &Disk) -> bool {
    one.device == other.device && one.total == other.total
}

fn neighbour(root: &Root, cluster: &str, disk: &Disk) -> Neighbour {
    if disk.is_share {
        return Neighbour::Nobody;
    }
    // A directory or a unit that cannot be checked counts as the worst case.
    let is_here = |directory: &str| {
        let other = disk::observe(root, directory.as_bytes());
        !other.error.is_empty() || is_same_disk(disk, &other)
    };
    let Some(member) = Member::read(root, cluster) else {
        return Neighbour::Etcd { quota: MAX_QUOTA };
    };
    if member.directories.iter().any(|it| is_here(it)) {
        Neighbour::Etcd { quota: member.quota }
    } else if KUBELET_DIRECTORIES.into_iter().any(is_here) {
        Neighbour::Kubelet
    } else {
        Neighbour::Nobody
    }
}

/// The storage settings of the host's etcd member. They come from its unit, because they change without a change of the backup.
struct Member {
    /// The directories of the data and of the WAL, without the agent's root.
    directories: Vec<String>,
    quota: u64,
}

impl Member {
    fn read(root: &Root, cluster: &str) -> Option<Self> {
        let name = format!("etcd-{cluster}");
        let path =
            HostPath::parse(format!("/etc/systemd/system/{name}.service").as_bytes()).ok()?;
        let (_, text) = observe::read(&root.handle(&path).ok()?, MAX_UNIT).ok()?;
        let unit = service::parse(&name, str::from_utf8(&text).ok()?, "").ok()?;
        let value = |flag: &str| unit.arguments.iter().find_map(|it| it.strip_prefix(flag));
        let prefix = root.prefix().and_then(Path::to_str).unwrap_or_default();
        let directories = [Some(value("--data-dir=")?), value("--wal-dir=")].into_iter().flatten();
        Some(Self {
            directories: directories
                .map(|it| it.strip_prefix(prefix).unwrap_or(it).to_owned())
                .collect(),
            quota: value("--quota-backend-bytes=")?.parse().ok()?,
        })
    }
}
