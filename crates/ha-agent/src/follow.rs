//! Announces to others where an address is: runs a command on the host that has it now, until that succeeds or the address leaves.
//!
//! keepalived does not wait for it, nor know of it. It begins again whenever the address comes, when the service starts, and from time
//! to time.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::sleep;

use super::error::{AgentError, chain};
use super::facts::network;
use super::options::Follow;
use super::program::{self, Call};
use crate::daemon::{self, log};

/// How soon it is seen that the address came or left. It takes keepalived longer to move it.
const OBSERVATION_LIMIT: Duration = Duration::from_millis(200);
/// A command that takes longer hangs.
const LIMIT: Duration = Duration::from_mins(1);
/// After a failure, and twice as long after each further one.
const PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// After a success. Two hosts that did not hear of each other both have the address, and the last one to notify others may be the one
/// that gives it up: the other never learns of that.
const AGAIN: Duration = Duration::from_mins(1);

/// Stays until the process is ended.
pub(super) fn follow(args: &Follow) -> io::Result<()> {
    daemon::run(live(args, (OBSERVATION_LIMIT, AGAIN), || is_here(args.address)))
}

/// Whatever `ip_nonlocal_bind` allows: the addresses of the interfaces. While they cannot be listed, no host is given anything.
fn is_here(address: IpAddr) -> bool {
    let address = address.to_string();
    network::addresses().is_ok_and(|all| all.iter().any(|it| it.address == address))
}

async fn live(args: &Follow, (interval, again): (Duration, Duration), is_here: impl Fn() -> bool) {
    loop {
        until(interval, &is_here).await;
        let mut longer = PAUSE;
        loop {
            let mut pause = again;
            match run(args, interval, &is_here).await {
                Ok(()) => longer = PAUSE,
                Err(_) if !is_here() => break,
                Err(error) => {
                    log(&format!("{}; it is run again", chain(&error)));
                    (pause, longer) = (longer, LONGEST_PAUSE.min(2 * longer));
                }
            }
            // It may leave meanwhile.
            let gone = until(interval, || !is_here());
            if tokio::time::timeout(pause, gone).await.is_ok() {
                break;
            }
        }
    }
}

async fn until(interval: Duration, is_so: impl Fn() -> bool) {
    while !is_so() {
        sleep(interval).await;
    }
}

/// It and all that it has started end when the address leaves: another host speaks then.
async fn run(
    args: &Follow,
    interval: Duration,
    is_here: impl Fn() -> bool,
) -> Result<(), AgentError> {
    let gone = watch::Sender::new(false);
    let call = Call {
        program: args.program.clone(),
        arguments: args.arguments.clone(),
        input: Bytes::new(),
        limit: LIMIT,
        until: Bytes::new(),
        ending: Some(gone.subscribe()),
    };
    let watch = async {
        until(interval, || !is_here()).await;
        gone.send_replace(true);
        std::future::pending().await
    };
    let ended = tokio::select! {
        ended = program::run(call) => ended?,
        never = watch => never,
    };
    log(&String::from_utf8_lossy(&ended.stdout));
    let ended = ended.success(&format!("run {}", args.program.display()))?;
    log(&String::from_utf8_lossy(&ended.stderr));
    Ok(())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads what a command wrote")]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::time::timeout;

    use super::*;

    const SOON: Duration = Duration::from_millis(5);

    fn sh(script: &str, log: &Path) -> Follow {
        let arguments = ["-c", script, log.to_str().unwrap()].map(Into::into).to_vec();
        Follow { address: [192, 0, 2, 1].into(), program: "/bin/sh".into(), arguments }
    }

    async fn wait_for(log: &Path, text: &str) {
        let is_there = || fs::read_to_string(log).is_ok_and(|it| it == text);
        timeout(Duration::from_secs(20), until(SOON, is_there)).await.unwrap();
    }

    #[tokio::test]
    async fn repeats_failed_command_on_holder() {
        let dir = tempfile::tempdir().unwrap();
        let (log, is_here) = (dir.path().join("log"), AtomicBool::new(false));
        // It has been noticed that the address is elsewhere.
        let is_noticed = AtomicBool::new(false);
        let interval = || {
            let is_here = is_here.load(Ordering::SeqCst);
            is_noticed.store(!is_here, Ordering::SeqCst);
            is_here
        };
        let noticed = || until(SOON, || is_noticed.load(Ordering::SeqCst));
        // It fails once.
        let args = sh("echo x >>\"$0\"; test $(wc -l <\"$0\") != 1", &log);
        let reported = async {
            noticed().await;
            assert!(!log.exists(), "another host has the address");
            is_here.store(true, Ordering::SeqCst);
            wait_for(&log, "x\nx\n").await;
            is_here.store(false, Ordering::SeqCst);
            noticed().await;
            is_here.store(true, Ordering::SeqCst);
            wait_for(&log, "x\nx\nx\n").await;
        };
        tokio::select! {
            () = live(&args, (SOON, AGAIN), interval) => {}
            () = reported => {}
        }
    }

    #[tokio::test]
    async fn repeats_command_while_address_stays() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let args = sh("echo x >>\"$0\"", &log);
        let is_repeated = || fs::read_to_string(&log).is_ok_and(|it| 2 < it.lines().count());
        let repeated = timeout(Duration::from_secs(20), until(SOON, is_repeated));
        tokio::select! {
            () = live(&args, (SOON, SOON), || true) => {}
            repeated = repeated => repeated.unwrap(),
        }
    }

    #[tokio::test]
    async fn ends_command_when_address_leaves() {
        let dir = tempfile::tempdir().unwrap();
        let (log, is_here) = (dir.path().join("log"), AtomicBool::new(true));
        let args = sh("echo x >>\"$0\"; sleep 60; echo y >>\"$0\"", &log);
        let leaves = async {
            wait_for(&log, "x\n").await;
            is_here.store(false, Ordering::SeqCst);
            std::future::pending().await
        };
        let ended = async {
            tokio::select! {
                ended = run(&args, SOON, || is_here.load(Ordering::SeqCst)) => ended,
                never = leaves => never,
            }
        };
        timeout(Duration::from_secs(20), ended).await.unwrap().unwrap_err();
    }
}
