//! The trial of a change: it goes to the next working host only after the changed hosts have passed their checks (ADR 0035).
//!
//! A [`Trial`] rules on each decision of a resource's planner. The files in `cases/trial` show its rulings.

mod candidate;
mod checks;
mod host;
mod round;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::candidate::{Baseline, Failure, Regression};
use self::candidate::{Candidate, Occasion, Verdict};
pub use self::checks::{Check, Outcome, Outcomes, Report};
use self::host::{Host, Measurement, Phase};
pub use self::round::{NeedsReport, Proposal, Round, Ruling};

/// The purpose of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// A create or a destroy. Nothing is checked.
    #[default]
    Off,
    /// An update without an edit: a repair, or the revert of an edit that has failed.
    Repair,
    /// An edit that cannot be undone, such as an upgrade. The planner may do all it can for a host before that is judged.
    Lasting,
    /// An edit of settings that can be undone.
    Reversible,
    /// The return to the previous settings.
    Undo,
}

impl Mode {
    /// Returns true if the run gives hosts other settings than the last successful apply did, or takes such settings back.
    pub fn changes_settings(self) -> bool {
        matches!(self, Self::Lasting | Self::Reversible | Self::Undo)
    }

    /// Returns true if the configuration of this run no longer has the kind of edit that an `earlier` run has made.
    fn has_reverted(self, earlier: Self) -> bool {
        matches!(
            (self, earlier),
            (Self::Repair, Self::Lasting | Self::Reversible) | (Self::Lasting, Self::Reversible)
        )
    }
}

/// The number of hosts in the phases that a ruling can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    on_trial: usize,
    measured: usize,
}

/// A check that changed hosts fail, and that no host passed before their change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unjudged {
    /// The names of the hosts.
    pub hosts: BTreeSet<String>,
    /// The check.
    pub check: Check,
    /// The cause of the failure on the first of those hosts.
    pub cause: String,
}

/// The progress of a change over the hosts of a layer. The run that undoes the change continues with the same value.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    mode: Mode,
    hosts: BTreeMap<String, Host>,
    /// True once a host has passed after a change in this run.
    is_proven: bool,
    unjudged: Option<Unjudged>,
}

impl Trial {
    /// Begins the trial of a run.
    pub fn new(mode: Mode) -> Self {
        Self { mode, ..Self::default() }
    }

    /// Returns the purpose of the run.
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Continues the trial of a host that an earlier apply has left open.
    pub fn inherit(&mut self, host: String, baseline: Baseline, answers: bool) {
        let is_reverted = self.mode.has_reverted(baseline.mode.unwrap_or(Mode::Lasting));
        let host = self.hosts.entry(host).or_default();
        // No unproven setting can follow a silent host in a run without an edit.
        if is_reverted || (self.mode == Mode::Repair && !answers) {
            host.reverted = Some(baseline);
        } else {
            host.original = Some(baseline.clone());
            host.phase = Phase::OnTrial(Candidate::inherited(baseline));
        }
    }

    /// Rules on the planner's decision.
    ///
    /// # Errors
    /// The ruling depends on a report that the round does not have yet.
    pub fn rule(&mut self, round: &Round) -> Result<Ruling, NeedsReport> {
        match (self.mode, &round.proposal) {
            (Mode::Off, _) => Ok(Ruling::Allow),
            (_, Proposal::End) => self.conclude(round, &BTreeSet::new()),
            (Mode::Undo, _) => self.rule_on_undo(round),
            (_, Proposal::Change(hosts) | Proposal::Join(hosts)) => {
                self.rule_on_change(round, hosts)
            }
            (_, Proposal::Remove(hosts)) => self.rule_on_removal(round, hosts),
            (_, Proposal::Add(_) | Proposal::Other) => self.watch(round),
        }
    }

    /// Notes that an allowed step begins. Its hosts go on trial, or get new time.
    pub fn begin(&mut self, proposal: &Proposal) {
        for (name, host) in &mut self.hosts {
            match proposal {
                Proposal::Change(hosts) | Proposal::Join(hosts) if hosts.contains(name) => {
                    host.change();
                }
                Proposal::Remove(hosts) if hosts.contains(name) => {
                    (host.phase, host.original) = (Phase::Settled, None);
                }
                // Any other step may change the results of the checks.
                _ if matches!(host.phase, Phase::Measured(_)) => host.phase = Phase::Settled,
                _ => {}
            }
        }
    }

    /// Notes that a step has succeeded.
    pub fn succeed(&mut self, proposal: &Proposal) {
        if let (Mode::Undo, Proposal::Change(hosts) | Proposal::Join(hosts)) = (self.mode, proposal)
        {
            for (_, host) in self.hosts.iter_mut().filter(|(name, _)| hosts.contains(*name)) {
                host.original = None;
            }
        }
    }

    /// Notes the end of a run.
    pub fn end(&mut self, has_succeeded: bool, answering: &BTreeSet<String>) {
        for (name, host) in &mut self.hosts {
            if self.mode != Mode::Undo && has_succeeded && answering.contains(name) {
                host.reverted = None;
            }
            // If the previous settings do not help, the host is broken for another reason, and must not block later applies.
            if self.mode == Mode::Undo && host.original.is_none() {
                host.phase = Phase::Settled;
            }
        }
    }

    /// Turns to undoing the change, and returns the hosts that must work at the end. Without `includes_passed`, the hosts that have
    /// passed keep the change.
    pub fn undo(&mut self, includes_passed: bool) -> Vec<String> {
        self.mode = Mode::Undo;
        self.hosts.values_mut().for_each(|host| host.undo(includes_passed));
        self.to_undo().into_iter().map(str::to_owned).collect()
    }

    /// Lists the hosts that still have the settings which this run is to undo.
    pub fn to_undo(&self) -> Vec<&str> {
        self.names(|host| self.mode == Mode::Undo && host.original.is_some()).collect()
    }

    /// Lists the hosts whose failure this run is about to undo.
    pub fn failed(&self) -> impl Iterator<Item = &str> {
        self.names(|host| matches!(host.phase, Phase::Failed(_)))
    }

    /// Lists the new hosts that have not passed.
    pub fn unproven_new_hosts(&self) -> Vec<String> {
        let new = self.names(|host| host.candidate().is_some_and(|it| it.baseline.is_new));
        new.map(str::to_owned).collect()
    }

    /// Returns the baselines that a later apply needs if this one ends now.
    pub fn open_baselines(&self) -> BTreeMap<String, Baseline> {
        let open = self.hosts.iter().filter_map(|(name, host)| {
            // A host may have a reverted edit until it has passed, and that edit may come back.
            let baseline = host.reverted.as_ref().or(host.candidate().map(|it| &it.baseline))?;
            (!baseline.is_empty()).then(|| (name.clone(), baseline.clone()))
        });
        open.collect()
    }

    /// Returns true if a host has not passed yet.
    pub fn has_candidates(&self) -> bool {
        0 < self.progress().on_trial
    }

    /// Returns a value that changes when a ruling has ended a trial, or has checked a host before its change.
    pub fn progress(&self) -> Progress {
        Progress {
            on_trial: self.names(|host| host.candidate().is_some()).count(),
            measured: self.names(|host| matches!(host.phase, Phase::Measured(_))).count(),
        }
    }

    /// Returns the hosts on which an edit could not be tried.
    pub fn unjudged(&self) -> Option<&Unjudged> {
        self.unjudged.as_ref()
    }

    fn names(&self, is_meant: impl Fn(&Host) -> bool) -> impl Iterator<Item = &str> {
        self.hosts.iter().filter(move |(_, host)| is_meant(host)).map(|(name, _)| name.as_str())
    }

    fn candidate(&self, name: &str) -> Option<&Candidate> {
        self.hosts.get(name)?.candidate()
    }

    fn is_edit(&self) -> bool {
        matches!(self.mode, Mode::Lasting | Mode::Reversible)
    }

    /// Lets a change reach a working host only once all changed hosts have passed. The repair of any other host never waits.
    fn rule_on_change(
        &mut self,
        round: &Round,
        hosts: &BTreeSet<String>,
    ) -> Result<Ruling, NeedsReport> {
        let mut reaches_working_host = false;
        for name in hosts {
            reaches_working_host |= match self.hosts.get(name).map(|host| &host.phase) {
                Some(Phase::OnTrial(_) | Phase::Failed(_)) => false,
                Some(Phase::Measured(measurement)) => measurement.may_work,
                Some(Phase::Settled) | None => {
                    let measurement = self.measure(round, name)?;
                    let may_work = measurement.may_work;
                    self.hosts.entry(name.clone()).or_default().phase =
                        Phase::Measured(measurement);
                    may_work
                }
            };
        }
        if reaches_working_host { self.conclude(round, hosts) } else { Ok(Ruling::Allow) }
    }

    /// Lets a host be removed only once all changed hosts have passed. The removal of a host that does not answer never waits.
    fn rule_on_removal(
        &mut self,
        round: &Round,
        hosts: &BTreeSet<String>,
    ) -> Result<Ruling, NeedsReport> {
        if !hosts.is_empty() && hosts.is_disjoint(&round.answering) {
            return Ok(Ruling::Allow);
        }
        // The rebuild of a host is a repair, unless the previous settings may bring back a service that has worked.
        let mut rebuilt = hosts.clone();
        if self.mode == Mode::Reversible {
            rebuilt
                .retain(|host| self.candidate(host).is_none_or(|it| it.baseline.passed.is_empty()));
        }
        self.conclude(round, &rebuilt)
    }

    fn measure(&self, round: &Round, host: &str) -> Result<Measurement, NeedsReport> {
        let report = round.report(host)?;
        let is_new = matches!(round.proposal, Proposal::Join(_)) && !report.may_work();
        let mut baseline = Baseline {
            passed: report.baseline(),
            is_new,
            mode: Some(self.mode),
            ..Baseline::default()
        };
        if self.is_edit() && (is_new || !self.is_proven) && !report.is_flawless() {
            let own = baseline.passed.iter().filter_map(Check::comparable).collect();
            baseline.passed_by_others = &round.passed_by_others(host)? - &own;
        }
        Ok(Measurement { baseline, may_work: report.may_work() })
    }

    /// Ends an undo before the rest of the edit, such as an upgrade or a removal.
    fn rule_on_undo(&mut self, round: &Round) -> Result<Ruling, NeedsReport> {
        let is_undone = !self.to_undo().into_iter().any(|host| round.answering.contains(host));
        let continues_edit = match &round.proposal {
            Proposal::Change(hosts) | Proposal::Join(hosts) | Proposal::Add(hosts) => {
                hosts.iter().any(|host| self.candidate(host).is_none())
            }
            Proposal::Remove(_) => true,
            Proposal::Other | Proposal::End => false,
        };
        if !(is_undone && continues_edit) {
            return Ok(Ruling::Allow);
        }
        Ok(match self.conclude(round, &BTreeSet::new())? {
            Ruling::Allow => Ruling::Stop,
            ruling => ruling,
        })
    }

    /// Lets the planner work on the changed hosts, unless their previous settings are the better remedy by now. A host that an earlier
    /// apply has changed may be about to get corrected settings.
    fn watch(&mut self, round: &Round) -> Result<Ruling, NeedsReport> {
        if self.mode != Mode::Reversible {
            return Ok(Ruling::Allow);
        }
        for (host, state) in &mut self.hosts {
            if let Some(candidate) = state.candidate_mut()
                && !candidate.is_inherited
                && !candidate.baseline.passed.is_empty()
                && let Verdict::Failed(failure) =
                    candidate.judge(host, round.report(host)?, round.now, Occasion::Interim)
            {
                return Ok(Ruling::Fail(failure));
            }
        }
        Ok(Ruling::Allow)
    }

    /// Ends the trials of all hosts but those in `exempt`, once they have all passed.
    fn conclude(
        &mut self,
        round: &Round,
        exempt: &BTreeSet<String>,
    ) -> Result<Ruling, NeedsReport> {
        let mut passed = Vec::new();
        let mut awaited = None;
        let mut silence = None;
        for (host, state) in self.hosts.iter_mut().filter(|(host, _)| !exempt.contains(*host)) {
            let Some(candidate) = state.candidate_mut() else { continue };
            match candidate.judge(host, round.report(host)?, round.now, Occasion::Final) {
                Verdict::Passed => passed.push(host.clone()),
                Verdict::Open(text) => awaited = Some(text),
                Verdict::Failed(failure @ Failure::Silent(_)) => silence = Some(failure),
                Verdict::Failed(failure) => return Ok(Ruling::Fail(failure)),
            }
        }
        // A host that answers is awaited first, because its failure can be undone.
        if let Some(ruling) = awaited.map(Ruling::Wait).or(silence.map(Ruling::Fail)) {
            return Ok(ruling);
        }
        for host in passed {
            self.pass(round.report(&host)?, host.clone());
        }
        Ok(Ruling::Allow)
    }

    fn pass(&mut self, report: &Report, host: String) {
        let Some(state) = self.hosts.get_mut(&host) else { return };
        let is_proof =
            state.candidate().is_some_and(|it| !it.is_inherited && !it.baseline.is_empty());
        (state.phase, state.reverted) = (Phase::Settled, None);
        match report.failed_write().filter(|_| self.is_edit()) {
            Some((check, cause)) => {
                let first = || Unjudged {
                    hosts: BTreeSet::new(),
                    check: check.clone(),
                    cause: cause.to_owned(),
                };
                self.unjudged.get_or_insert_with(first).hosts.insert(host);
            }
            None => self.is_proven |= is_proof,
        }
    }
}
