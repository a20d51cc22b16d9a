//! The service that runs the user's command on the host that holds the virtual IP, to announce where the address is. The command is
//! retried until it succeeds or the host loses the address.
//!
//! keepalived neither knows of this service nor waits for it. The command runs when the host acquires the address, when the service
//! starts, and periodically afterwards.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use formats::service::AgentService;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::error::{AgentError, chain};
use crate::host::facts::network;
use crate::host::log::log;
use crate::host::system::program::{self, Call};
use crate::options::Follow;
use crate::services::daemon;

/// The interval at which the host's addresses are polled. keepalived takes longer than this to move the address.
const OBSERVATION_LIMIT: Duration = Duration::from_millis(200);
/// The timeout of the command.
const LIMIT: Duration = Duration::from_mins(1);
/// The delay before the first retry of a failed command. It doubles with each further failure.
const PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The delay before a successful command is repeated. During a partition two hosts can both hold the address. The host that announced it
/// last may be the host that gives it up, and the remaining holder never learns of this.
const AGAIN: Duration = Duration::from_mins(1);

/// Runs the service until the process is terminated.
pub(crate) fn follow(args: &Follow) -> io::Result<()> {
    daemon::run(
        &AgentService::ADDRESS_CHANGE,
        live(args, (OBSERVATION_LIMIT, AGAIN), || is_here(args.address)),
    )
}

/// Returns true if an interface of this host has `address`, regardless of `ip_nonlocal_bind`. Returns false if the addresses cannot be
/// listed, so that the command does not run.
pub(crate) fn is_here(address: IpAddr) -> bool {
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
                    log(&format!("{}; the command will be retried", chain(&error)));
                    (pause, longer) = (longer, MAX_RETRY_DELAY.min(2 * longer));
                }
            }
            // Stop waiting early if the host loses the address.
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

/// Runs the command once. Kills it and its children if the host loses the address, because the new holder then announces it.
async fn run(
    args: &Follow,
    interval: Duration,
    is_here: impl Fn() -> bool,
) -> Result<(), AgentError> {
    let gone = watch::Sender::new(false);
    let call = Call {
        program: args.command.program().into(),
        arguments: args.command.arguments().to_vec(),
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
    let ended = ended.success(&format!("run {}", args.command.program().display()))?;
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
    use crate::options::CommandLine;

    const SOON: Duration = Duration::from_millis(5);

    fn sh(script: &str, log: &Path) -> Follow {
        let words = ["/bin/sh", "-c", script, log.to_str().unwrap()].map(Into::into).to_vec();
        Follow { address: [192, 0, 2, 1].into(), command: CommandLine { words } }
    }

    async fn wait_for(log: &Path, text: &str) {
        let is_there = || fs::read_to_string(log).is_ok_and(|it| it == text);
        timeout(Duration::from_secs(20), until(SOON, is_there)).await.unwrap();
    }

    #[tokio::test]
    async fn repeats_failed_command_on_holder() {
        let dir = tempfile::tempdir().unwrap();
        let (log, is_here) = (dir.path().join("log"), AtomicBool::new(false));
        // True once the service has seen that this host does not hold the address.
        let is_noticed = AtomicBool::new(false);
        let interval = || {
            let is_here = is_here.load(Ordering::SeqCst);
            is_noticed.store(!is_here, Ordering::SeqCst);
            is_here
        };
        let noticed = || until(SOON, || is_noticed.load(Ordering::SeqCst));
        // The command fails on its first run only.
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
