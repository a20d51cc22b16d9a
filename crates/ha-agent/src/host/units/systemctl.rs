//! Calls of `systemctl` that survive a re-execution of systemd. An update of libc or systemd causes one, which closes all connections to
//! systemd but keeps its jobs.
#![expect(clippy::disallowed_methods, reason = "measures the time that a job takes")]

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::error::AgentError;
use crate::host::executable;
use crate::host::system::program::{self, Call, Ended};

/// The number of retries after a lost connection.
const RETRIES: usize = 10;
const PAUSE: Duration = Duration::from_millis(300);
const SHOW_LIMIT: Duration = Duration::from_secs(90);

/// The moment at which `systemctl` has lost its connection to systemd.
#[derive(Debug, PartialEq, Eq)]
enum Lost {
    /// systemd had not answered the request.
    BeforeReply,
    /// systemd had queued a job. A retry would run a one-shot service again if the job has finished.
    DuringJob,
}

fn lost(stderr: &[u8]) -> Option<Lost> {
    const DISCONNECTED: [&str; 4] = [
        "Failed to connect to ",
        "Connection reset by peer",
        "Transport endpoint is not connected",
        "disconnected from message bus",
    ];
    let text = String::from_utf8_lossy(stderr);
    if text.contains("Failed to wait for response") {
        return Some(Lost::DuringJob);
    }
    DISCONNECTED.iter().any(|it| text.contains(it)).then_some(Lost::BeforeReply)
}

/// Runs `systemctl`. If the command queues a job, its last argument must be the unit.
pub(super) async fn systemctl(
    arguments: &[&str],
    limit: Duration,
    ending: Option<watch::Receiver<bool>>,
) -> Result<Ended, AgentError> {
    let by = Instant::now() + limit;
    let mut ended = until_answered(arguments, limit, ending.as_ref()).await?;
    if ended.status.success() || lost(&ended.stderr) != Some(Lost::DuringJob) {
        return Ok(ended);
    }
    let unit = arguments.last().copied().unwrap_or_default();
    while Instant::now() < by {
        let show = ["show", "--property=Job,ActiveState,SubState", "--", unit];
        let shown = until_answered(&show, SHOW_LIMIT, ending.as_ref()).await?;
        if !shown.status.success() {
            return Ok(shown);
        }
        match has_succeeded(&String::from_utf8_lossy(&shown.stdout), arguments.contains(&"stop")) {
            Some(true) => return Ok(shown),
            Some(false) => {
                ended.stderr = format!("the job for {unit} failed").into_bytes();
                return Ok(ended);
            }
            None => sleep(PAUSE).await,
        }
    }
    Err(AgentError::Refused(format!("the job for {unit} took longer than {limit:?}")))
}

/// Derives the result of a job from the properties of its unit. Returns `None` while the job runs.
fn has_succeeded(properties: &str, is_stop: bool) -> Option<bool> {
    let has = |line: &str| properties.lines().any(|it| it == line);
    let has_job =
        properties.lines().any(|it| it.strip_prefix("Job=").is_some_and(|it| !it.is_empty()));
    (!has_job).then(|| is_stop || !has("ActiveState=failed") && !has("SubState=auto-restart"))
}

async fn until_answered(
    arguments: &[&str],
    limit: Duration,
    ending: Option<&watch::Receiver<bool>>,
) -> Result<Ended, AgentError> {
    for _ in 0..RETRIES {
        let ended = run("systemctl", arguments, limit, ending.cloned()).await?;
        if ended.status.success() || lost(&ended.stderr) != Some(Lost::BeforeReply) {
            return Ok(ended);
        }
        sleep(PAUSE).await;
    }
    run("systemctl", arguments, limit, ending.cloned()).await
}

/// Runs a program of systemd once.
pub(super) async fn run(
    name: &str,
    arguments: &[&str],
    limit: Duration,
    ending: Option<watch::Receiver<bool>>,
) -> Result<Ended, AgentError> {
    let program = executable::find(name)?;
    let arguments = arguments.iter().map(OsString::from).collect();
    let (input, until) = (Bytes::new(), Bytes::new());
    program::run(Call { program, arguments, input, limit, until, ending }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_lost_connection() {
        let waiting = "Warning! D-Bus connection terminated.\nFailed to wait for response: Connection reset by peer";
        let asking = "Failed to get properties: Message recipient disconnected from message bus without replying";
        assert_eq!(lost(waiting.as_bytes()), Some(Lost::DuringJob));
        assert_eq!(lost(asking.as_bytes()), Some(Lost::BeforeReply));
        assert_eq!(lost(b"Failed to start a.service: Unit a.service not found."), None);
    }

    #[test]
    fn derives_result_of_job() {
        for (properties, is_stop, expected) in [
            ("Job=412\nActiveState=activating\nSubState=start\n", false, None),
            ("Job=\nActiveState=inactive\nSubState=dead\n", false, Some(true)),
            ("Job=\nActiveState=failed\nSubState=failed\n", false, Some(false)),
            ("Job=\nActiveState=activating\nSubState=auto-restart\n", false, Some(false)),
            ("Job=\nActiveState=failed\nSubState=failed\n", true, Some(true)),
        ] {
            assert_eq!(has_succeeded(properties, is_stop), expected, "{properties}");
        }
    }
}
