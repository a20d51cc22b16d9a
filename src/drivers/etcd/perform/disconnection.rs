//! The closing of a dead member's connections before its removal.
//!
//! When a member applies a removal, it waits for its streams to the removed member to end. A stream to a host without power is stuck in a
//! write for up to 5 s, and the member applies no other entry meanwhile.

use std::collections::BTreeSet;

use clients::etcd::Member;
use host::Locked;
use planner::etcd::PeerUrl;

use crate::drivers::etcd::EtcdCluster;
use crate::engine::{FleetKey, chain};

impl EtcdCluster<'_> {
    /// Closes the streams of all other members to `member`, unless that member has answered. A failure costs only the pause.
    pub(super) async fn disconnect_if_silent(&mut self, member: &Member) {
        let socket = member.peer_urls.first().and_then(|url| PeerUrl::listed(url).socket());
        let has_answered = self.round.ids().any(|(_, id)| id.0 == member.id);
        let Some(remote) = socket.filter(|_| !has_answered) else { return };
        let keys: BTreeSet<FleetKey> = self.round.answers.keys().cloned().collect();
        let layouts = &self.layouts;
        let disconnect = async |key: FleetKey, host: Locked| match layouts[&key].peer_url.socket() {
            Some(local) => host.disconnect(local, remote.ip()).await,
            None => Ok(()),
        };
        for (key, answer) in self.fleet.some(&keys, disconnect).await {
            if let Err(error) = answer {
                tracing::warn!(host = %key, error = %chain(&error), "could not close the connections of a removed member");
            }
        }
    }
}
