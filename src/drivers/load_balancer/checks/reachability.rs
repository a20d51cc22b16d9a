//! The check that a virtual IP works beyond its holder, which reaches its own address even if the network drops it.
#![expect(clippy::disallowed_methods, reason = "connects from this machine, for a limited time")]

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use host::messages::CheckNetworkRequest;
use host::messages::dialled::Outcome;
use planner::health::Advisory;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::drivers::seen;
use crate::engine::{Fleet, FleetKey};

/// The time in which a connection must be answered. The kernel repeats a lost SYN once within it.
const LIMIT: Duration = Duration::from_secs(2);

/// Returns advice if `address` on `holder` answers neither the `standbys` nor this machine. A refused connection is an answer.
pub(crate) async fn blocked_address(
    fleet: &Fleet,
    address: SocketAddr,
    holder: &FleetKey,
    standbys: &BTreeSet<FleetKey>,
) -> Option<Advisory> {
    let request = CheckNetworkRequest {
        targets: vec![address.to_string()],
        limit: LIMIT.as_millis().try_into().unwrap_or(u32::MAX),
        ..CheckNetworkRequest::default()
    };
    let asked = fleet.observe_some(standbys, async |_, host| {
        Ok(host.check_network(request.clone()).await?.0.dialled)
    });
    let dialled = seen(asked.await);
    let has_answered = dialled.values().flatten().any(|it| it.outcome() != Outcome::NoAnswer);
    // Silence towards this machine alone means nothing, because it may be outside the network.
    if has_answered || dialled.is_empty() || answers_this_machine(address).await {
        return None;
    }
    let standbys = dialled.keys().map(FleetKey::to_string).collect();
    Some(Advisory::BlockedAddress { address, holder: holder.to_string(), standbys })
}

async fn answers_this_machine(address: SocketAddr) -> bool {
    match timeout(LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}
