//! The `Run` call, which executes one of a fixed set of binaries. The client selects it by enum value, not by name.

use std::ffi::OsString;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_api::run_reply::End;
use agent_api::run_request::Program;
use agent_api::{RunReply, RunRequest};
use rustix::fs::{CWD, Mode, OFlags, openat};
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::error::AgentError;
use crate::host::executable;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::system::program::{self, Call, Confined};
use crate::server::change::{Host, JournaledChange};

const LIMIT: u32 = 60;

/// Runs a binary as a change: under the lock of the client, with an entry in the journal.
pub(crate) async fn serve(
    host: &Arc<Host>,
    mut request: RunRequest,
) -> Result<RunReply, AgentError> {
    let claim = request.claim.take();
    let journaled =
        JournaledChange::new(format!("run {}", request.program().as_str_name()), &request);
    let (root, ending) = (Arc::clone(&host.root), host.life.ending());
    let work = async move { run(&root, request, ending).await };
    host.change(claim, journaled, work).await
}

/// Runs the requested binary and returns its exit status and output.
pub(crate) async fn run(
    root: &Arc<Root>,
    request: RunRequest,
    ending: watch::Receiver<bool>,
) -> Result<RunReply, AgentError> {
    let name = name(request.program())?;
    let is_restore = request.program() == Program::Etcdutl && request.user.is_empty();
    if request.arguments.iter().any(|it| it.contains(&0)) {
        return Err(AgentError::Invalid(format!("an argument of {name} contains a NUL byte")));
    }
    // The directory stays open while the binary runs, because the `/proc` path below refers to its descriptor.
    let directory = if request.directory.is_empty() {
        None
    } else {
        let path = HostPath::parse(&request.directory)?;
        Some(root.directory(&path).map_err(AgentError::failed(format!("open {path}")))?)
    };
    let program = match &directory {
        None => executable::find(name)?,
        Some(directory) => {
            program::vouch(directory.as_fd(), name)?;
            let own = rustix::process::getpid().as_raw_nonzero();
            PathBuf::from(format!("/proc/{own}/fd/{}/{name}", directory.as_raw_fd()))
        }
    };
    let arguments = request.arguments.iter().map(|it| OsString::from_vec(it.to_vec())).collect();
    let limit = if request.limit == 0 { LIMIT } else { request.limit };
    let limit = Duration::from_secs(limit.into());
    let (input, until) = (request.input, request.until);
    let mut call = Call { program, arguments, input, limit, until, ending: Some(ending) };
    let ended = if is_restore {
        program::run_while_busy(call).await?
    } else if request.user.is_empty() {
        program::run(call).await?
    } else {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let file = openat(CWD, &call.program, flags, Mode::empty())
            .map_err(AgentError::failed(format!("open {name}")))?;
        call.program = PathBuf::from(name);
        let user = owner(root, request.user).await?;
        let confined = Confined { file: file.into(), user, environment: request.environment };
        program::run_confined(call, confined).await?
    };
    let end = match (ended.status.code(), ended.status.signal()) {
        (Some(code), _) => End::Status(code),
        (None, signal) => End::Signal(signal.unwrap_or_default()),
    };
    Ok(RunReply {
        end: Some(end),
        stdout: ended.stdout.into(),
        stderr: ended.stderr.into(),
        truncated: ended.truncated,
    })
}

/// Returns the account to run as, or `None` to keep the agent's. Only root can switch users, and a local host has no other users.
async fn owner(root: &Arc<Root>, user: String) -> Result<Option<Owner>, AgentError> {
    if root.is_own() || !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let root = Arc::clone(root);
    let task = spawn_blocking(move || Owner::named(&root, &user, &user));
    task.await.map_err(AgentError::failed("look up an account"))?.map(Some)
}

fn name(program: Program) -> Result<&'static str, AgentError> {
    match program {
        Program::Unspecified => Err(AgentError::Invalid("the request names no program".to_owned())),
        Program::Haproxy => Ok("haproxy"),
        Program::Keepalived => Ok("keepalived"),
        Program::Nginx => Ok("nginx"),
        Program::SystemdAnalyze => Ok("systemd-analyze"),
        Program::Etcdutl => Ok("etcdutl"),
        Program::KubeApiserver => Ok("kube-apiserver"),
        Program::KubeControllerManager => Ok("kube-controller-manager"),
        Program::KubeScheduler => Ok("kube-scheduler"),
        Program::Ctr => Ok("ctr"),
        Program::Findmnt => Ok("findmnt"),
        Program::Umount => Ok("umount"),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test makes files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    async fn etcdutl(root: &Arc<Root>, argument: &[u8]) -> Result<RunReply, AgentError> {
        let mut request = RunRequest {
            directory: b"/bin".to_vec().into(),
            arguments: vec![argument.to_vec().into()],
            ..RunRequest::default()
        };
        request.set_program(Program::Etcdutl);
        run(root, request, watch::Sender::new(false).subscribe()).await
    }

    #[tokio::test]
    async fn refuses_writable_binary() {
        let dir = tempfile::tempdir().unwrap();
        let root = Arc::new(Root::open(Some(dir.path())).unwrap());
        let bin = dir.path().join("bin");
        fs::create_dir(&bin).unwrap();
        etcdutl(&root, b"x").await.unwrap_err();
        fs::copy("/bin/echo", bin.join("etcdutl")).unwrap();
        let mode = |it, mode| fs::set_permissions(it, fs::Permissions::from_mode(mode)).unwrap();
        mode(bin.join("etcdutl"), 0o755);
        let reply = etcdutl(&root, b"$(id)\xff").await.unwrap();
        assert_eq!((reply.end, &reply.stdout[..]), (Some(End::Status(0)), &b"$(id)\xff\n"[..]));
        etcdutl(&root, b"a\0b").await.unwrap_err();
        mode(bin.join("etcdutl"), 0o775);
        etcdutl(&root, b"x").await.unwrap_err();
        mode(bin.join("etcdutl"), 0o755);
        mode(bin, 0o777);
        etcdutl(&root, b"x").await.unwrap_err();
    }

    #[tokio::test]
    async fn refuses_missing_binary() {
        let root = Arc::new(Root::open(None).unwrap());
        let ending = watch::Sender::new(false).subscribe();
        let error = run(&root, RunRequest::default(), ending).await.unwrap_err();
        assert!(matches!(error, AgentError::Invalid(_)));
    }
}
