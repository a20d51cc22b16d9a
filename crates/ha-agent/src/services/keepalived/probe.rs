//! Helpers for keepalived: a liveness check of the local proxy, and a wait for the node's own address before keepalived starts.
//!
//! A node whose proxy is dead gives up the virtual IP. So does a node without a backend, but only if its monitor has seen that another node
//! has one. The address therefore stays where it is when the backends are down for every node.
#![expect(clippy::disallowed_methods, reason = "asks over a socket, within a time by the clock")]

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::options::Probe;

/// The maximum number of bytes to read from the response.
const MAX_RESPONSE_BYTES: u64 = 1024;

/// The number of attempts before the wait fails. The service manager then logs the reason and tries again.
const ADDRESS_PAUSES: u32 = 50;
const ADDRESS_PAUSE: Duration = Duration::from_millis(200);

/// Waits until the host has `address` and can bind to it. An IPv6 address must first pass duplicate address detection.
pub(crate) fn await_address(address: IpAddr) -> io::Result<()> {
    for _ in 0..ADDRESS_PAUSES {
        if has_address(address) {
            return Ok(());
        }
        thread::sleep(ADDRESS_PAUSE);
    }
    Err(io::Error::other(format!("this host does not have the address {address} yet")))
}

fn has_address(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| is_missing(&error))
}

/// Returns true if a bind error means that the host lacks the address. Other errors are inconclusive and are left to keepalived.
fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
}

/// Succeeds if the proxy answers the liveness request with status 200 within the time limit, unless the node yields the virtual IP.
pub(crate) fn probe(args: &Probe) -> io::Result<()> {
    if args.socket.parent().is_some_and(crate::services::balancer::yields) {
        return Err(io::Error::other("the proxy reaches no backend, but another node does"));
    }
    let (printed, heard) = mpsc::channel();
    let (socket, limit) = (args.socket.clone(), args.limit);
    // Connecting to a Unix socket whose backlog is full blocks without a timeout, so use a thread. It ends with the process.
    thread::spawn(move || printed.send(ask(&socket, limit)));
    let answer = heard.recv_timeout(limit);
    let answer = answer.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)));
    let text = answer.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("cannot query the proxy at {}: {error}", args.socket.display()),
        )
    })?;
    if is_alive(&text) {
        return Ok(());
    }
    let line = String::from_utf8_lossy(text.split(|it| *it == b'\r').next().unwrap_or_default());
    Err(io::Error::other(format!("the proxy is not healthy: it responded with {line:?}")))
}

pub(crate) fn ask(socket: &Path, limit: Duration) -> io::Result<Vec<u8>> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(limit))?;
    stream.set_write_timeout(Some(limit))?;
    // Nginx may answer and close the connection without reading the request, which makes this write fail.
    let asked = stream.write_all(b"GET /alive HTTP/1.0\r\n\r\n");
    let mut text = Vec::new();
    let read = stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut text);
    if text.is_empty() {
        asked.and(read)?;
    }
    Ok(text)
}

/// Returns true if `text` begins with a status line such as `HTTP/1.1 200 OK`.
pub(crate) fn is_alive(text: &[u8]) -> bool {
    let line = text.split(|it| *it == b'\n').next().unwrap_or_default();
    let mut words = line.split(|it| *it == b' ');
    words.next().is_some_and(|it| it.starts_with(b"HTTP/1.")) && words.next() == Some(b"200")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_for_missing_address_only() {
        assert!(has_address([127, 0, 0, 1].into()));
        assert!(is_missing(&rustix::io::Errno::ADDRNOTAVAIL.into()));
        assert!(!is_missing(&rustix::io::Errno::INVAL.into()));
    }

    #[test]
    fn checks_status_only() {
        for text in ["HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.0 200 \r\n"] {
            assert!(is_alive(text.as_bytes()), "{text}");
        }
        for text in
            ["", "200", "HTTP/1.1 503 Service Unavailable\r\n", "HTTP/1.1 2000 x", "x 200 HTTP/1.1"]
        {
            assert!(!is_alive(text.as_bytes()), "{text}");
        }
    }
}
