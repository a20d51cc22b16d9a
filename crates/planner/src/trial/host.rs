//! The place of one host in a trial.

use super::candidate::{Baseline, Candidate};

/// The phase of a host.
#[derive(Clone, Debug, Default)]
pub(super) enum Phase {
    /// The host is unchanged, or has passed.
    #[default]
    Settled,
    /// The next step would change the host, and its checks before that change have been made.
    Measured(Measurement),
    /// The host was changed, and has not passed yet.
    OnTrial(Candidate),
    /// The host was on trial when the undo began, and has not passed since.
    Failed(Candidate),
}

/// The state of a host before its change.
#[derive(Clone, Debug)]
pub(super) struct Measurement {
    pub(super) baseline: Baseline,
    pub(super) may_work: bool,
}

/// The phase of a host, and the baselines that outlast it.
#[derive(Clone, Debug, Default)]
pub(super) struct Host {
    pub(super) phase: Phase,
    /// The baseline from before the first change of the host, as long as an undo has to reach the host.
    pub(super) original: Option<Baseline>,
    /// The baseline that an earlier apply has left, for an edit that has been reverted since. It delays nothing.
    pub(super) reverted: Option<Baseline>,
}

impl Host {
    pub(super) fn candidate(&self) -> Option<&Candidate> {
        match &self.phase {
            Phase::OnTrial(candidate) | Phase::Failed(candidate) => Some(candidate),
            Phase::Settled | Phase::Measured(_) => None,
        }
    }

    pub(super) fn candidate_mut(&mut self) -> Option<&mut Candidate> {
        match &mut self.phase {
            Phase::OnTrial(candidate) | Phase::Failed(candidate) => Some(candidate),
            Phase::Settled | Phase::Measured(_) => None,
        }
    }

    /// Puts the host on trial for a step that changes it, or gives it new time.
    pub(super) fn change(&mut self) {
        let baseline = match &self.phase {
            Phase::Settled => return,
            Phase::Measured(measurement) => measurement.baseline.clone(),
            Phase::OnTrial(candidate) | Phase::Failed(candidate) => candidate.baseline.clone(),
        };
        self.original.get_or_insert_with(|| baseline.clone());
        self.phase = Phase::OnTrial(Candidate::new(baseline));
    }

    /// Turns to undoing the change. Without `includes_passed`, a host that has passed keeps the change.
    pub(super) fn undo(&mut self, includes_passed: bool) {
        let has_failed = self.candidate().is_some();
        if !has_failed && !includes_passed {
            self.original = None;
        }
        let Some(candidate) = self.original.clone().map(Candidate::new) else { return };
        self.phase = if has_failed { Phase::Failed(candidate) } else { Phase::OnTrial(candidate) };
    }
}
