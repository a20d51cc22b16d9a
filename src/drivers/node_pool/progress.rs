//! The progress of a run that no host and no object shows: the kubelets that it has started, its drains, and the work that it has
//! postponed.
#![expect(clippy::disallowed_methods, reason = "measures the time since a kubelet was started")]

use std::time::Duration;

use formats::node::APPROVER_LEASE;
use planner::log::decisive_line;
use planner::name::Name;
use planner::node_pool::node::Drainer;
use planner::node_pool::postponement::{PostponedWrite, Refused, describe, refusal_in_log};
use planner::node_pool::{Action, Cordon, Files, Health, Observed};
use tokio::time::Instant;

use super::backlog::{Skipped, StaleReport};
use super::observe::leftovers::overriding_drop_in;
use super::perform::drain::verified_cordon;
use super::{KUBELET, Pool, RUNTIME, blames_runtime};
use crate::drivers::health::Services;
use crate::engine::FleetKey;

/// Maximum time for a kubelet to become ready, including the time to pull the images of a network add-on.
const START_TIMEOUT: Duration = Duration::from_mins(5);
/// Maximum wait for a kubelet whose writes Kubernetes refuses. The pod of the webhook may be starting on its node.
const REFUSAL_TIMEOUT: Duration = Duration::from_mins(1);
/// The same wait, once it was in vain for another kubelet.
const LATER_REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of restarts after which a kubelet counts as failed, usually because it rejects its configuration.
const MAX_RESTARTS: u32 = 5;
/// Number of log lines that cover a kubelet's pause between two attempts to register.
const REFUSAL_LINES: u32 = 200;

/// The start of a kubelet by this run.
#[derive(Clone, Debug)]
pub(super) struct Start {
    at: Instant,
    stale_report: Option<StaleReport>,
}

impl Pool<'_> {
    /// Gives up an action for the rest of the run.
    pub(super) fn postpone(
        &mut self,
        action: Action,
        node: Option<&Name>,
        refused: impl IntoIterator<Item = Refused>,
    ) {
        for refused in refused {
            tracing::warn!(
                write = refused.write,
                cause = refused.cause,
                "Kubernetes has refused a write"
            );
            self.postponed.push(PostponedWrite { action, node: node.cloned(), refused });
        }
    }

    /// Remembers the writes that a step has skipped. With `is_awaited`, the run waits for the kubelet that the step has started.
    pub(super) fn remember(&mut self, key: &FleetKey, skipped: Skipped, is_awaited: bool) {
        let (name, Skipped { refused, stale_report }) = (self.layouts[key].name.clone(), skipped);
        self.postpone(Action::CatchUp, Some(&name), refused);
        if is_awaited {
            self.started.insert(name, Start { at: Instant::now(), stale_report });
        }
    }

    /// Returns the descriptions of the postponed work that a host is to store. The first host that answers also stores those that
    /// belong to no other one.
    pub(super) fn note_for(&self, key: &FleetKey) -> Vec<String> {
        let is_first = || self.observations.keys().find(|it| !it.is_former()) == Some(key);
        let is_for_host = |it: &&PostponedWrite| match &it.node {
            Some(node) if self.observations.contains_key(node.as_str()) => {
                node.as_str() == key.as_str()
            }
            _ => is_first(),
        };
        describe(self.postponed.iter().filter(is_for_host))
    }

    /// Judges the kubelets that this run has started.
    pub(super) async fn update_started_health(&mut self) {
        for (name, start) in self.started.clone() {
            if let Some(health) = self.health_since(&name, &start).await
                && let Some(it) = self.observations.get_mut(name.as_str())
            {
                it.facts.health = health;
            }
        }
    }

    /// Returns the health of a kubelet that this run has started, or `None` if it serves or its host does not answer.
    async fn health_since(&mut self, name: &Name, start: &Start) -> Option<Health> {
        let key = FleetKey::current(name);
        let (seen, node) =
            (self.observations.get(&key)?, self.cluster.as_ref()?.node(name.as_str()));
        let keeps_running = !seen.facts.is_stopped && seen.restarts < MAX_RESTARTS;
        let is_given_up =
            |it: &PostponedWrite| it.action == Action::Start && it.node.as_ref() == Some(name);
        if keeps_running && self.postponed.iter().any(is_given_up) {
            return Some(Health::Unconfirmed);
        }
        let stale = start.stale_report.as_ref().filter(|it| it.heartbeat == node.heartbeat());
        let unreported = || stale.map(|_| "its kubelet has not reported its status".to_owned());
        let trouble = seen.trouble.clone().or_else(unreported)?;
        let (restarts, is_runtime_down) = (seen.restarts, !seen.runtime_runs);

        let is_drained = node.cordon(Drainer::Pool) == Cordon::Drained;
        if keeps_running && self.patience(is_drained) <= start.at.elapsed() {
            let cause = match stale {
                Some(stale) => Some(stale.cause.clone()),
                None => self.refusal_of_kubelet(&key).await.or_else(|| self.refusal_of_approver()),
            };
            if let Some(cause) = cause {
                let write = format!("confirm that the running kubelet of {name} serves");
                self.postpone(Action::Start, Some(name), [Refused { write, cause }]);
                return Some(Health::Unconfirmed);
            }
        }
        if start.at.elapsed() < START_TIMEOUT && restarts < MAX_RESTARTS {
            return Some(Health::Starting);
        }
        let mut log = self.log_excerpt(&key, KUBELET).await;
        if is_runtime_down || blames_runtime(&trouble) || blames_runtime(&log) {
            log = format!("{log}\n{}", self.runtime_errors(&key).await);
        }
        let causes = self.causes_of_failure(&key).await;
        Some(Health::Failed(format!("{trouble}. {causes}{log}")))
    }

    /// Returns sentences with the reason for the kubelet's last exit, which the end of its log may not show, and with the drop-ins that
    /// replace a command of the pool.
    async fn causes_of_failure(&mut self, key: &FleetKey) -> String {
        let found = self.fleet.one(key, async |_, host| {
            let mut sentences = Vec::new();
            let log = Services::log(&host, KUBELET).await;
            if planner::log::Run::last(&log).has_exited() {
                sentences.extend(decisive_line(&log).map(|it| format!("It exits with: {it}.\n")));
            }
            for unit in [KUBELET, RUNTIME] {
                let path = overriding_drop_in(&host, unit).await?;
                sentences.extend(path.map(|it| format!("{it} replaces the command of {unit}.\n")));
            }
            Ok(sentences.concat())
        });
        found.await.ok().flatten().unwrap_or_default()
    }

    /// Returns the time for which the run waits for a kubelet whose writes are refused, or for the pods of its DaemonSets.
    pub(super) fn patience(&self, is_drained: bool) -> Duration {
        if is_drained {
            self.config.drain.timeout.clamp(REFUSAL_TIMEOUT, START_TIMEOUT)
        } else if self.postponed.iter().any(|it| it.action == Action::Start) {
            LATER_REFUSAL_TIMEOUT
        } else {
            REFUSAL_TIMEOUT
        }
    }

    async fn refusal_of_kubelet(&mut self, key: &FleetKey) -> Option<String> {
        let log = self.fleet.one(key, async |_, host| host.logs(KUBELET, REFUSAL_LINES).await);
        refusal_in_log(&log.await.ok()??)
    }

    /// Returns the cause if Kubernetes has refused the Lease without which no new kubelet gets its serving certificate.
    fn refusal_of_approver(&self) -> Option<String> {
        let mut all = self.postponed.iter().filter(|it| it.action == Action::ApplyObjects);
        Some(all.find(|it| it.refused.write.ends_with(APPROVER_LEASE))?.refused.cause.clone())
    }

    /// Corrects the progress of the drains that precede a restart or a removal. The note of an earlier drain may be outdated, and a
    /// leaving node may lack the note of this run's drain.
    pub(super) async fn verify_drains(&self, observed: &mut Observed) {
        let Some(view) = &self.cluster else { return };
        for layout in self.layouts.values() {
            let name = &layout.name;
            let is_leaving = self.leaves || observed.is_leaving(name);
            let host = self.observations.get(name.as_str());
            let is_outdated = host.is_some_and(|it| it.facts.files == Files::Outdated);
            let Some(node) = observed.cluster.as_mut().and_then(|it| it.nodes.get_mut(name)) else {
                continue;
            };
            if self.drained.contains(name) {
                if is_leaving {
                    node.cordon = Cordon::Drained;
                }
            } else if is_leaving || is_outdated {
                let object = view.node(name.as_str());
                node.cordon = verified_cordon(&self.config.session, object, Drainer::Pool).await;
            }
        }
    }
}
