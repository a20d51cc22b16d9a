//! Creation of system users and groups with the distribution's tools.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::sync::Arc;
use std::time::Duration;

use agent_api::{EnsureUserReply, EnsureUserRequest};
use bytes::Bytes;
use tokio::task::spawn_blocking;

use crate::error::AgentError;
use crate::host::executable;
use crate::host::files::accounts::{Account, Database, account};
use crate::host::files::name;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::state::lock;
use crate::host::system::program::{self, Call};
use crate::server::change::{Host, JournaledChange};

/// The timeout of `useradd` and `groupadd`. They lock the account files, and may have to wait for another process.
const LIMIT: Duration = Duration::from_mins(1);

/// Answers the call `EnsureUser`.
pub(crate) async fn serve(
    host: &Arc<Host>,
    mut request: EnsureUserRequest,
) -> Result<EnsureUserReply, AgentError> {
    let claim = request.claim.take();
    let journaled = JournaledChange::new(format!("ensure the user {:?}", request.name), &request);
    let shared = Arc::clone(host);
    let change = async move {
        // Two clusters may need the same account at once. `groupadd` checks the name before it locks the files, so the second one
        // would give the group another number.
        let _accounts = shared.blocking(|it| lock::wait_for(&it.root, "accounts")).await?;
        ensure(&shared.root, &request).await
    };
    host.change(claim, journaled, change).await
}

/// Creates the user and its group if they are missing, and leaves existing accounts unchanged. On a local host, every user maps to the
/// agent's user.
async fn ensure(
    root: &Arc<Root>,
    wanted: &EnsureUserRequest,
) -> Result<EnsureUserReply, AgentError> {
    name::account(&wanted.name)?;
    name::account(&wanted.group)?;
    let home = HostPath::parse(&wanted.home)?;
    if root.is_own() {
        let Owner { user, group } = Owner::of_agent();
        let (user, group) = (user.as_raw(), group.as_raw());
        return Ok(EnsureUserReply { changed: false, user, group });
    }
    let mut changed = false;
    if find(root, Database::Groups, &wanted.group).await?.is_none() {
        call("groupadd", ["--system", &wanted.group].map(OsString::from).to_vec()).await?;
        changed = true;
    }
    if find(root, Database::Users, &wanted.name).await?.is_none() {
        let home = OsString::from_vec(home.bytes().to_vec());
        let mut arguments: Vec<OsString> = [
            "--system",
            "--no-create-home",
            "--shell",
            "/usr/sbin/nologin",
            "--gid",
            &wanted.group,
        ]
        .map(OsString::from)
        .to_vec();
        arguments.extend(["--home-dir".into(), home, OsString::from(&wanted.name)]);
        call("useradd", arguments).await?;
        changed = true;
    }
    // Look both accounts up again, to verify and report their actual state.
    let user = find(root, Database::Users, &wanted.name).await?;
    match (user, find(root, Database::Groups, &wanted.group).await?) {
        (Some(user), Some(group)) if user.group == Some(group.number) => {
            Ok(EnsureUserReply { changed, user: user.number, group: group.number })
        }
        (Some(_), Some(_)) => Err(AgentError::Refused(format!(
            "the user {:?} already exists, but its primary group is not {:?}",
            wanted.name, wanted.group
        ))),
        _ => Err(AgentError::Refused(format!(
            "the user {:?} was created, but cannot be found",
            wanted.name
        ))),
    }
}

/// Looks up an account on a separate thread, so that a slow name service does not delay pings.
async fn find(
    root: &Arc<Root>,
    database: Database,
    name: &str,
) -> Result<Option<Account>, AgentError> {
    let (root, name) = (Arc::clone(root), name.to_owned());
    let task = spawn_blocking(move || account(&root, database, &name));
    task.await.map_err(AgentError::failed("look up an account"))?
}

async fn call(name: &str, arguments: Vec<OsString>) -> Result<(), AgentError> {
    let program = executable::find(name)?;
    // The tool is not killed when the agent shuts down, because that would leave the account files locked.
    let (input, until) = (Bytes::new(), Bytes::new());
    let call = Call { program, arguments, input, limit: LIMIT, until, ending: None };
    program::run(call).await?.success(&format!("run {name}")).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refuses_unsafe_user_names() {
        let root = Arc::new(Root::open(None).unwrap());
        for name in ["-o", "a b", "../x", "", "root:x"] {
            let wanted = EnsureUserRequest {
                name: name.to_owned(),
                group: "etcd".to_owned(),
                home: b"/var/lib/etcd".to_vec().into(),
                ..EnsureUserRequest::default()
            };
            assert!(
                matches!(ensure(&root, &wanted).await, Err(AgentError::Invalid(_))),
                "{name:?}"
            );
        }
    }

    #[tokio::test]
    async fn maps_users_to_agent() {
        let dir = tempfile::tempdir().unwrap();
        let root = Arc::new(Root::open(Some(dir.path())).unwrap());
        let wanted = EnsureUserRequest {
            name: "etcd".to_owned(),
            group: "etcd".to_owned(),
            home: b"/var/lib/etcd".to_vec().into(),
            ..EnsureUserRequest::default()
        };
        let reply = ensure(&root, &wanted).await.unwrap();
        assert_eq!((reply.changed, reply.user), (false, Owner::of_agent().user.as_raw()));
    }

    #[tokio::test]
    async fn keeps_existing_user() {
        let root = Arc::new(Root::open(None).unwrap());
        let wanted = EnsureUserRequest {
            name: "root".to_owned(),
            group: "root".to_owned(),
            home: b"/root".to_vec().into(),
            ..EnsureUserRequest::default()
        };
        let reply = ensure(&root, &wanted).await.unwrap();
        assert_eq!(reply, EnsureUserReply { changed: false, user: 0, group: 0 });
    }
}
