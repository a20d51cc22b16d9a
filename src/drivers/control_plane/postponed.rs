//! The work that a run leaves to a later apply because of something inside the cluster (ADR 0038).
//!
//! The nodes' journals keep the cause, so that `status` can name it and the next plan is not empty.

use std::collections::{BTreeMap, BTreeSet};

use planner::control_plane::{ClusterWork, Phase};
use planner::health::Finding;

use super::{ControlPlane, HostObservation, key_rotation};
use crate::engine::{FleetKey, chain};

/// Work that a run has postponed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostponedWork {
    /// The kind of work.
    pub work: ClusterWork,
    /// The cause in one sentence, for `status`.
    pub summary: String,
    /// The whole cause, for the warning of the apply.
    pub details: Vec<String>,
}

impl PostponedWork {
    /// Creates postponed work with a cause of one sentence.
    pub fn new(work: ClusterWork, cause: String) -> Self {
        Self { work, details: vec![cause.clone()], summary: cause }
    }
}

impl ControlPlane<'_> {
    pub(super) fn postpone(&mut self, postponed: PostponedWork) {
        tracing::warn!(cause = postponed.summary, "postponed: {}", postponed.work);
        self.postponed.insert(postponed.work, postponed);
    }

    /// Records on the nodes which work this run has postponed, and returns that work. Call it once the planner is done.
    pub async fn conclude_postponed_work(&mut self) -> Vec<PostponedWork> {
        self.postpone_rewrite_for_silent_nodes();
        self.postpone_unexplained_election();
        let causes: BTreeMap<_, _> =
            self.postponed.iter().map(|(work, it)| (*work, it.summary.clone())).collect();
        let outdated = self.observations.iter().filter(|(key, observation)| {
            !key.is_former() && observation.is_ours() && observation.host_state.postponed != causes
        });
        let outdated = outdated.map(|(key, _)| key.clone()).collect();
        let written =
            self.update_journal(&outdated, |_, it| it.postponed.clone_from(&causes)).await;
        if let Err(error) = written {
            tracing::warn!(error = %chain(&error), "cannot record which work is postponed");
        }
        self.postponed.values().cloned().collect()
    }

    /// Notes a rewrite that the planner has skipped because a node does not answer.
    fn postpone_rewrite_for_silent_nodes(&mut self) {
        let phase =
            key_rotation(&self.observations).and_then(|it| it.next(&self.run_config.desired));
        let nodes = self.layouts.keys().filter(|key| !key.is_former());
        let silent: Vec<_> = nodes
            .filter(|key| !self.observations.contains_key(*key))
            .map(FleetKey::as_str)
            .collect();
        if phase == Some(Phase::Rewrite) && !silent.is_empty() {
            let cause =
                format!("The rewrite needs every node, and {} did not answer.", silent.join(", "));
            self.postpone(PostponedWork::new(ClusterWork::Rewrite, cause));
        }
    }
}

/// Returns a finding for each kind of work that a node's journal has as postponed. It has no cause, because the message of a webhook
/// does not belong into the Terraform state.
pub(super) fn drift(observations: &BTreeMap<FleetKey, HostObservation>) -> Vec<Finding> {
    let recorded = observations.values().flat_map(|it| it.host_state.postponed.keys());
    recorded.collect::<BTreeSet<_>>().into_iter().map(Finding::new).collect()
}
