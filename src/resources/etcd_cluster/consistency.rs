//! The CORRUPT alarm and members that disagree, as a refresh or an apply has found them, for the next plan.

use planner::etcd::{Alarm, Cluster, Hashes, HealthIssue, Refusal};
use planner::health::Finding;
use serde::{Deserialize, Serialize};
use tfplugin::diagnostics::Diagnostic;

use super::degraded::DegradedMember;
use super::model::EtcdClusterModel;
use super::{PrivateState, restore, spec};

/// The findings about the members' data that concern the whole cluster. `degraded` has the members that a majority has outvoted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Consistency {
    /// True if the cluster has a CORRUPT alarm.
    pub(super) has_alarm: bool,
    /// The members, grouped by their data, if the data differs and no majority agrees.
    pub(super) dispute: Vec<Vec<String>>,
}

impl Consistency {
    pub(super) fn is_fine(&self) -> bool {
        *self == Self::default()
    }

    /// Records an observation. A dispute stays until the hashes have been compared again.
    pub(super) fn update(&mut self, cluster: &Cluster) {
        self.has_alarm = cluster.has_alarm(Alarm::Corrupt);
        if cluster.hashes != Hashes::Unknown {
            self.dispute = cluster.dispute().unwrap_or_default();
        }
    }

    pub(super) fn issue(&self) -> Option<HealthIssue> {
        (!self.dispute.is_empty()).then(|| HealthIssue::Inconsistent(self.dispute.clone()))
    }
}

fn has_corrupt_member(private: &PrivateState) -> bool {
    private.degraded.values().any(|it| *it == DegradedMember::Corrupt)
}

/// Returns true if a refresh must compare the members' data, even without an alarm.
pub(super) fn is_suspect(private: &PrivateState) -> bool {
    !private.consistency.dispute.is_empty() || has_corrupt_member(private)
}

/// Returns the finding for an alarm that neither a corrupt member nor a dispute explains.
pub(super) fn drift(private: &PrivateState) -> Option<Finding> {
    (private.consistency.has_alarm && !is_suspect(private)).then(|| {
        Finding::new("the cluster refuses writes until its members' data is compared (CORRUPT)")
    })
}

/// Refuses a change of `members` while the members disagree, unless a restore settles the dispute.
pub(super) fn refuse_change(
    prior: &EtcdClusterModel,
    planned: &EtcdClusterModel,
    private: &PrivateState,
) -> Option<Diagnostic> {
    let dispute = &private.consistency.dispute;
    let is_refused = !dispute.is_empty()
        && prior.members != planned.members
        && restore::raises_generation(Some(prior), planned) != Some(true);
    is_refused.then(|| spec::explain(&Refusal::Inconsistent(dispute.clone())))
}
