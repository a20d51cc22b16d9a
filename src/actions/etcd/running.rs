//! Members that are started and stopped, several at once: none is to wait for another in vain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clients::etcd::health;
use host::messages::service_request::Action;
use host::{Host, HostError};
use planner::etcd::{Name, Version};
use tokio::time::{sleep, timeout};

use super::EtcdCluster;
use super::layout::USER;
use crate::engine::{Answers, most_severe};

/// A member asks each of the others for what their data adds up to, and waits 7 s for one that does not report (`ReqTimeout` of
/// etcd with our election timeout of 1 s).
const COMPARES: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

impl EtcdCluster<'_> {
    /// Notes the start once it was made: a crash in between costs one more restart, never one too few.
    pub(super) async fn start(
        &mut self,
        keys: &BTreeSet<String>,
        action: Action,
        version: Option<Version>,
    ) -> Result<(), HostError> {
        let (layouts, desired) = (&self.layouts, &self.run_config.desired);
        let has_data =
            |it: &String| self.observations.get(it).is_some_and(|it| it.facts.data.is_some());
        let batches = batches(keys, has_data);
        let mut done = Answers::new();
        for (number, batch) in batches.iter().enumerate() {
            let is_last = number + 1 == batches.len();
            let started = self.fleet.some(batch, async |key, host| {
                let layout = &layouts[&key];
                host.service(Action::Enable, &layout.unit()).await?;
                host.service(action, &layout.unit()).await?;
                if !is_last {
                    until_it_answers(&host, &layout.metrics(desired)).await;
                }
                Ok(())
            });
            done.extend(started.await);
        }
        let done = most_severe(done);
        // Also where the answer was lost: it has its time to become ready.
        self.round.started(keys);
        done?;
        let desired = self.run_config.desired.clone();
        let on_disk: BTreeMap<Name, _> = self
            .observations
            .iter()
            .filter(|(key, _)| keys.contains(*key))
            .filter_map(|(key, it)| Some((self.layouts[key].name.clone(), it.on_disk()?)))
            .collect();
        self.note(keys, |layout, host_state| {
            let before = on_disk.get(&layout.name);
            // What was just written is as specified; what was found may not be.
            let (version, is_spec) = match version {
                Some(version) => (Some(version), true),
                None => (before.map(|it| it.version), before.is_some_and(|it| it.is_current)),
            };
            host_state.started = None;
            if let Some(version) = version.filter(|_| is_spec) {
                host_state.start(layout, version, layout.stamp(&desired, version));
            }
        })
        .await
    }

    /// Gives the data directories back to the user of the member.
    pub(super) async fn correct_owner(&mut self, keys: &BTreeSet<String>) -> Result<(), HostError> {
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

    /// Stops the members of these hosts; nor do they start when their hosts do.
    pub(super) async fn stop(&mut self, keys: &BTreeSet<String>) -> Result<(), HostError> {
        for batch in self.leader_last(keys) {
            let layouts = &self.layouts;
            let stopped = self.fleet.some(&batch, async |key, host| {
                let unit = layouts[&key].unit();
                host.service(Action::Disable, &unit).await?;
                host.service(Action::Stop, &unit).await
            });
            most_severe(stopped.await)?;
        }
        Ok(())
    }

    /// Which of these members end at the same time. As long as the member that leads sees others it waits for one to take over
    /// (`TryTransferLeadershipOnShutdown` of etcd), which none of these does.
    pub(super) fn leader_last(&self, keys: &BTreeSet<String>) -> [BTreeSet<String>; 2] {
        let is_leading = |it: &String| self.status_on(it).is_ok_and(|it| it.is_leader);
        let (leaders, others) = keys.iter().cloned().partition(is_leading);
        [others, leaders]
    }
}

/// Which of these members start at the same time. One with data compares it with that of the others before it answers any of
/// them: started at the same time, all would wait for all until they give up.
fn batches(keys: &BTreeSet<String>, has_data: impl Fn(&String) -> bool) -> Vec<BTreeSet<String>> {
    let (one_by_one, at_once): (BTreeSet<_>, BTreeSet<_>) =
        keys.iter().cloned().partition(has_data);
    let batches = one_by_one.into_iter().map(|it| BTreeSet::from([it])).chain([at_once]);
    batches.filter(|it| !it.is_empty()).collect()
}

/// Returns when the member on this host, whose metrics are at this address, reports how it is, well or not; from then on it answers
/// the others too. Or when it had time enough for that.
async fn until_it_answers(host: &Host, metrics: &str) {
    let answered = async {
        loop {
            if let Ok(stream) = host.forward(metrics).await
                && health(stream).await.is_some()
            {
                return;
            }
            sleep(POLL).await;
        }
    };
    let _ = timeout(COMPARES, answered).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_members_with_data_one_by_one() {
        let check = |keys: &str, with_data: &str, expected: &[&str]| {
            let keys = keys.chars().map(String::from).collect();
            let found = batches(&keys, |it| with_data.contains(it));
            let found: Vec<String> = found.into_iter().map(|it| it.into_iter().collect()).collect();
            assert_eq!(found, expected);
        };
        check("abc", "", &["abc"]);
        check("abc", "abc", &["a", "b", "c"]);
        check("abcd", "bd", &["b", "d", "ac"]);
        check("", "", &[]);
    }
}
