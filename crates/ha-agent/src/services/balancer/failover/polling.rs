//! The task that polls the state of one peer.
#![expect(clippy::disallowed_methods, reason = "polls by the clock")]

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::protocol::{NodeState, PeerConnection};
use super::{Failover, Peer, RETRY_INTERVAL, ReportedClients};
use crate::services::balancer::service::TICK;
use crate::services::balancer::shared::HolderState;
use crate::services::daemon::{Logged, log_once};

/// The time without an answer after which a peer is reported as silent.
const SILENCE_THRESHOLD: Duration = Duration::from_secs(5);

/// The time for which a standby relies on one answer of the holder. The next answer is due after one [`TICK`].
const HOLDER_STATE_LIFETIME: Duration = Duration::from_millis(300);

/// The time between two polls that a passive standby sends to another standby.
const PASSIVE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The last contact with a peer.
struct Contact {
    last_answer: Instant,
    /// The failures that were logged since that answer.
    logged: Logged,
}

impl Failover<'_> {
    /// Polls a peer, and reconnects after each failure.
    pub(super) async fn poll_forever(&self, peer: &Peer) {
        let Peer { name, address, .. } = peer;
        let mut contact = Contact { last_answer: Instant::now(), logged: Logged::default() };
        loop {
            let began = Instant::now();
            let Err(error) = self.poll_until_failure(peer, &mut contact).await;
            peer.has_virtual_ip.set(false);
            self.yield_policy.borrow_mut().record_failed_poll(*address);
            if contact.last_answer.elapsed() >= SILENCE_THRESHOLD {
                let problem = format!("{address}: {error}");
                self.shared.report.borrow_mut().silent_peers.insert(name.clone(), problem);
                let failure = format!("{name} does not answer on {address}: {error}");
                log_once(&mut contact.logged, Some(failure));
            }
            sleep_until(began + RETRY_INTERVAL).await;
        }
    }

    async fn poll_until_failure(
        &self,
        peer: &Peer,
        contact: &mut Contact,
    ) -> io::Result<Infallible> {
        let mut connection = PeerConnection::open(&self.settings, peer.address).await?;
        loop {
            let sent = Instant::now();
            let state = connection.poll().await?;
            let received = Instant::now();
            *contact = Contact { last_answer: received, logged: Logged::default() };
            self.record_answer(peer, &state, received - sent, received);
            sleep(TICK).await;
            if state.has_virtual_ip {
                continue;
            }
            // Standbys need each other's state only when the holder is in doubt.
            while self.shared.passive_until().is_some()
                && received.elapsed() < PASSIVE_POLL_INTERVAL
            {
                sleep(TICK).await;
            }
        }
    }

    fn record_answer(&self, peer: &Peer, state: &NodeState, latency: Duration, received: Instant) {
        self.shared.report.borrow_mut().silent_peers.remove(&peer.name);
        if let Some(list) = state.clients.clone() {
            peer.reported_clients.replace(Some(ReportedClients { list, received }));
        }
        self.yield_policy.borrow_mut().record_answer(peer.address, state, latency, received);
        peer.has_virtual_ip.set(state.has_virtual_ip);
        if !state.has_virtual_ip {
            peer.is_unconfirmed_predecessor.set(false);
            return;
        }
        if self.is_holder() {
            // Both nodes have the virtual IP, so this node must not rely on the peer's checks.
            self.shared.holder.set(None);
            return;
        }
        peer.is_unconfirmed_predecessor.set(true);
        self.shared.holder.set(Some(HolderState {
            can_serve: state.can_serve,
            are_backends_stable: state.are_backends_stable,
            valid_until: received + HOLDER_STATE_LIFETIME,
        }));
    }
}
