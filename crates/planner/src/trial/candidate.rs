//! The judgement of one changed host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Mode;
use super::checks::{Check, Outcome, Report};

/// The time for which a check may keep failing with an error. It covers an election, or a move of the virtual IP.
const ERROR_PATIENCE: Duration = Duration::from_secs(10);

/// The time for which a check or a host may stay without an answer, as when the processors are saturated.
const SLOW_PATIENCE: Duration = Duration::from_mins(1);

/// The checks that a changed host has to pass. Hosts store this value, so that a later apply can continue the trial.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// The checks that the host passed before its change.
    pub passed: BTreeSet<Check>,
    /// Further checks that the working hosts of its layer passed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub passed_by_others: BTreeSet<Check>,
    /// True if the change has added the host to its layer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// The mode of the run that has changed the host. The first version of the record has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
}

impl Baseline {
    /// Returns true if the host has no check to pass.
    pub fn is_empty(&self) -> bool {
        self.passed.is_empty() && self.passed_by_others.is_empty()
    }
}

/// The reason why a changed host has failed its trial.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The host fails a check.
    #[error(transparent)]
    Worse(Regression),
    /// The host with this name cannot be checked.
    #[error("{0} has not answered since its change")]
    Silent(String),
}

/// A check of its [`Baseline`] that a changed host fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{host} failed the check that {check}, which {} before the change: {cause}", if *.passed_itself { "it passed" } else { "other hosts passed" })]
pub struct Regression {
    /// The name of the host.
    pub host: String,
    /// The check.
    pub check: Check,
    /// False if only other hosts have passed the check.
    pub passed_itself: bool,
    /// The cause of the failure.
    pub cause: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    /// The host may still pass. The text completes "waiting for".
    Open(String),
    Failed(Failure),
}

/// The occasion on which a host is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The planner is still working on the host. Its start may take any time, and it need not match the other hosts yet.
    Interim,
    /// The run cannot go on without a verdict.
    Final,
}

/// A changed host that has not passed its trial yet.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) baseline: Baseline,
    /// True if an earlier apply has changed the host, and this one has not.
    pub(super) is_inherited: bool,
    silent_since: Option<Duration>,
    /// The time since which the host has not passed each check.
    failing_since: BTreeMap<Check, Duration>,
    /// The time since which each check has ended only with errors.
    errors_since: BTreeMap<Check, Duration>,
}

impl Candidate {
    pub(super) fn new(baseline: Baseline) -> Self {
        Self {
            baseline,
            is_inherited: false,
            silent_since: None,
            failing_since: BTreeMap::new(),
            errors_since: BTreeMap::new(),
        }
    }

    pub(super) fn inherited(baseline: Baseline) -> Self {
        Self { is_inherited: true, ..Self::new(baseline) }
    }

    /// Judges the latest report. `now` is the time since any fixed moment.
    pub(super) fn judge(
        &mut self,
        host: &str,
        report: &Report,
        now: Duration,
        occasion: Occasion,
    ) -> Verdict {
        if *report == Report::NoAnswer {
            return self.judge_silence(host, now, occasion);
        }
        self.silent_since = None;
        let mut checks = self.baseline.passed.clone();
        if occasion == Occasion::Final {
            checks.extend(self.baseline.passed_by_others.iter().cloned());
        }
        let mut verdict = Verdict::Passed;
        for check in checks {
            let passed_itself = self.baseline.passed.contains(&check);
            let is_meant = |other: &Check| {
                if passed_itself {
                    *other == check
                } else {
                    other.comparable().as_ref() == Some(&check)
                }
            };
            // A check that no longer applies, such as that of a previous address, cannot fail.
            let outcome = report.outcome(is_meant).unwrap_or(&Outcome::Passed);
            let may_still_start = *outcome == Outcome::Starting && occasion == Occasion::Interim;
            let cause = outcome.cause().filter(|_| !may_still_start);
            let failing = elapsed(&mut self.failing_since, &check, cause.is_some(), now);
            let errors =
                elapsed(&mut self.errors_since, &check, matches!(outcome, Outcome::Error(_)), now);
            let Some(cause) = cause else { continue };
            if matches!(outcome, Outcome::Down(_))
                || SLOW_PATIENCE <= failing
                || ERROR_PATIENCE <= errors
            {
                let (host, cause) = (host.to_owned(), cause.to_owned());
                return Verdict::Failed(Failure::Worse(Regression {
                    host,
                    check,
                    passed_itself,
                    cause,
                }));
            }
            if verdict == Verdict::Passed {
                verdict = Verdict::Open(format!("{host} to pass the check that {check}"));
            }
        }
        verdict
    }

    fn judge_silence(&mut self, host: &str, now: Duration, occasion: Occasion) -> Verdict {
        if self.baseline.is_empty() {
            return Verdict::Passed;
        }
        let silence = now.saturating_sub(*self.silent_since.get_or_insert(now));
        let has_had_time = self.is_inherited || SLOW_PATIENCE <= silence;
        if has_had_time && occasion == Occasion::Final {
            Verdict::Failed(Failure::Silent(host.to_owned()))
        } else {
            Verdict::Open(format!("{host} to answer after its change"))
        }
    }
}

/// Returns the time for which a condition of a check has lasted, and forgets it once it has ended.
fn elapsed(
    since: &mut BTreeMap<Check, Duration>,
    check: &Check,
    lasts: bool,
    now: Duration,
) -> Duration {
    if !lasts {
        since.remove(check);
        return Duration::ZERO;
    }
    now.saturating_sub(*since.entry(check.clone()).or_insert(now))
}
