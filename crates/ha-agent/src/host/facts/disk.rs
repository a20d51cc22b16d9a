//! Facts about the file system that holds a path.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

use agent_api::Disk;
use rustix::fs::{StatVfsMountFlags, fstatvfs};
use rustix::io::Errno;

use super::system;
use crate::error::AgentError;
use crate::host::files::mount::is_mount_point;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::patience::within;
use crate::host::files::share::is_shared;

/// The time in which a file system must answer. A refresh has 30 s for all its calls.
const LIMIT: Duration = Duration::from_secs(10);

/// Describes the file system that holds `path`. The path need not exist yet, because the provider asks before creating it.
pub(crate) fn observe(root: &Root, path: &[u8]) -> Disk {
    let disk = HostPath::parse(path).and_then(|it| observe_in_time(root, &it));
    let path = path.to_vec().into();
    match disk {
        Ok(disk) => Disk { path, ..disk },
        Err(error) => {
            let error = tonic::Status::from(error).message().to_owned();
            Disk { path, error, ..Disk::default() }
        }
    }
}

fn observe_in_time(root: &Root, path: &HostPath) -> Result<Disk, AgentError> {
    let (own_root, own_path) = (Root::open(root.prefix())?, path.clone());
    let answer = within(LIMIT, root.outside(path), move || observe_disk(&own_root, &own_path))?;
    answer.unwrap_or_else(|| {
        Err(AgentError::Refused(format!("the file system of {path} gave no answer in {LIMIT:?}")))
    })
}

fn observe_disk(root: &Root, path: &HostPath) -> Result<Disk, AgentError> {
    let failed = || format!("measure the file system of {path}");
    let directory = nearest(root, path).map_err(AgentError::failed(failed()))?;
    let space = fstatvfs(&directory).map_err(AgentError::failed(failed()))?;
    let about = system::read(&format!("/proc/self/fdinfo/{}", directory.as_raw_fd()))?;
    let (mount, device) = mounted(&about, &system::read("/proc/self/mountinfo")?);
    let is_root = path.split().is_none();
    let handle = if is_root { None } else { root.find(path)? };
    let mount = inside(root.prefix(), &mount);
    // A root file system on NFS belongs to one host, and so does a local disk that a FUSE driver mounts.
    let is_share = is_shared(&directory) && mount != b"/" && !device.starts_with("/dev/");
    Ok(Disk {
        is_share,
        total: space.f_blocks.saturating_mul(space.f_frsize),
        available: space.f_bavail.saturating_mul(space.f_frsize),
        used: space.f_blocks.saturating_sub(space.f_bfree).saturating_mul(space.f_frsize),
        mount: mount.into(),
        device,
        is_read_only: space.f_flag.contains(StatVfsMountFlags::RDONLY),
        is_mount_point: handle.map(|it| is_mount_point(&it)).transpose()?.unwrap_or_default(),
        ..Disk::default()
    })
}

/// Opens the directory `path`, or its nearest existing ancestor.
fn nearest(root: &Root, path: &HostPath) -> rustix::io::Result<OwnedFd> {
    match (root.directory(path), path.split()) {
        (Err(Errno::NOENT | Errno::NOTDIR), Some((above, _))) => nearest(root, &above),
        (directory, _) => directory,
    }
}

/// Returns the mount point and device of a file descriptor, given the contents of `proc_pid_fdinfo(5)` and `proc_pid_mountinfo(5)`.
fn mounted(descriptor: &str, mounts: &str) -> (String, String) {
    let id = descriptor.lines().find_map(|it| it.strip_prefix("mnt_id:")).unwrap_or_default();
    let mount = |line: &str| {
        let (before, after) = line.split_once(" - ")?;
        let mut fields = before.split(' ');
        (fields.next()? == id.trim()).then_some(())?;
        Some((unescape(fields.nth(3)?), unescape(after.split(' ').nth(1)?)))
    };
    mounts.lines().find_map(mount).unwrap_or_else(|| ("/".to_owned(), String::new()))
}

fn unescape(field: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(field.to_owned(), |text, (code, sign)| text.replace(code, sign))
}

/// Converts a mount point to a host path. For a local host, a mount point outside its root directory becomes `/`.
fn inside(prefix: Option<&Path>, mount: &str) -> Vec<u8> {
    let Some(prefix) = prefix else { return mount.as_bytes().to_vec() };
    let below = Path::new(mount).strip_prefix(prefix).unwrap_or(Path::new(""));
    [b"/", below.as_os_str().as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_mounted_device() {
        let mounts = "22 1 254:1 / / rw,relatime shared:1 - ext4 /dev/vda1 rw\n\
                      31 22 254:16 / /var/lib/my\\040etcd rw - xfs /dev/vdb rw\n\
                      131 22 0:45 / /run rw shared:9 master:2 - tmpfs tmpfs rw\n";
        let check = |id: &str, point: &str, device: &str| {
            let found = mounted(&format!("pos:\t0\nflags:\t0200000\nmnt_id:\t{id}\n"), mounts);
            assert_eq!((found.0.as_str(), found.1.as_str()), (point, device));
        };
        check("22", "/", "/dev/vda1");
        check("31", "/var/lib/my etcd", "/dev/vdb");
        check("131", "/run", "tmpfs");
        check("3", "/", "");
        let root = Some(Path::new("/srv/a"));
        assert_eq!(inside(root, "/srv/a/var"), b"/var");
        assert_eq!(inside(root, "/srv"), b"/");
        assert_eq!(inside(None, "/srv"), b"/srv");
    }

    #[test]
    fn recognizes_mount_point() {
        let root = Root::open(None).unwrap();
        let proc = observe(&root, b"/proc");
        assert_eq!((&proc.mount[..], proc.is_mount_point), (&b"/proc"[..], true), "{proc:?}");
        let below = observe(&root, b"/proc/nothing/there");
        assert_eq!((&below.mount[..], below.is_mount_point), (&b"/proc"[..], false), "{below:?}");
        assert_eq!(observe(&root, b"/").error, "");
    }
}
