//! A new learner: its addition, its start, and the wait until it serves.
//!
//! A starting member proposes its name to the cluster, and serves clients once it has applied that entry (`publishV3` in
//! server/etcdserver/server.go). The snapshot that the leader sends to a learner often contains the entry already. The learner then
//! never applies it, and proposes again only after its request timeout of 7 s. A restart ends that wait, and affects no voter.
#![expect(clippy::disallowed_methods, reason = "measures the latency of a request")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::{Api, Credentials, health};
use host::messages::service_request::Action;
use host::{Host, HostError};
use planner::etcd::{MemberId, Name, PeerUrl};
use tokio::select;
use tokio::time::{Instant, sleep};

use super::initial::Initial;
use super::space::database_directory;
use crate::drivers::etcd::EtcdCluster;
use crate::drivers::etcd::observe::members::ask_through;
use crate::engine::{FleetKey, poll_until};

/// Maximum wait. After it, the learner is about to propose again by itself, or is still receiving a large snapshot.
const LIMIT: Duration = Duration::from_secs(5);
/// The time that a learner gets to serve after it has caught up, in addition to the time for the query itself.
const GRACE: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(100);

impl EtcdCluster<'_> {
    pub(crate) async fn add_learner(
        &mut self,
        name: &Name,
        peer_url: &PeerUrl,
    ) -> Result<(), HostError> {
        self.check_routes_of(name).await?;
        let address = self.layouts[name.as_str()].placement.address;
        let keys = BTreeSet::from([FleetKey::current(name)]);
        self.edit_journals(&keys, |_, it| it.reported = Some(address)).await?;
        let (api, host) = self.voter(MemberId(0))?;
        let added = api.add_learner(peer_url.as_str()).await;
        added.map_err(|it| self.change_error(host, "add an etcd learner", it))
    }

    pub(crate) async fn start_learner(&mut self, name: &Name) -> Result<(), HostError> {
        let list = self.list_members().await?;
        let layout = self.layouts[name.as_str()].clone();
        let own = |member: &&clients::etcd::Member| {
            member.is_learner && member.peer_urls.iter().any(|it| it == layout.peer_url.as_str())
        };
        let observation = self.observations.get(name.as_str());
        let on_disk = observation.and_then(|it| it.facts.on_disk);
        let is_empty = observation.is_some_and(|it| it.facts.data.is_none());
        let (Some(learner), Some(on_disk), true) =
            (list.members.iter().find(own), on_disk, is_empty)
        else {
            let (host, call) = (layout.host.clone(), "start the etcd learner".to_owned());
            let reason =
                "it is no longer in the member list, or the host already has etcd data".to_owned();
            return Err(HostError::Failed { host, call, reason });
        };
        let keys = BTreeSet::from([FleetKey::current(name)]);
        let (cluster, member) = (list.cluster, learner.id);
        self.edit_journals(&keys, |_, it| {
            (it.cluster, it.member) = (Some(cluster), Some(member));
        })
        .await?;
        self.clear_wal_dir(&keys, learner.id).await?;
        let members = Self::listed(&list, Some(&layout));
        let initial = Initial::new(&self.run_config.desired, &self.token(), &members, false);
        self.write_units(&keys, on_disk.version, Some(initial)).await?;
        self.start(&keys, Action::Start).await?;
        self.await_learner(&FleetKey::current(name), member).await
    }

    /// Waits briefly for the learner that was just started on the host `key`, and restarts it if it has caught up but does not serve.
    /// The next observation shows the result in any case.
    async fn await_learner(&mut self, key: &FleetKey, member: u64) -> Result<(), HostError> {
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
    pub(crate) async fn remove_partial_transfers(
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
