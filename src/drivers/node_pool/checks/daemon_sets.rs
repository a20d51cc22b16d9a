//! The test that a change of a node has not broken the pods of its DaemonSets, such as those of the pod network and of storage.
#![expect(clippy::disallowed_methods, reason = "waits for pods for a limited time")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host::{File, HostError};
use planner::kubernetes::{DaemonSet, Pod};
use planner::node_pool::node::Drainer;
use planner::node_pool::{Cordon, Health, StartSettings, paths};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::drivers::control_plane::Session;
use crate::drivers::node_pool::Pool;
use crate::drivers::node_pool::perform::drain::pods_on;
use crate::engine::{FleetKey, most_severe};

/// The time for which the pods must stay Ready. Their status is older than the restart until the kubelet has looked at them again.
const STEADY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a node before its drain. Its host stores it, so that a later apply makes the same test.
#[derive(Default, Serialize, Deserialize)]
struct Before {
    /// The settings with which the node ran. A node that has them again was only repaired, or its change was reverted.
    settings: StartSettings,
    /// The namespace and the name of each DaemonSet whose pod was Ready.
    ready: BTreeSet<String>,
}

impl Pool<'_> {
    /// Records the working DaemonSets of the serving nodes whose drain is about to begin.
    pub(crate) async fn note_ready_daemons(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let mut notes = BTreeMap::new();
        for (key, seen) in self.observations.iter().filter(|(key, _)| keys.contains(*key)) {
            if cluster.node(key.as_str()).cordon(Drainer::Pool) != Cordon::None {
                continue;
            }
            let mut before = Before::default();
            if let (Health::Serving, Some(settings)) = (&seen.facts.health, seen.launches.running())
            {
                before.ready = with_ready_pod(&self.config.session, key.as_str()).await?;
                before.settings = settings.clone();
            }
            notes.insert(key.clone(), serde_json::to_vec(&before).unwrap_or_default());
        }
        let keys = notes.keys().cloned().collect();
        let written = self.fleet.some(&keys, async |key, host| {
            let path = paths::DAEMON_SETS.to_owned();
            host.put(File { path, content: notes[&key].clone(), mode: 0o600, ..File::default() })
                .await
        });
        most_severe(written.await).map(drop)
    }

    /// Waits for the pods of the DaemonSets that worked before the node's change. Returns the DaemonSets whose pods do not return.
    pub(super) async fn broken_daemons(
        &mut self,
        key: &FleetKey,
    ) -> Result<Vec<String>, HostError> {
        let note =
            self.fleet.one(key, async |_, host| host.read(paths::DAEMON_SETS, 0).await).await?;
        let before: Before =
            note.and_then(|it| serde_json::from_slice(&it.content).ok()).unwrap_or_default();
        let running = self.observations.get(key).and_then(|it| it.launches.running());
        if before.ready.is_empty() || running == Some(&before.settings) {
            return Ok(Vec::new());
        }
        let by = self.run.by.min(Instant::now() + self.patience(true));
        let mut ready_since = Instant::now();
        loop {
            let broken =
                without_ready_pod(&self.config.session, key.as_str(), &before.ready).await?;
            if broken.is_empty() && STEADY <= ready_since.elapsed() {
                return Ok(broken);
            }
            if !broken.is_empty() {
                if by <= Instant::now() || self.run.cancelled.is_cancelled() {
                    return Ok(broken);
                }
                ready_since = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Lists the DaemonSets that have a Ready pod on a node.
async fn with_ready_pod(session: &Session, node: &str) -> Result<BTreeSet<String>, HostError> {
    let pods = pods_on(session, node).await?;
    Ok(pods.iter().filter(|it| it.is_ready()).filter_map(Pod::daemon_set).collect())
}

/// Lists those of the `expected` DaemonSets that lack a Ready pod on a node. One that is deleted, or that has all the pods that it wants,
/// no longer belongs there.
async fn without_ready_pod(
    session: &Session,
    node: &str,
    expected: &BTreeSet<String>,
) -> Result<Vec<String>, HostError> {
    let mut broken = Vec::new();
    for title in expected - &with_ready_pod(session, node).await? {
        let (namespace, name) = title.split_once('/').unwrap_or_default();
        let found = session.get::<DaemonSet>(&DaemonSet::key(namespace, name)).await?;
        if found.is_some_and(|it| 0 < it.status.number_unavailable) {
            broken.push(title);
        }
    }
    Ok(broken)
}
