//! The connections of a proxy: forwarding to the best backend, and cutting.
#![expect(clippy::disallowed_methods, reason = "connects to backends")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::net::sockopt::{self, set_socket_linger};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, copy_buf, split};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::routing::Routing;

/// The time after which a new connection tries the next backend. The kernel repeats a lost SYN once within it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time for which the kernel sends no packet on an idle connection. A stateful firewall that is new, or has lost its state,
/// drops the events of a watch until then.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The number of unanswered keepalives that end a connection, which is Linux's maximum. The checks decide on cuts.
const KEEPALIVE_COUNT: u32 = 127;

/// The size of the buffer for each direction of a connection.
const BUFFER_BYTES: usize = 32 << 10;

/// The backends of a proxy and the connections to them.
#[derive(Debug, Default)]
pub(super) struct Pool(Mutex<State>);

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) routing: Routing,
    /// A channel for each backend. Every connection holds a receiver, and ends when the sender is dropped.
    cut_signals: BTreeMap<SocketAddr, watch::Sender<()>>,
    /// The number of connections that were cut.
    pub(super) cut_count: u64,
}

impl State {
    /// Replaces the backends, and closes the connections to those that leave.
    pub(super) fn set_backends(&mut self, addresses: &[SocketAddr]) {
        self.routing.set_backends(addresses);
        self.cut_signals.retain(|it, _| addresses.contains(it));
        for address in addresses {
            self.cut_signals.entry(*address).or_default();
        }
    }

    pub(super) fn connections(&self, backend: SocketAddr) -> usize {
        self.cut_signals.get(&backend).map_or(0, watch::Sender::receiver_count)
    }

    pub(super) fn has_clients(&self, backend: SocketAddr) -> bool {
        self.connections(backend) > 0
    }

    /// Lists the backends that have connections and should lose them, given that `passing` has just passed a check.
    pub(super) fn backends_to_cut(&self, passing: SocketAddr) -> Vec<SocketAddr> {
        let mut to_cut = self.routing.backends_to_cut(passing);
        to_cut.retain(|&backend| self.has_clients(backend));
        to_cut
    }

    /// Calls [`Routing::pause_checks_until`] with the backends that have connections.
    pub(super) fn pause_checks_until(&self, backend: SocketAddr) -> Option<Instant> {
        self.routing.pause_checks_until(backend, |other| self.has_clients(other))
    }

    /// Closes the connections to a backend, and returns their number.
    pub(super) fn cut(&mut self, backend: SocketAddr) -> usize {
        let count = self.connections(backend);
        self.cut_signals.insert(backend, watch::Sender::default());
        self.cut_count += count as u64;
        count
    }
}

impl Pool {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forwards a client to the first backend that accepts the connection, until either side closes it or it is cut. Backends that
    /// fail their checks are tried too, after the others.
    pub(super) async fn forward(&self, client: impl AsyncRead + AsyncWrite) {
        let order = self.state().routing.connection_order();
        for backend in order {
            let cut_signal = self.state().cut_signals.get(&backend).map(watch::Sender::subscribe);
            let Some(mut cut_signal) = cut_signal else { continue };
            let connected = tokio::select! {
                connected = connect(backend) => connected,
                _ = cut_signal.changed() => continue,
            };
            let Ok(mut server) = connected else { continue };
            tokio::select! {
                () = relay(client, &mut server) => {}
                _ = cut_signal.changed() => {
                    // Discard unsent data, which would otherwise reach the backend whenever it returns. A failure only omits that.
                    let _ = set_socket_linger(&server, Some(Duration::ZERO));
                }
            }
            return;
        }
    }
}

/// Connects within a time limit, for an exchange of small messages.
pub(crate) async fn connect(backend: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(backend)).await??;
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_INTERVAL)?;
    // After a keepalive, Linux waits for this interval even if the answer arrives. The default is 75 s.
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&stream, KEEPALIVE_COUNT)?;
    Ok(stream)
}

/// Copies in both directions until one ends. HTTP/2 has no use for a connection that is closed in one direction.
async fn relay(client: impl AsyncRead + AsyncWrite, server: &mut TcpStream) {
    let ((from_client, mut to_client), (from_server, mut to_server)) =
        (split(client), server.split());
    let mut from_client = BufReader::with_capacity(BUFFER_BYTES, from_client);
    let mut from_server = BufReader::with_capacity(BUFFER_BYTES, from_server);
    tokio::select! {
        _ = copy_buf(&mut from_client, &mut to_server) => {}
        _ = copy_buf(&mut from_server, &mut to_client) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn repeats_keepalives_of_idle_connection() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), KEEPALIVE_INTERVAL);
        assert_eq!(sockopt::tcp_keepintvl(&stream).unwrap(), KEEPALIVE_INTERVAL);
    }
}
