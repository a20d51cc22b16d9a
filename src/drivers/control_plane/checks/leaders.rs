//! The check that the controller managers and the schedulers each have a leader that lasts.
#![expect(clippy::disallowed_methods, reason = "watches a lease for a limited time")]

use std::net::SocketAddr;
use std::time::Duration;

use clients::kubernetes::{Api, CallError};
use futures_util::future::join_all;
use host::Host;
use planner::control_plane::Component;
use tokio::time::{Instant, sleep};

/// The interval at which a leader renews its lease.
const RENEWAL: Duration = Duration::from_secs(2);

/// The tenure after which any leader counts as lasting.
const PROVEN: Duration = Duration::from_secs(15);

/// The time for which a lease may stay vacant or unrenewed. A standby tries to take it about every 4 s.
const PATIENCE: Duration = Duration::from_secs(6);

const PAUSE: Duration = Duration::from_millis(200);

/// The evidence that a check needs of a new leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The leader holds the lease.
    Lease,
    /// The leader has renewed the lease, and a controller manager has started its controllers. It uses most of its flags only then, and
    /// exits if they are wrong.
    Work,
}

/// Returns the identity of a component's leader, or `None` if no process keeps the lease. Waits while a new leader makes progress.
/// `managers` has the host and the address of each controller manager.
pub(super) async fn lasting_leader(
    api: &Api,
    component: Component,
    evidence: Evidence,
    managers: &[(Host, SocketAddr)],
) -> Result<Option<String>, CallError> {
    let began = Instant::now();
    let (mut longest, mut progressed) = (Duration::ZERO, began);
    loop {
        if let Some(lease) = api.lease(component.program()).await? {
            if evidence == Evidence::Lease || works(component, lease.tenure, managers).await {
                return Ok(Some(lease.holder));
            }
            if longest < lease.tenure {
                (longest, progressed) = (lease.tenure, Instant::now());
            }
        }
        if PATIENCE <= progressed.elapsed() {
            return Ok(None);
        }
        sleep(PAUSE).await;
    }
}

/// Returns true if a leader that has held its lease for `tenure` has shown that it works.
async fn works(component: Component, tenure: Duration, managers: &[(Host, SocketAddr)]) -> bool {
    if PROVEN <= tenure {
        return true;
    }
    if tenure < RENEWAL {
        return false;
    }
    component != Component::ControllerManager || runs_controllers(managers).await
}

/// Returns true if one of the controller managers has started its controllers. Only the leader does, and it exits with its lease.
async fn runs_controllers(managers: &[(Host, SocketAddr)]) -> bool {
    let ask = async |(host, address): &(Host, SocketAddr)| {
        let stream = host.forward(&address.to_string()).await.ok()?;
        Some(Api::open_anonymous(stream, address.ip()).await.ok()?.runs_controllers().await)
    };
    join_all(managers.iter().map(ask)).await.contains(&Some(true))
}
