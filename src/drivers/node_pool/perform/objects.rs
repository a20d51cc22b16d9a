//! The steps that need only the Kubernetes API. A write that Kubernetes refuses is postponed, and does not fail its step.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use host::HostError;
use planner::name::Name;
use planner::node_pool::eviction::DrainPolicy;
use planner::node_pool::node::{Drainer, Node};
use planner::node_pool::{Action, Files};

use super::drain::{cordon, drain, evict, mark_drained, uncordon};
use crate::drivers::node_pool::Pool;
use crate::drivers::node_pool::cluster::{apply, register};
use crate::drivers::node_pool::writes::{Written, delete_node, insist, refusal, update_node};
use crate::engine::{FleetKey, most_severe};

impl Pool<'_> {
    /// Applies or releases the pool's objects.
    pub(super) async fn change_objects(&mut self, action: Action) -> Result<(), HostError> {
        let (Some(cluster), config) = (&self.cluster, &self.config) else { return Ok(()) };
        let (session, label) = (&config.session, Node::rename_pool(&config.registration.pool));
        let mut refused = Vec::new();
        for name in cluster.mislabelled(config) {
            let what = format!("rename the pool in the label of {name}");
            refused
                .extend(refusal(update_node(session, name, &what, |_| Some(label.clone())).await)?);
        }
        for name in cluster.undeleted(config) {
            refused.extend(refusal(delete_node(session, name).await)?);
        }
        refused.extend(apply(session, &cluster.changes).await?);
        self.postpone(action, None, refused);
        Ok(())
    }

    /// Performs an action on the Node objects of these nodes.
    pub(super) async fn change_nodes(
        &mut self,
        action: Action,
        nodes: &[Name],
    ) -> Result<(), HostError> {
        let results = join_all(nodes.iter().map(|name| self.change_node(action, name))).await;
        let mut answers = BTreeMap::new();
        for (name, written) in nodes.iter().zip(results) {
            if written.is_ok() && matches!(action, Action::Drain | Action::StopPods) {
                self.drained.insert(name.clone());
            }
            let answer = refusal(written).map(|refused| self.postpone(action, Some(name), refused));
            answers.insert(FleetKey::current(name), answer);
        }
        most_severe(answers).map(drop)
    }

    async fn change_node(&self, action: Action, node: &Name) -> Written {
        let (session, policy, name) = (&self.config.session, self.config.drain, node.as_str());
        match action {
            Action::Drain if self.leaves => {
                insist(policy.timeout, self.run, || cordon(session, name, Drainer::Pool)).await?;
                self.finish_drain(name).await
            }
            Action::Drain if self.is_written_off(node) => {
                match refusal(cordon(session, name, Drainer::Pool).await)? {
                    Some(_) => Ok(()),
                    None => self.finish_drain(name).await,
                }
            }
            Action::Drain => drain(session, name, Drainer::Pool, policy, self.run).await,
            Action::StopPods => Ok(self.stop_pods(name).await?),
            Action::Uncordon => {
                uncordon(session, name, Drainer::Pool, policy.timeout, self.run).await
            }
            Action::Delete => delete_node(session, name).await,
            _ => {
                register(session, &self.config.registration, name, self.layouts[name].address).await
            }
        }
    }

    /// Returns true if a node's former host does not answer, and the user has replaced it or declared it lost. Its Node object may only
    /// look alive, because a webhook refuses the changes of its status.
    fn is_written_off(&self, node: &Name) -> bool {
        let former = FleetKey::former(node);
        let is_silent =
            self.layouts.contains_key(&former) && !self.observations.contains_key(&former);
        let is_replaced =
            self.observations.get(node.as_str()).is_some_and(|it| it.facts.files == Files::Absent);
        is_silent && (is_replaced || self.config.desired.lost.contains(node))
    }

    /// Drains a cordoned node that is about to be deleted. It needs no mark, which the webhook that it has just evicted would refuse.
    async fn finish_drain(&self, name: &str) -> Written {
        let session = &self.config.session;
        evict(session, name, self.config.drain, self.run).await?;
        refusal(mark_drained(session, name, Drainer::Pool).await)?;
        Ok(())
    }

    /// Deletes the pods of a node, and skips the writes to its Node object that are refused.
    async fn stop_pods(&self, name: &str) -> Result<(), HostError> {
        let session = &self.config.session;
        refusal(cordon(session, name, Drainer::Pool).await)?;
        let at_once =
            DrainPolicy { timeout: Duration::ZERO, force: true, ..DrainPolicy::default() };
        evict(session, name, at_once, self.run).await?;
        refusal(mark_drained(session, name, Drainer::Pool).await).map(drop)
    }
}
