//! The reset of the previous holder's client connections, after the virtual IP has moved to this node.
//!
//! Their connections ended on the previous node, and an idle client would notice that only after 30 to 45 s. This node therefore sends
//! each client a tickle ACK (see `tickle_ack`), which leads to a reset of its connection.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::client_list::Clients;
use super::tickle_ack;
use crate::host::log::log;
use crate::host::system::sockets;
use crate::services::daemon::{Logged, in_background, log_once};

/// The delays before the rounds of tickle ACKs, in milliseconds. The network may take a while to find the new holder, and a client answers
/// one such segment in 500 ms.
const ROUND_DELAYS_MS: [u64; 8] = [0, 200, 600, 600, 1500, 3000, 6000, 12_000];

/// Sends several rounds of tickle ACKs, after which the clients reconnect to this node.
pub(super) async fn reset(clients: Arc<Clients>) {
    let count: usize = clients.values().map(BTreeSet::len).sum();
    log(&format!("waking {count} clients of the former holder of the virtual IP"));
    let listed = Arc::clone(&clients);
    if let Err(error) = in_background(move || close_own_connections(&listed)).await {
        log(&format!("cannot close the connections of former clients: {error}"));
    }
    let mut logged = Logged::default();
    for delay in ROUND_DELAYS_MS {
        sleep(Duration::from_millis(delay)).await;
        let clients = Arc::clone(&clients);
        let sent = in_background(move || {
            clients.iter().try_for_each(|(frontend, clients)| tickle_ack::send(*frontend, clients))
        });
        log_once(&mut logged, sent.await.err().map(|it| format!("cannot wake the clients: {it}")));
    }
}

/// Closes this node's own connections that have the same addresses and ports as those of the previous holder.
///
/// Such a connection is left from an earlier time in which this node had the virtual IP, and its client has used the port again. While it
/// is open, the kernel ignores the client's packets in place of resetting them, so no tickle ACK would help.
fn close_own_connections(clients: &Clients) -> io::Result<()> {
    for (frontend, clients) in clients {
        for connection in sockets::accepted_at(*frontend)? {
            if clients.contains(&connection.remote) {
                sockets::close(&connection)?;
            }
        }
    }
    Ok(())
}
