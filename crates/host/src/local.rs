//! The transport for local hosts: a directory on this machine acts as the host, and its agent is an unprivileged child process.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tracing::debug;

use super::connect::{ConnectError, Stream};

/// Timeout for the agent's start, which normally takes milliseconds.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes read of the agent's first line, and of its stderr.
const MAX_OUTPUT_BYTES: usize = 4096;

/// Starts an agent for the directory `root`. When the stream is dropped, the agent finishes its current step and exits.
///
/// # Errors
/// Fails if the directory is missing and `may_make` is false, if the agent cannot be started, or if it does not become ready.
pub(super) async fn open(
    agent: &Path,
    root: &Path,
    may_make: bool,
) -> Result<impl Stream, ConnectError> {
    let refused =
        |what: String, err: io::Error| ConnectError::Refused(format!("{what}: {err}").into());
    if may_make {
        let made = tokio::fs::create_dir_all(root).await;
        made.map_err(|it| refused(format!("cannot create {}", root.display()), it))?;
    } else if !tokio::fs::try_exists(root).await.unwrap_or(true) {
        let what = format!("the directory {} does not exist yet", root.display());
        return Err(ConnectError::NoAnswer(what.into()));
    }
    // A direct child prints nothing before its first line, so the nonce need not be random.
    let nonce = format!("{:016x}", std::process::id());
    let started = Command::new(agent)
        .args(["serve", "--nonce", &nonce, "--root"])
        .arg(root)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Use a separate process group, so that Ctrl-C at the terminal reaches the provider but not the agent.
        .process_group(0)
        .current_dir("/")
        .spawn();
    let mut child =
        started.map_err(|it| refused(format!("cannot start {}", agent.display()), it))?;
    let (Some(input), Some(mut output)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(ConnectError::Refused(
            "cannot open the agent's standard input and output".into(),
        ));
    };
    let line = timeout(START_TIMEOUT, first_line(&mut output)).await;
    if !matches!(&line, Ok(Ok(line)) if line.starts_with(&format!("ha-agent {nonce} "))) {
        drop(input);
        let printed = exit_report(child).await;
        return Err(ConnectError::Refused(format!("the agent did not start: {printed}").into()));
    }
    tokio::spawn(async move {
        let printed = exit_report(child).await;
        debug!(printed, "a local agent exited");
    });
    Ok(tokio::io::join(output, input))
}

async fn first_line(output: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut line = Vec::new();
    while line.len() < MAX_OUTPUT_BYTES {
        match output.read_u8().await? {
            b'\n' => break,
            byte => line.push(byte),
        }
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

/// Waits for the process to exit, and returns its exit status and stderr as text.
async fn exit_report(mut child: Child) -> String {
    let mut printed = Vec::new();
    if let Some(errors) = child.stderr.take() {
        // On a read error, report whatever was read so far.
        let _ = errors.take(MAX_OUTPUT_BYTES as u64).read_to_end(&mut printed).await;
    }
    let status = child.wait().await.map_or_else(|it| it.to_string(), |it| it.to_string());
    format!("{status} {}", String::from_utf8_lossy(&printed).trim())
}
