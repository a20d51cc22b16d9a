//! The part of the private state that all resources on hosts have, and what a plan and an apply conclude from it.

use std::collections::BTreeSet;

use planner::health::{Finding, Findings};
use serde::{Deserialize, Serialize};

use super::{HostResource, ResultOf};
use crate::engine::ApprovedChanges;
use crate::provider::host_key_pins::HostKeyPins;

/// The common fields. Each resource flattens them into its own private state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CommonPrivate {
    /// The destructive steps that the plan showed.
    #[serde(rename = "announced", default)]
    pub(crate) approved: ApprovedChanges,
    /// The SSH host keys that were trusted on first use, by host location.
    #[serde(rename = "pins")]
    pub(crate) host_key_pins: HostKeyPins,
    /// The findings of the last refresh, from which `drift` was written.
    #[serde(default, skip_serializing_if = "Findings::is_empty")]
    pub(crate) findings: Findings,
    /// The hosts that the last refresh could not check, and that no run has seen since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unreachable: BTreeSet<String>,
    /// The hosts that were out of service on purpose at the last refresh.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) suspended: BTreeSet<String>,
    /// The settings of the hosts that a create needs. Only its plan has them, for the delete that precedes it in a replacement.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) needed_hosts: BTreeSet<String>,
    /// The previous value of each setting that the state has changed, but some hosts have not. `Some` only while an apply has postponed
    /// the change of a host, and empty if that change cannot be undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) previous_settings: Option<serde_json::Map<String, serde_json::Value>>,
}

/// Forgets the results of the last refresh that a successful run has made outdated.
pub(super) fn forget_refresh<R: HostResource>(
    private: &mut R::Private,
    state: &R::Model,
    run_result: &ResultOf<R>,
) {
    let common = R::common(private);
    common.findings = Findings::default();
    common.suspended.retain(|key| !run_result.observations.contains_key(key));
    common.unreachable.retain(|key| {
        !run_result.observations.contains_key(key) && R::hosts(state).any(|it| it.key == key)
    });
}

/// Returns the destructive steps that a create or an update may perform.
pub(super) fn approved<R: HostResource>(
    mut private: R::Private,
    prior: Option<&R::Model>,
    planned: &R::Model,
) -> ApprovedChanges {
    let common = R::common(&mut private);
    R::approve_always(&mut common.approved, prior, planned);
    common.approved.clone()
}

/// Returns one step for each finding. The planners cannot predict the repair of a failed service, such as a start or a restart, and an
/// empty list would tell a reviewer that the apply does nothing.
pub(super) fn repair_steps<R: HostResource>(state: &R::Model, findings: &Findings) -> Vec<String> {
    let step = |finding: &Finding| {
        let names_host = R::hosts(state).any(|it| Some(it.key) == finding.host.as_deref());
        if names_host { format!("repair {finding}") } else { format!("repair: {finding}") }
    };
    let mut steps: Vec<String> = findings.0.iter().map(step).collect();
    steps.dedup();
    steps
}
