//! The question that a trial gets before each step, and its answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Check, Failure, Report};

/// The decision of a resource's planner, as far as it concerns the trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// A step that changes the service on these hosts.
    Change(BTreeSet<String>),
    /// A step that makes these new hosts serve.
    Join(BTreeSet<String>),
    /// An earlier step towards adding these hosts.
    Add(BTreeSet<String>),
    /// A destructive step on these hosts, or on the whole layer.
    Remove(BTreeSet<String>),
    /// Any other step, a wait or a refusal.
    Other,
    /// The planner is done, or the run has failed.
    End,
}

/// The facts on which a trial rules, all from after the last step.
#[derive(Clone, Debug)]
pub struct Round {
    /// The planner's decision.
    pub proposal: Proposal,
    /// The hosts that have answered the observation, including those that are leaving.
    pub answering: BTreeSet<String>,
    /// The reports that the trial has asked for in this round.
    pub reports: BTreeMap<String, Report>,
    /// The time since any fixed moment.
    pub now: Duration,
}

/// The request to check a host, add its report to the [`Round`], and ask for the ruling again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeedsReport(pub String);

/// The answer to a [`Proposal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// The planner's decision stands.
    Allow,
    /// The decision has to wait. The text completes "waiting for".
    Wait(String),
    /// The undo is complete. The planner's further steps are left to the next apply.
    Stop,
    /// A changed host has failed its trial.
    Fail(Failure),
}

impl Round {
    pub(super) fn report(&self, host: &str) -> Result<&Report, NeedsReport> {
        self.reports.get(host).ok_or_else(|| NeedsReport(host.to_owned()))
    }

    /// Lists the comparable checks that the hosts other than `host` pass.
    pub(super) fn passed_by_others(&self, host: &str) -> Result<BTreeSet<Check>, NeedsReport> {
        let mut passed = BTreeSet::new();
        for other in self.answering.iter().filter(|other| *other != host) {
            let report = self.report(other)?;
            passed.extend(report.baseline().iter().filter_map(Check::comparable));
            if report.is_flawless() && !passed.is_empty() {
                break;
            }
        }
        Ok(passed)
    }
}
