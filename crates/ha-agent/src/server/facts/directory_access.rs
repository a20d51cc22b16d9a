//! The check that a service can reach a directory, given its user's permissions and the paths that systemd hides from it.
#![expect(clippy::disallowed_methods, reason = "looks at the directories above a path")]

use std::ffi::OsStr;
use std::fs::{canonicalize, metadata};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use agent_api::{Obstacle, Passage};
use rustix::fs::getxattr;
use rustix::io::Errno;

use crate::error::AgentError;
use crate::host::files::accounts::{Database, account, memberships};
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::units;

/// The user and group IDs with which a service runs.
struct Identity {
    /// The user ID, or `None` if the user does not exist yet.
    user: Option<u32>,
    groups: Vec<u32>,
}

/// Returns the first directory that blocks the service's access to the path, or an empty `Obstacle` if there is none.
pub(super) fn obstacle(root: &Root, passage: &Passage) -> Obstacle {
    // On a local host, services run as the agent's user.
    if root.is_own() {
        return Obstacle::default();
    }
    find(root, passage, units::are_systemd(root)).unwrap_or_else(|error| Obstacle {
        error: tonic::Status::from(error).message().to_owned(),
        ..Obstacle::default()
    })
}

fn find(root: &Root, passage: &Passage, are_hidden: bool) -> Result<Obstacle, AgentError> {
    let parsed = HostPath::parse(&passage.path)?;
    let written = Path::new(OsStr::from_bytes(parsed.bytes()));
    let there = written.ancestors().find(|it| it.exists()).unwrap_or(written);
    let failed = || AgentError::failed(format!("inspect {}", there.display()));
    let real = canonicalize(there).map_err(failed())?;
    for hidden in passage.hidden.iter().filter(|_| are_hidden) {
        if canonicalize(hidden).is_ok_and(|it| real.starts_with(it)) {
            let directory = hidden.clone().into_bytes().into();
            return Ok(Obstacle { directory, hidden: true, ..Obstacle::default() });
        }
    }
    let identity = identity(root, passage)?;
    // Skip the directory itself, because the service will own it.
    let own = usize::from(there == written);
    let mut above: Vec<_> = written.ancestors().skip(1).filter(|it| it.exists()).collect();
    above.extend(real.ancestors().skip(own));
    above.sort_by_key(|it| it.components().count());
    for directory in above {
        let seen = metadata(directory).map_err(failed())?;
        let mode = seen.mode() & 0o7777;
        if !identity.may_enter(mode, (seen.uid(), seen.gid())) && !has_list(directory) {
            let directory = directory.as_os_str().as_bytes().to_vec().into();
            return Ok(Obstacle { directory, mode, ..Obstacle::default() });
        }
    }
    Ok(Obstacle::default())
}

fn identity(root: &Root, passage: &Passage) -> Result<Identity, AgentError> {
    let user = account(root, Database::Users, &passage.user)?;
    let group = account(root, Database::Groups, &passage.group)?;
    let mut groups = memberships(root, &passage.user)?;
    groups.extend(user.and_then(|it| it.group));
    groups.extend(group.map(|it| it.number));
    Ok(Identity { user: user.map(|it| it.number), groups })
}

impl Identity {
    /// Returns true if this identity may traverse a directory. As in the kernel, the first matching class decides (path_resolution(7)).
    fn may_enter(&self, mode: u32, (owner, group): (u32, u32)) -> bool {
        let bit = match () {
            () if self.user == Some(0) => return true,
            () if self.user == Some(owner) => 0o100,
            () if self.groups.contains(&group) => 0o010,
            () => 0o001,
        };
        mode & bit != 0
    }
}

/// Returns true if the directory may have an access control list, which can grant access that the mode denies.
fn has_list(directory: &Path) -> bool {
    let list = getxattr(directory, "system.posix_acl_access", &mut [0_u8; 1024]);
    !matches!(list, Err(Errno::NODATA | Errno::OPNOTSUPP))
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, create_dir, set_permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn judges_mode_as_kernel_does() {
        let etcd = Identity { user: Some(998), groups: vec![997, 4] };
        let check = |mode, owner, expected| {
            assert_eq!(etcd.may_enter(mode, owner), expected, "{mode:o} {owner:?}");
        };
        check(0o755, (0, 0), true);
        check(0o700, (0, 0), false);
        check(0o700, (998, 0), true);
        check(0o071, (998, 4), false);
        check(0o710, (0, 4), true);
        check(0o701, (0, 997), false);
        let new = Identity { user: None, groups: Vec::new() };
        assert!(new.may_enter(0o711, (0, 0)) && !new.may_enter(0o750, (0, 0)));
        let root = Identity { user: Some(0), groups: Vec::new() };
        assert!(root.may_enter(0, (1, 1)));
    }

    #[test]
    fn names_closed_or_hidden_directory() {
        let (root, dir) = (Root::open(None).unwrap(), tempfile::tempdir().unwrap());
        let top = dir.path().canonicalize().unwrap();
        let disk = top.join("disk");
        create_dir(&disk).unwrap();
        let path = |it: &Path| it.as_os_str().as_bytes().to_vec();
        let passage = Passage {
            path: path(&disk.join("etcd/prod")).into(),
            user: "no-such-user".to_owned(),
            group: "no-such-group".to_owned(),
            hidden: vec![top.display().to_string()],
        };
        let found = find(&root, &passage, true).unwrap();
        assert_eq!((found.hidden, &found.directory[..]), (true, &path(&top)[..]));

        let mode = |it: &Path, mode| set_permissions(it, Permissions::from_mode(mode)).unwrap();
        mode(&top, 0o755);
        mode(&disk, 0o755);
        // An ancestor of the temporary directory may itself be inaccessible.
        let above = find(&root, &passage, false).unwrap();
        mode(&disk, 0o700);
        let found = find(&root, &passage, false).unwrap();
        if above.directory.is_empty() {
            assert_eq!((found.mode, &found.directory[..]), (0o700, &path(&disk)[..]));
        } else {
            assert_eq!(found, above);
        }
    }
}
