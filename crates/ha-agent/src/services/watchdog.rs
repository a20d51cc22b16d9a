//! The watchdog of a service: a child process that kills the service when its event loop stops, so that the service manager restarts it.
//!
//! The watchdog counts the seconds that it has lived through itself. systemd's `WatchdogSec` follows the clock instead, so it would also
//! kill a healthy service after a pause of the virtual machine, or when the whole unit gets no processor time.

use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use rustix::process::{Signal, getppid, kill_process};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::host::log::log;

/// The pause between two signs of life.
const BEAT: Duration = Duration::from_secs(1);

/// The service's end of its watchdog.
pub(crate) struct Watchdog(Option<Child>);

impl Watchdog {
    /// Starts a watchdog that kills the service after `limit` missed signs of life. If that fails, the service runs without one.
    pub(crate) fn start(limit: u32) -> Self {
        let mut command = Command::new("/proc/self/exe");
        command.as_std_mut().arg0("ha-watchdog");
        command.arg("watch").arg(limit.to_string()).stdin(Stdio::piped());
        let started = command.spawn();
        Self(started.inspect_err(|error| log(&format!("cannot start the watchdog: {error}"))).ok())
    }

    /// Sends signs of life for as long as it is polled. Never returns.
    pub(crate) async fn feed(&mut self) {
        if let Some(pipe) = self.0.as_mut().and_then(|child| child.stdin.as_mut()) {
            while pipe.write_all(b".").await.is_ok() {
                sleep(BEAT).await;
            }
        }
        std::future::pending::<()>().await;
    }

    pub(crate) async fn stop(self) {
        if let Some(mut child) = self.0 {
            // The watchdog may have exited already.
            let _ = child.kill().await;
        }
    }
}

/// Kills the parent process once it has missed `limit` signs of life on standard input. Returns when the parent has exited.
pub(crate) fn watch(limit: u32) -> io::Result<()> {
    let parent = getppid().ok_or_else(|| io::Error::other("this process has no parent"))?;
    let (sender, beats) = mpsc::channel();
    thread::spawn(
        move || {
            while io::stdin().read_exact(&mut [0]).is_ok() && sender.send(()).is_ok() {}
        },
    );
    let mut missed = 0;
    while missed < limit {
        match beats.recv_timeout(BEAT) {
            Ok(()) => missed = 0,
            Err(RecvTimeoutError::Timeout) => missed += 1,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
    log(&format!("killing the service: it has not responded for {limit} s"));
    Ok(kill_process(parent, Signal::KILL)?)
}
