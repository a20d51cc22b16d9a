//! The cleanup of the connections that remain on a node after the virtual IP has moved away. Nothing else ends them for hours, and they
//! count against the proxy's limit.
//!
//! The clients do not notice this, because a node without the address cannot reach them. Only the new holder can make them reconnect, and
//! it learns of them from this node's list of open connections. So each connection stays open until the holder has had time to see it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::sleep;

use crate::host::system::sockets::{self, Connection};
use crate::services::daemon::{Logged, log_once};

/// The time between two checks of whether this node is still a standby.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The number of intervals for which a connection stays open. Until then, it also survives a return of the address.
const GRACE_INTERVALS: usize = 10;

/// Closes the stale connections to the addresses `frontends`. Never returns.
///
/// `is_standby` tells whether a peer has the virtual IP, and this node does not. It may miss a short time in which this node had
/// the address and accepted connections.
pub(super) async fn close_regularly(frontends: &[SocketAddr], is_standby: impl Fn() -> bool) {
    let mut logged = Logged::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let found = list_after_grace_period(frontends, &is_standby).await;
        let error = found.and_then(|stale| stale.iter().try_for_each(sockets::close)).err();
        let failure =
            error.map(|it| format!("cannot close the connections of former clients: {it}"));
        log_once(&mut logged, failure);
    }
}

/// Lists the present connections, and returns them after their grace period. Returns none as soon as this node is no standby.
async fn list_after_grace_period(
    frontends: &[SocketAddr],
    is_standby: impl Fn() -> bool,
) -> io::Result<Vec<Connection>> {
    if !is_standby() {
        return Ok(Vec::new());
    }
    let mut connections = Vec::new();
    for frontend in frontends {
        connections.extend(sockets::accepted_at(*frontend)?);
    }
    for _ in 0..GRACE_INTERVALS {
        sleep(POLL_INTERVAL).await;
        if !is_standby() {
            return Ok(Vec::new());
        }
    }
    Ok(connections)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "opens connections to list")]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn spares_connection_that_arrives_during_grace_period() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let frontends = [listener.local_addr().unwrap()];
        let old = TcpStream::connect(frontends[0]).unwrap();
        let connect_late = async {
            sleep(9 * POLL_INTERVAL).await;
            TcpStream::connect(frontends[0]).unwrap()
        };
        let (found, _new) =
            tokio::join!(list_after_grace_period(&frontends, || true), connect_late);
        let clients: Vec<_> = found.unwrap().iter().map(|it| it.remote).collect();
        assert_eq!(clients, [old.local_addr().unwrap()]);
    }

    #[tokio::test(start_paused = true)]
    async fn spares_all_connections_if_address_returns() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let frontends = [listener.local_addr().unwrap()];
        let _client = TcpStream::connect(frontends[0]).unwrap();
        let began = Instant::now();
        let found =
            list_after_grace_period(&frontends, || began.elapsed() < 10 * POLL_INTERVAL).await;
        assert!(found.unwrap().is_empty());
    }
}
