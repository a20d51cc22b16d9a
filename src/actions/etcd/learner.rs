//! The wait for a new learner to serve.
//!
//! A starting member proposes its name to the cluster, and serves clients once it has applied that entry (`publishV3` in
//! server/etcdserver/server.go). The snapshot that the leader sends to a learner often contains the entry already. The learner then
//! never applies it, and proposes again only after its request timeout of 7 s. A restart ends that wait, and affects no voter.
#![expect(clippy::disallowed_methods, reason = "measures the latency of a request")]

use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::{Api, Credentials, health};
use host::messages::service_request::Action;
use host::{Host, HostError};
use planner::etcd::MemberId;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::EtcdCluster;
use super::members::ask_through;
use super::space::database_directory;
use crate::engine::{FleetKey, poll_until};

/// Maximum wait. After it, the learner is about to propose again by itself, or is still receiving a large snapshot.
const LIMIT: Duration = Duration::from_secs(5);
/// The time that a learner gets to serve after it has caught up, in addition to the time for the query itself.
const GRACE: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(100);

impl EtcdCluster<'_> {
    /// Waits briefly for the learner that was just started on the host `key`, and restarts it if it has caught up but does not serve.
    /// The next observation shows the result in any case.
    pub(super) async fn await_learner(
        &mut self,
        key: &FleetKey,
        member: u64,
    ) -> Result<(), HostError> {
        let (Some(credentials), Ok((voter, _))) =
            (self.credentials.clone(), self.voter(MemberId(0)))
        else {
            return Ok(());
        };
        let (layout, desired) = (&self.layouts[key], &self.run_config.desired);
        let client = SocketAddr::new(layout.placement.address, desired.ports.client);
        let (metrics, unit) = (layout.metrics(desired), layout.unit());
        let done = self.fleet.one(key, async |_, host| {
            let serving = Box::pin(until_serving(&host, client, &credentials));
            let caught_up = Box::pin(until_caught_up(&host, &metrics, &voter, member));
            if is_stalled(serving, caught_up).await {
                tracing::info!(host = %host.name(), "restarting the learner: it has caught up, but would not serve for several seconds");
                host.service(Action::Restart, &unit).await?;
            }
            Ok(())
        });
        done.await.map(drop)
    }

    /// Deletes the incomplete databases that a removed learner has received. etcd leaves one for each transfer that a restart interrupts.
    pub(super) async fn remove_partial_transfers(
        &mut self,
        key: &FleetKey,
    ) -> Result<(), HostError> {
        let directory = database_directory(&self.layouts[key]);
        let done = self.fleet.one(key, async |_, host| {
            for name in host.names(&directory).await?.iter().filter(|it| it.starts_with("tmp")) {
                host.remove(&format!("{directory}/{name}"), false).await?;
            }
            Ok(())
        });
        done.await.map(drop)
    }
}

/// Returns true if the learner catches up and then does not serve. `caught_up` yields the latency of a request to etcd.
async fn is_stalled(
    serving: impl Future<Output = ()>,
    caught_up: impl Future<Output = Duration>,
) -> bool {
    let overdue = async {
        let latency = caught_up.await;
        sleep(GRACE + latency * 3).await;
    };
    select! {
        biased;
        () = serving => false,
        () = sleep(LIMIT) => false,
        () = overdue => true,
    }
}

async fn until_serving(host: &Host, client: SocketAddr, credentials: &Credentials) {
    poll_until(POLL, async || ask_through(host, client, credentials).await.is_some()).await;
}

/// Waits until the cluster has the learner's name, and the learner has passed a health check since. That check is a linearizable read,
/// so the learner has applied its snapshot by then. Returns the time that reading the member list took.
async fn until_caught_up(host: &Host, metrics: &str, voter: &Api, member: u64) -> Duration {
    loop {
        sleep(POLL).await;
        let began = Instant::now();
        let Ok(list) = voter.members().await else { continue };
        let latency = began.elapsed();
        let has_name = list.members.iter().any(|it| it.id == member && !it.name.is_empty());
        if has_name
            && let Ok(stream) = host.forward(metrics).await
            && health(stream).await.is_some_and(|it| it.problem().is_none())
        {
            return latency;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn restarts_only_learner_that_has_caught_up_and_does_not_serve() {
        let ms = Duration::from_millis;
        // The times at which the learner serves and has caught up, the latency, and the expected result and its time.
        for (serves, catches_up, latency, expected) in [
            (300, 250, 0, (false, 300)),
            (7000, 250, 0, (true, 750)),
            (1200, 250, 200, (false, 1200)),
            (60_000, 59_000, 0, (false, 5000)),
        ] {
            let began = Instant::now();
            let caught_up = async {
                sleep(ms(catches_up)).await;
                ms(latency)
            };
            let found = is_stalled(sleep(ms(serves)), caught_up).await;
            assert_eq!(found, expected.0, "{serves}");
            assert!(began.elapsed().abs_diff(ms(expected.1)) < ms(10), "{serves}");
        }
    }
}
