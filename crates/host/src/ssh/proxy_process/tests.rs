//! Tests of proxy commands with real processes, and without an SSH server.

use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, test_kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::{ProxyStream, SHELL, start};
use crate::ssh::session::Route;
use crate::ssh::{Connection, HostKeyPolicy, Key, ProxyCommand, Target};
use crate::{ConnectError, InstallDirectory};

const BOUND: Duration = Duration::from_secs(20);

fn script(text: &str) -> Vec<String> {
    [SHELL, "-c", text].map(str::to_owned).to_vec()
}

/// Connects through `command`, and returns the error.
async fn failure(command: ProxyCommand, connect_timeout: Duration) -> ConnectError {
    let connection = Connection {
        user: "ops".to_owned(),
        port: 22,
        key: Key::Agent { socket: "/nonexistent".into(), key: None },
        passphrase: None,
        certificate_file: None,
        known_hosts_files: vec!["/nonexistent".into()],
        host_key_alias: None,
        host_key_policy: HostKeyPolicy::Strict,
        sudo_password: None,
        bastions: Vec::new(),
        proxy_command: Some(command),
        connect_timeout,
        boot_wait: Duration::ZERO,
        config: None,
        origin: None,
    };
    let target = Target {
        address: "i-0abc.invalid".to_owned(),
        port: 22,
        user: "ops".to_owned(),
        host_key: None,
        previous_host_key: None,
        connection: Arc::new(connection),
        install_directory: InstallDirectory::default(),
    };
    let route = Route::to(&target).unwrap();
    let error = route.go(&crate::ssh::Bastions::default()).await.err().unwrap();
    ConnectError::from(error)
}

#[tokio::test]
async fn reports_exit_status_and_last_lines() {
    // The output is larger than a pipe's buffer.
    let text = "seq 30000 >&2; echo the login for %h has expired >&2; exit 255 # hunter2";
    let error = failure(ProxyCommand::new(script(text)), BOUND).await;
    let shown = error.to_string();
    assert!(shown.contains("`/bin/sh` ended with status 255: 29992\n"), "{shown}");
    assert!(shown.ends_with("30000\nthe login for i-0abc.invalid has expired"), "{shown}");
    assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
    assert!(matches!(error, ConnectError::Closed(_)), "{error:?}");
}

#[tokio::test]
async fn does_not_retry_missing_program() {
    let direct = ProxyCommand::new(vec!["/nonexistent/relay".to_owned()]);
    let in_shell = ProxyCommand::in_shell(SHELL, "/nonexistent/relay %h");
    for (command, expected) in [(direct, "cannot be started"), (in_shell, "with status 127")] {
        let error = failure(command, BOUND).await;
        let shown = error.to_string();
        assert!(shown.contains("`/nonexistent/relay`") && shown.contains(expected), "{shown}");
        assert!(!error.is_transient(), "{shown}");
    }
}

#[tokio::test]
async fn reports_and_ends_command_after_timeout() {
    let command = ProxyCommand::new(script("echo waiting as $$ >&2; exec sleep 60"));
    let error = failure(command, Duration::from_secs(2)).await;
    let shown = error.to_string();
    assert!(error.is_transient() && shown.contains("timed out after 2s"), "{shown}");
    is_reaped(shown.rsplit_once("waiting as ").unwrap().1).await;
}

#[tokio::test]
async fn reports_end_of_established_connection() {
    let words = script("read -r line; echo $line; echo session closed >&2; exit 3");
    let (mut stream, _) = start("relay", &words).unwrap();
    stream.write_all(b"hello\n").await.unwrap();
    let mut read = Vec::new();
    let error = stream.read_to_end(&mut read).await.unwrap_err();
    assert_eq!(read, b"hello\n");
    assert_eq!(error.to_string(), "the proxy command `relay` ended with status 3: session closed");
}

#[tokio::test]
async fn kills_children_that_ignore_termination() {
    let words = script("trap '' TERM; sleep 60 & echo $$; wait");
    // Keep only stdout, which closes when the last process that inherited it is gone.
    let mut output = {
        let (stream, _) = start("relay", &words).unwrap();
        let ProxyStream { output, .. } = stream;
        let mut output = BufReader::new(output);
        output.fill_buf().await.unwrap();
        output
    };
    let mut pid = String::new();
    timeout(BOUND, output.read_to_string(&mut pid)).await.unwrap().unwrap();
    is_reaped(&pid).await;
}

/// Waits until the process is gone. A zombie still counts as present.
async fn is_reaped(pid: &str) {
    let pid = Pid::from_raw(pid.trim().parse().unwrap()).unwrap();
    let gone = async {
        while test_kill_process(pid).is_ok() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(BOUND, gone).await.unwrap();
}
