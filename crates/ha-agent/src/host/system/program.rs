//! Execution of child processes: without a shell or the agent's environment, and with limits on time and output.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::process::Work;
use crate::error::AgentError;
use crate::host::executable::{DIRECTORIES, describe};
use crate::host::files::owner::Owner;

/// The maximum number of bytes kept from each of stdout and stderr.
const MAX_OUTPUT: usize = 1 << 20;
/// The number of retries when an executable is busy (`ETXTBSY`).
const BUSY: usize = 100;

/// A program to run, with its arguments, input and limits.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) input: Bytes,
    pub(crate) limit: Duration,
    /// Text whose appearance in the output makes the agent kill the process. If empty, the process runs until it exits.
    pub(crate) until: Bytes,
    /// The agent's shutdown signal, which kills the process. `None` for a process that should be allowed to finish.
    pub(crate) ending: Option<watch::Receiver<bool>>,
}

/// The exit status and output of a finished process.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: Vec<u8>,
    pub(crate) truncated: bool,
}

impl Ended {
    /// Returns `self` if the process succeeded.
    ///
    /// # Errors
    /// Fails if the exit status is not 0. The message includes `doing` and the start of stderr.
    pub(crate) fn success(self, doing: &str) -> Result<Self, AgentError> {
        if self.status.success() {
            return Ok(self);
        }
        let stderr = String::from_utf8_lossy(&self.stderr);
        let stderr: String = stderr.trim().chars().take(2000).collect();
        Err(AgentError::Refused(format!("cannot {doing}: {}: {stderr}", describe(self.status))))
    }
}

/// The executable, user and environment for a trial run of a binary.
#[derive(Debug)]
pub(crate) struct Confined {
    /// The open executable, passed as standard input, because another user may be unable to access its path or the agent's file
    /// descriptors.
    pub(crate) file: File,
    /// The user to run as. `None` keeps the agent's user.
    pub(crate) user: Option<Owner>,
    pub(crate) environment: HashMap<String, String>,
}

/// Runs a program and waits for it. Kills the process and its children on timeout or when the agent shuts down.
pub(crate) async fn run(call: Call) -> Result<Ended, AgentError> {
    let mut command = command(&call.program, &call);
    command.stdin(Stdio::piped());
    finish(command, call, |_| Work::default()).await
}

/// Runs a program whose duration depends on the size of its data. It is killed only after it has done no work for `call.limit`.
pub(crate) async fn run_while_busy(call: Call) -> Result<Ended, AgentError> {
    let mut command = command(&call.program, &call);
    command.stdin(Stdio::piped());
    finish(command, call, Work::of).await
}

/// Like [`run`], but executes `confined.file` with the privileges of a service. `call.program` only sets the process name.
pub(crate) async fn run_confined(call: Call, confined: Confined) -> Result<Ended, AgentError> {
    let mut command = command("/proc/self/fd/0".as_ref(), &call);
    command.arg0(&call.program).stdin(confined.file).envs(confined.environment);
    if let Some(Owner { user, group }) = confined.user {
        command.uid(user.as_raw()).gid(group.as_raw());
    }
    finish(command, call, |_| Work::default()).await
}

fn command(program: &Path, call: &Call) -> Command {
    let mut command = Command::new(program);
    command
        .args(&call.arguments)
        .env_clear()
        .envs([("PATH", DIRECTORIES.join(":").as_str()), ("LC_ALL", "C.UTF-8")])
        .current_dir("/")
        .process_group(0)
        .kill_on_drop(true)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Starts a program and waits for its end. The time limit begins again whenever `measure` shows work of the process during it.
async fn finish(
    mut command: Command,
    call: Call,
    measure: fn(u32) -> Work,
) -> Result<Ended, AgentError> {
    let name = call.program.display().to_string();
    let failed = |doing: &str| AgentError::failed(format!("{doing} {name}"));
    let mut child = start(&mut command).await.map_err(failed("start"))?;
    let id = child.id().unwrap_or_default();
    let group = child.id().and_then(|it| Pid::from_raw(it.cast_signed()));
    let (input, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let feed = async {
        if let Some(mut input) = input {
            // A program may exit without reading all of its input. Its exit status tells whether it failed.
            let _ = input.write_all(&call.input).await;
        }
    };
    let written = Notify::new();
    let work = async {
        let until = (&call.until[..], &written);
        let (status, (), stdout, stderr) =
            tokio::join!(child.wait(), feed, keep(stdout, until), keep(stderr, until));
        status.map(|status| (status, stdout, stderr))
    };
    // This future never completes: after the kill, `work` collects the exit status and output.
    let has_written = async {
        written.notified().await;
        kill(group);
        std::future::pending::<Infallible>().await
    };
    let overdue = async {
        let mut before = Work::default();
        loop {
            sleep(call.limit).await;
            let now = measure(id);
            if now.is_idle_since(before, call.limit) {
                break;
            }
            before = now;
        }
    };
    let stopped = tokio::select! {
        done = work => {
            let (status, stdout, stderr) = done.map_err(failed("wait for"))?;
            let truncated = stdout.1 || stderr.1;
            return Ok(Ended { status, stdout: stdout.0, stderr: stderr.0, truncated });
        },
        () = overdue => AgentError::Refused(format!("{name} took longer than {:?} and was killed", call.limit)),
        never = has_written => match never {},
        () = ended(call.ending) => AgentError::Refused(format!("{name} was killed because the agent is shutting down")),
    };
    kill(group);
    // Wait for the process to exit, so that it is not still running when the lock is released.
    let _ = timeout(Duration::from_secs(5), child.wait()).await;
    Err(stopped)
}

/// Spawns `command`, retrying while the executable is busy. A newly written file stays busy until every child that was forked while the
/// file was open has called exec.
async fn start(command: &mut Command) -> io::Result<Child> {
    for _ in 0..BUSY {
        match command.spawn() {
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                sleep(Duration::from_millis(20)).await;
            }
            started => return started,
        }
    }
    command.spawn()
}

fn kill(group: Option<Pid>) {
    if let Some(group) = group {
        // The process group may have exited already.
        let _ = kill_process_group(group, Signal::KILL);
    }
}

/// Waits until the agent begins to shut down. Never returns if `ending` is `None`.
pub(crate) async fn ended(ending: Option<watch::Receiver<bool>>) {
    let Some(mut ending) = ending else { return std::future::pending().await };
    // The sender lives as long as the agent.
    if ending.wait_for(|it| *it).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Reads `stream` to its end and returns the first [`MAX_OUTPUT`] bytes, and true if there were more. Notifies `written` when those
/// bytes contain `until`.
async fn keep(
    stream: Option<impl AsyncRead + Unpin>,
    (until, written): (&[u8], &Notify),
) -> (Vec<u8>, bool) {
    let Some(mut stream) = stream else { return (Vec::new(), false) };
    let mut retained = Vec::new();
    let mut first = (&mut stream).take(MAX_OUTPUT as u64);
    // On a read error, keep the output so far and ignore the error.
    while let Ok(1..) = first.read_buf(&mut retained).await {
        if !until.is_empty() && retained.windows(until.len()).any(|it| it == until) {
            written.notify_one();
        }
    }
    let more = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    (retained, more.is_ok_and(|it| it > 0))
}

/// Verifies that a binary is safe to run: it is a regular file, and both it and its directory are owned by root or the agent's user and
/// are not writable by group or others.
pub(crate) fn vouch(directory: std::os::fd::BorrowedFd<'_>, name: &str) -> Result<(), AgentError> {
    use rustix::fs::{AtFlags, FileType, statat};

    let failed = AgentError::failed::<rustix::io::Errno>;
    let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)
        .map_err(failed(format!("inspect the binary {name}")))?;
    let above = rustix::fs::fstat(directory.as_fd())
        .map_err(failed("inspect the binary's directory".to_owned()))?;
    let own = rustix::process::geteuid().as_raw();
    let is_safe = |mode: u32, user: u32| mode & 0o022 == 0 && (user == 0 || user == own);
    if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
        && is_safe(stat.st_mode, stat.st_uid)
        && is_safe(above.st_mode, above.st_uid)
    {
        return Ok(());
    }
    Err(AgentError::Refused(format!(
        "the binary {name} is writable by other users, or is not a regular file"
    )))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test opens a program")]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use rustix::fs::{Gid, Uid};

    use super::*;
    use crate::host::executable::find;

    fn call(name: &str, arguments: &[&str], input: &'static [u8]) -> Call {
        Call {
            program: find(name).unwrap(),
            arguments: arguments.iter().map(OsString::from).collect(),
            input: Bytes::from_static(input),
            limit: Duration::from_secs(20),
            until: Bytes::new(),
            ending: None,
        }
    }

    #[tokio::test]
    async fn passes_arguments_and_input() {
        let hostile = "a b'\"$(id);\n\\";
        let ended = run(call("printf", &["%s", hostile], b"")).await.unwrap();
        assert_eq!(ended.stdout, hostile.as_bytes());
        let ended = run(call("cat", &[], b"\0\xff\n")).await.unwrap();
        assert_eq!((&ended.stdout[..], ended.truncated), (&b"\0\xff\n"[..], false));
    }

    #[tokio::test]
    async fn limits_only_idle_time() {
        let limited =
            |script| Call { limit: Duration::from_millis(500), ..call("sh", &["-c", script], b"") };
        let busy = "sleep 2 & while kill -0 $! 2>/dev/null && ! grep -q Z /proc/$!/stat; do i=0; while [ $i -lt 9999 ]; do i=$((i+1)); done; done";
        run_while_busy(limited(busy)).await.unwrap();
        run(limited(busy)).await.unwrap_err();
        run_while_busy(limited("sleep 60")).await.unwrap_err();
    }

    #[tokio::test]
    async fn reports_exit_status_and_text() {
        let ended = run(call("cat", &["/nonexistent"], b"")).await.unwrap();
        let text = ended.success("read it").unwrap_err().to_string();
        let wanted = "cannot read it: exit status 1: ";
        assert!(text.starts_with(wanted) && text.ends_with("No such file or directory"), "{text}");
    }

    #[tokio::test]
    async fn ends_slow_process() {
        let call = Call { limit: Duration::from_millis(50), ..call("sleep", &["60"], b"") };
        let text = run(call).await.unwrap_err().to_string();
        assert!(text.ends_with("sleep took longer than 50ms and was killed"), "{text}");
    }

    #[tokio::test]
    async fn ends_process_with_agent() {
        let ending = watch::Sender::new(false);
        let call = Call { ending: Some(ending.subscribe()), ..call("sleep", &["60"], b"") };
        let running = tokio::spawn(run(call));
        tokio::task::yield_now().await;
        ending.send_replace(true);
        let text = running.await.unwrap().unwrap_err().to_string();
        assert!(text.ends_with("sleep was killed because the agent is shutting down"), "{text}");
    }

    #[tokio::test]
    async fn ends_process_after_expected_output() {
        let call = Call {
            until: Bytes::from_static(b"ready"),
            ..call("sh", &["-c", "printf 'is rea'; printf dy; exec sleep 60"], b"")
        };
        let ended = run(call).await.unwrap();
        assert_eq!((&ended.stdout[..], ended.status.signal()), (&b"is ready"[..], Some(9)));
        // A process that exits without printing the text reports its own exit status.
        let call = Call {
            until: Bytes::from_static(b"ready"),
            ..self::call("sh", &["-c", "echo no; exit 3"], b"")
        };
        assert_eq!(run(call).await.unwrap().status.code(), Some(3));
    }

    #[tokio::test]
    async fn truncates_endless_output() {
        let ended = run(call("head", &["-c", "3000000", "/dev/zero"], b"")).await.unwrap();
        assert_eq!((ended.stdout.len(), ended.truncated), (MAX_OUTPUT, true));
    }

    mod ci {
        use super::*;

        #[tokio::test]
        #[cfg_attr(not(feature = "all-tests"), ignore = "needs root")]
        async fn runs_with_rights_of_service() {
            let is_root = rustix::process::geteuid().is_root();
            let nobody = Owner { user: Uid::from_raw(65534), group: Gid::from_raw(65534) };
            let confined = Confined {
                file: File::open(find("sh").unwrap()).unwrap(),
                user: is_root.then_some(nobody),
                environment: HashMap::from([("A".to_owned(), "b c".to_owned())]),
            };
            let call = call("sh", &["-c", "id -u; id -G; echo $A"], b"");
            let text = run_confined(call, confined).await.unwrap().stdout;
            let text = String::from_utf8(text).unwrap();
            assert!(text.ends_with("\nb c\n"), "{text}");
            if !is_root {
                return testkit::skipped::record_or_fail_in_ci("changing the user needs root");
            }
            assert!(text.starts_with("65534\n65534\n"), "{text}");
        }
    }
}
