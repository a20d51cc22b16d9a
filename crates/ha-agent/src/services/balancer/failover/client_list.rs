//! The list of the clients that are connected to a node. The node that takes over the virtual IP uses this list to
//! reset their connections, so that they reconnect at once.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

/// Limits the cost of a long list: it is refreshed so rarely that about this many clients are listed each second.
const CLIENTS_PER_SECOND: u32 = 5000;

/// The longest time between two refreshes of the list.
pub(super) const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The addresses of the connected clients, by the frontend address to which they are connected.
pub(super) type Clients = BTreeMap<SocketAddr, BTreeSet<SocketAddr>>;

/// A snapshot of the clients, with a hash by which a peer tells whether it has this list already. Cloning it is cheap.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "Clients")]
pub(super) struct ClientList {
    clients: Arc<Clients>,
    digest: u64,
}

impl From<Clients> for ClientList {
    fn from(clients: Clients) -> Self {
        let mut hasher = DefaultHasher::new();
        clients.hash(&mut hasher);
        Self { clients: Arc::new(clients), digest: hasher.finish() }
    }
}

impl Serialize for ClientList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.clients.as_ref().serialize(serializer)
    }
}

impl ClientList {
    pub(super) fn clients(&self) -> &Clients {
        &self.clients
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn count(&self) -> usize {
        self.clients.values().map(BTreeSet::len).sum()
    }

    /// Returns how long the holder of the virtual IP uses this list before it refreshes it.
    pub(super) fn refresh_interval(&self) -> Duration {
        let count = u32::try_from(self.count()).unwrap_or(u32::MAX);
        (Duration::from_secs(count.into()) / CLIENTS_PER_SECOND).min(MAX_REFRESH_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_of(count: u16) -> ClientList {
        let address = |port| SocketAddr::from(([192, 0, 2, 1], port));
        Clients::from([(address(6443), (1..=count).map(address).collect())]).into()
    }

    #[test]
    fn keeps_longer_list_for_up_to_one_second() {
        for (count, milliseconds) in [(0, 0), (1000, 200), (5000, 1000), (60_000, 1000)] {
            assert_eq!(list_of(count).refresh_interval(), Duration::from_millis(milliseconds));
        }
    }

    #[test]
    fn is_sent_as_plain_list() {
        let text = r#"{"192.0.2.1:6443":["192.0.2.1:1","192.0.2.1:2"]}"#;
        assert_eq!(serde_json::to_string(&list_of(2)).unwrap(), text);
        assert_eq!(serde_json::from_str::<ClientList>(text).unwrap(), list_of(2));
        assert_ne!(list_of(1).digest(), list_of(2).digest());
    }
}
