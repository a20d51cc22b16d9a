//! The question whether the host of an API server reaches the cluster's Services, as it must for webhooks and aggregated APIs.
//!
//! The question is a UDP packet to the API server's address and port: [`PREFIX`], a random number, and `?`. The answer repeats it with
//! `y` or `n` at the end. No answer changes nothing, so a firewall may drop both.
#![expect(
    clippy::disallowed_methods,
    reason = "opens sockets, and looks for the kubelet's directory"
)]

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::time::Duration;

use formats::service::AgentService;
use tokio::net::{TcpStream, UdpSocket};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::host::log::log;
use crate::services::daemon::{self, Logged, log_once};

const PREFIX: &[u8] = b"ha-services-1";
const LENGTH: usize = PREFIX.len() + 16 + 1;

const ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// The timeout of a connection to the Service, and the pause between two of them.
const PROBE_TIME: Duration = Duration::from_secs(1);

/// The number of successes in a row after which the answer is yes. One of the Service's pods may be on this host.
const SUCCESSES: u8 = 4;

/// The number of failures in a row after which the answer is no again. While a host reboots, its pod fails every second probe of the
/// other hosts, and that is when their answer counts.
const FAILURES: u8 = 20;

/// A directory that exists only on a node. Any other host would send the probes to its default gateway.
const PODS: &str = "/var/lib/kubelet/pods";

/// The user and the group `nobody`.
const NOBODY: u32 = 65_534;

/// Asks the host of the API server at `at`. Returns `None` if it does not answer.
pub(super) async fn ask(at: SocketAddr) -> Option<bool> {
    let nonce: [u8; 16] = ring::rand::generate(&ring::rand::SystemRandom::new()).ok()?.expose();
    let question = [PREFIX, &nonce].concat();
    let any =
        if at.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await.ok()?;
    socket.connect(at).await.ok()?;
    socket.send(&[&question[..], b"?"].concat()).await.ok()?;
    let mut answer = [0; LENGTH];
    timeout(ANSWER_LIMIT, socket.recv(&mut answer)).await.ok()?.ok()?;
    match answer.strip_prefix(&question[..])? {
        b"y" => Some(true),
        b"n" => Some(false),
        _ => None,
    }
}

/// Keeps a process running that answers the question at the address `server`, from connections to the address `service`. Never returns.
///
/// Anybody may send packets to that process, so it has no privileges and cannot read a key.
pub(crate) async fn serve(server: SocketAddr, service: SocketAddr) {
    let start = async || {
        // The host may not have its address yet.
        let socket = std::net::UdpSocket::bind(server)?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("ha-answer").arg("answer").arg(service.to_string());
        command.uid(NOBODY).gid(NOBODY).stdin(OwnedFd::from(socket));
        let status = command.status().await?;
        Err::<(), _>(io::Error::other(format!("the process has ended with {status}")))
    };
    let mut logged = Logged::default();
    loop {
        let error = start().await.err();
        let text = error.map(|it| format!("cannot answer load balancers on UDP {server}: {it}"));
        log_once(&mut logged, text);
        sleep(PROBE_TIME).await;
    }
}

/// Runs the process of [`serve`], whose standard input is the socket.
pub(crate) fn run(service: SocketAddr) -> io::Result<()> {
    let socket = std::net::UdpSocket::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    daemon::run(&AgentService::RENEWAL, async {
        let reaches = Cell::new(false);
        let respond = async { answer(&UdpSocket::from_std(socket)?, &reaches).await };
        tokio::select! {
            Err(error) = respond => log(&error.to_string()),
            () = probe(service, &reaches) => {}
        }
    })
}

async fn answer(socket: &UdpSocket, reaches: &Cell<bool>) -> io::Result<()> {
    loop {
        let mut packet = [0; LENGTH];
        let (_, client) = socket.recv_from(&mut packet).await?;
        if packet.starts_with(PREFIX) && packet.ends_with(b"?") {
            packet[LENGTH - 1] = if reaches.get() { b'y' } else { b'n' };
            // The client asks again.
            let _ = socket.send_to(&packet, client).await;
        }
    }
}

async fn probe(service: SocketAddr, reaches: &Cell<bool>) {
    let mut against = 0;
    loop {
        // The directory above it may be closed to this process.
        let is_node = Path::new(PODS).try_exists().unwrap_or(true);
        let is_reached =
            is_node && matches!(timeout(PROBE_TIME, TcpStream::connect(service)).await, Ok(Ok(_)));
        against = if is_reached == reaches.get() { 0 } else { against + 1 };
        if against == if is_reached { SUCCESSES } else { FAILURES } {
            reaches.set(is_reached);
            against = 0;
            let verb = if is_reached { "reaches" } else { "no longer reaches" };
            log(&format!("this host {verb} the DNS Service at {service}"));
        }
        // A success is confirmed at once.
        if !is_reached || reaches.get() {
            sleep(PROBE_TIME).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tells_answer_from_silence() {
        let at = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        assert_eq!(ask(at).await, None);
        let socket = UdpSocket::bind(at).await.unwrap();
        let reaches = Cell::new(false);
        let asked = async {
            let first = ask(at).await;
            reaches.set(true);
            (first, ask(at).await)
        };
        tokio::select! {
            biased;
            ended = answer(&socket, &reaches) => panic!("{ended:?}"),
            answers = asked => assert_eq!(answers, (Some(false), Some(true))),
        }
    }
}
