//! Tests of `ha-agent probe`, as keepalived runs it. They also make Cargo build the agent binary, which the provider's tests need.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test starts a program")]

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

fn probe(socket: &Path, limit: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ha-agent"));
    command.args(["probe", "--limit", limit, "--socket"]).arg(socket);
    command.output().unwrap()
}

/// Serves one request, and writes the response in the given pieces.
fn answer_with(socket: &Path, pieces: &'static [&'static str]) -> std::thread::JoinHandle<()> {
    let listener = UnixListener::bind(socket).unwrap();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut asked = [0; 64];
        let length = stream.read(&mut asked).unwrap();
        assert_eq!(&asked[..length], b"GET /alive HTTP/1.0\r\n\r\n");
        for piece in pieces {
            stream.write_all(piece.as_bytes()).unwrap();
        }
    })
}

#[test]
fn accepts_ready_proxy() {
    let dir = tempfile::tempdir().unwrap();
    for (index, (pieces, alive)) in [
        (&["HTTP/1.1 200 OK\r\n\r\n"][..], true),
        (&["HTTP/1", ".1 200", " OK\r\nconnection: close\r\n\r\n", "alive"][..], true),
        (&["HTTP/1.1 503 Service Unavailable\r\n\r\n"][..], false),
        (&[][..], false),
    ]
    .into_iter()
    .enumerate()
    {
        let socket = dir.path().join(format!("{index}.sock"));
        let server = answer_with(&socket, pieces);
        let output = probe(&socket, "20000");
        server.join().unwrap();
        assert_eq!(output.status.success(), alive, "{output:?}");
        assert_eq!(output.stderr.is_empty(), alive, "{output:?}");
    }
}

/// Responds without reading the request, as Nginx does, so that the connection is reset.
#[test]
fn accepts_answer_without_question() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("x.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").unwrap();
    });
    let output = probe(&socket, "20000");
    server.join().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn refuses_dead_or_hung_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("x.sock");
    let output = probe(&socket, "20000");
    assert!(!output.status.success(), "the socket does not exist: {output:?}");

    // The socket exists but never accepts a connection, like that of a proxy stopped by a signal.
    let listener = UnixListener::bind(&socket).unwrap();
    let began = Instant::now();
    let output = probe(&socket, "200");
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("x.sock"), "{output:?}");
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
    drop(listener);
    let output = probe(&socket, "20000");
    assert!(!output.status.success(), "nothing listens there any more: {output:?}");
}
