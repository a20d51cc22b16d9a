//! Starting and stopping of several members, in an order in which no member waits for another until it times out.

use std::collections::BTreeSet;
use std::time::Duration;

use clients::etcd::health;
use host::messages::service_request::Action;
use host::{Host, HostError};
use planner::etcd::{Name, Version};
use tokio::time::timeout;

use crate::drivers::etcd::layout::USER;
use crate::drivers::etcd::{EtcdCluster, HostObservation};
use crate::drivers::launches;
use crate::engine::{FleetKey, most_severe, poll_until};

/// Maximum wait for a started member to answer. A starting member asks each peer for the hash of its data, and waits 7 s for each peer
/// that does not answer (etcd's `ReqTimeout` with an election timeout of 1 s).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

impl EtcdCluster<'_> {
    /// Starts or restarts the members with the units that are on their hosts.
    pub(crate) async fn start(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        action: Action,
    ) -> Result<(), HostError> {
        let (layouts, desired) = (&self.layouts, &self.run_config.desired);
        let has_data =
            |key: &FleetKey| self.observations.get(key).is_some_and(|it| it.facts.data.is_some());
        // Enabling a unit makes systemd reload, so all hosts do it at once.
        let enabled = self.fleet.some(keys, async |key, host| {
            host.service(Action::Enable, &layouts[&key].unit()).await.map(drop)
        });
        let mut done = enabled.await;
        let enabled = done.iter().filter(|(_, it)| it.is_ok()).map(|(key, _)| key.clone());
        let batches = batches(&enabled.collect(), has_data);
        for (number, batch) in batches.iter().enumerate() {
            let is_last = number + 1 == batches.len();
            let started = self.fleet.some(batch, async |key, host| {
                let layout = &layouts[&key];
                host.service(action, &layout.unit()).await?;
                launches::note_start(&host, &layout.unit()).await?;
                if !is_last {
                    until_it_answers(&host, &layout.metrics(desired)).await;
                }
                Ok(())
            });
            done.extend(started.await);
        }
        let done = most_severe(done);
        // A start whose reply was lost may have succeeded, so the member gets time to become ready even after an error.
        self.round.started(keys);
        done?;
        // The journals learn on which disks the members have started.
        self.edit_journals(keys, |_, _| ()).await
    }

    /// Restarts a member with the configured settings.
    pub(crate) async fn reconfigure(
        &mut self,
        name: &Name,
        version: Version,
    ) -> Result<(), HostError> {
        let keys = BTreeSet::from([FleetKey::current(name)]);
        let key = FleetKey::current(name);
        let serves = self.round.answers.get(&key).is_some_and(|it| it.serves);
        if let Some(observation) = self.observations.get(&key)
            && serves
            && !self.to_undo.contains(&key)
        {
            let layout = &self.layouts[&key];
            launches::require_effect(&layout.host, &layout.unit(), &observation.launched)?;
        }
        self.write_units(&keys, version, None).await?;
        self.start(&keys, Action::Restart).await
    }

    /// Restores the ownership of the data directories to the `etcd` user.
    pub(crate) async fn correct_owner(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let layouts = &self.layouts;
        let done = self.fleet.some(keys, async |key, host| {
            for path in layouts[&key].data_dirs() {
                host.own_tree(path, 0o700, (USER, USER)).await?;
            }
            Ok(())
        });
        most_severe(done.await)?;
        // The next automatic restart may succeed, so the members get their time to become ready.
        self.round.started(keys);
        Ok(())
    }

    /// Stops the members on these hosts with `action`, and disables their units, so that they do not start at boot.
    pub(crate) async fn stop(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        action: Action,
    ) -> Result<(), HostError> {
        let layouts = &self.layouts;
        let disabled = self.fleet.some(keys, async |key, host| {
            host.service(Action::Disable, &layouts[&key].unit()).await
        });
        most_severe(disabled.await)?;
        // The etcd proxies keep their connections open, so each batch would wait until its members are killed.
        let is_killed =
            action == Action::End && self.observations.values().any(HostObservation::has_consumers);
        let batches =
            if is_killed { [keys.clone(), BTreeSet::new()] } else { self.leader_last(keys) };
        for batch in batches {
            let stopped = self
                .fleet
                .some(&batch, async |key, host| host.service(action, &layouts[&key].unit()).await);
            most_severe(stopped.await)?;
        }
        Ok(())
    }

    /// Splits the hosts into two batches to stop: first the followers, then the leader. A leader that still sees peers waits for one of
    /// them to take over (etcd's `TryTransferLeadershipOnShutdown`), which peers that are stopping never do.
    pub(crate) fn leader_last(&self, keys: &BTreeSet<FleetKey>) -> [BTreeSet<FleetKey>; 2] {
        let is_leading = |key: &FleetKey| self.status_on(key).is_ok_and(|it| it.is_leader);
        let (leaders, others) = keys.iter().cloned().partition(is_leading);
        [others, leaders]
    }
}

/// Splits the hosts into batches to start: members with data one at a time, then all others together. A member with data compares hashes
/// with its peers before it answers them, so members that start together would wait for each other until they time out.
fn batches(
    keys: &BTreeSet<FleetKey>,
    has_data: impl Fn(&FleetKey) -> bool,
) -> Vec<BTreeSet<FleetKey>> {
    let (one_by_one, at_once): (BTreeSet<_>, BTreeSet<_>) =
        keys.iter().cloned().partition(has_data);
    let batches = one_by_one.into_iter().map(|it| BTreeSet::from([it])).chain([at_once]);
    batches.filter(|it| !it.is_empty()).collect()
}

/// Waits until the health endpoint at `metrics` answers, healthy or not, or until the timeout. From then on the member also answers its
/// peers.
async fn until_it_answers(host: &Host, metrics: &str) {
    let answers = async || match host.forward(metrics).await {
        Ok(stream) => health(stream).await.is_some(),
        Err(_) => false,
    };
    let _ = timeout(ANSWER_TIMEOUT, poll_until(POLL, answers)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_members_with_data_one_by_one() {
        let check = |keys: &str, with_data: &str, expected: &[&str]| {
            let keys = keys.chars().map(|key| FleetKey::from(&key.to_string())).collect();
            let found = batches(&keys, |it| with_data.contains(it.as_str()));
            let found: Vec<String> =
                found.into_iter().map(|it| it.iter().map(FleetKey::as_str).collect()).collect();
            assert_eq!(found, expected);
        };
        check("abc", "", &["abc"]);
        check("abc", "abc", &["a", "b", "c"]);
        check("abcd", "bd", &["b", "d", "ac"]);
        check("", "", &[]);
    }
}
