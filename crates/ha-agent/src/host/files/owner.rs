//! File owners, resolved from user and group names.

use rustix::fs::{Gid, Uid};
use rustix::process::{getegid, geteuid};

use super::accounts::{Database, account};
use crate::error::AgentError;
use crate::host::files::path_handle::Root;

/// The owner of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) user: Uid,
    pub(crate) group: Gid,
}

impl Owner {
    pub(crate) fn of_agent() -> Self {
        Self { user: geteuid(), group: getegid() }
    }

    /// Resolves a user and a group, each given by name or number. An empty string means the agent's own ID. On a local host, which has
    /// no accounts, every name does too.
    pub(crate) fn named(root: &Root, user: &str, group: &str) -> Result<Self, AgentError> {
        let agent = Self::of_agent();
        let number = |name: &str, database: Database, own: u32| match name.parse::<u32>() {
            _ if name.is_empty() => Ok(own),
            Err(_) if root.is_own() => Ok(own),
            // `chown` interprets this value as "leave unchanged".
            Ok(u32::MAX) => Err(AgentError::Invalid(format!("{name} is not a numeric account ID"))),
            Ok(number) => Ok(number),
            Err(_) => account(root, database, name)?.map(|it| it.number).ok_or_else(|| {
                AgentError::Refused(format!("the host has no {} {name:?}", database.kind()))
            }),
        };
        Ok(Self {
            user: Uid::from_raw(number(user, Database::Users, agent.user.as_raw())?),
            group: Gid::from_raw(number(group, Database::Groups, agent.group.as_raw())?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_numeric_owner() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let owner = Owner::named(&root, "12", "").unwrap();
        assert_eq!(owner.user.as_raw(), 12);
        assert_eq!(owner.group, Owner::of_agent().group);
        Owner::named(&root, "4294967295", "").unwrap_err();
    }

    #[test]
    fn refuses_unsafe_owner() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        assert_eq!(Owner::named(&root, "etcd", "etcd").unwrap(), Owner::of_agent());
        let system = Root::open(None).unwrap();
        assert_eq!(Owner::named(&system, "root", "root").unwrap().user.as_raw(), 0);
        Owner::named(&system, "nobody-of-this-name", "").unwrap_err();
    }
}
