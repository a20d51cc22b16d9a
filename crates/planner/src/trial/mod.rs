//! The trial of a change: it goes to the next working host only after the changed hosts have passed their checks (ADR 0035).
//!
//! A [`Trial`] rules on each decision of a resource's planner. The files in `cases/trial` show its rulings.

mod candidate;
mod checks;
mod round;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::candidate::{Baseline, Failure, Regression};
use self::candidate::{Candidate, Occasion, Verdict};
pub use self::checks::{Check, Outcome, Outcomes, Report};
pub use self::round::{NeedsReport, Proposal, Round, Ruling};

/// The purpose of a run. The first four are ordered by how much of the configuration is unproven.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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

/// The state of a host before its change.
#[derive(Clone, Debug)]
struct Before {
    baseline: Baseline,
    may_work: bool,
}

/// The progress of a change over the hosts of a layer. The run that undoes the change continues with the same value.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    mode: Mode,
    /// The hosts that are on trial now.
    candidates: BTreeMap<String, Candidate>,
    /// The hosts that an earlier apply has left on trial, for an edit that has been reverted since. They delay nothing.
    reverted: BTreeMap<String, Baseline>,
    /// The hosts that the next step would change.
    upcoming: BTreeMap<String, Before>,
    /// The hosts that an undo has to reach.
    changed: BTreeMap<String, Baseline>,
    /// The hosts that were on trial when the undo began.
    failed: BTreeSet<String>,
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
        let is_reverted = self.mode < baseline.mode.unwrap_or(Mode::Lasting);
        // No unproven setting can follow a silent host in a run without an edit.
        if is_reverted || (self.mode == Mode::Repair && !answers) {
            self.reverted.insert(host, baseline);
        } else {
            self.changed.insert(host.clone(), baseline.clone());
            self.candidates.insert(host, Candidate::inherited(baseline));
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
        let mut upcoming = std::mem::take(&mut self.upcoming);
        match proposal {
            Proposal::Change(hosts) | Proposal::Join(hosts) => {
                for host in hosts {
                    let on_trial = self.candidates.get(host).map(|it| it.baseline.clone());
                    if let Some(baseline) =
                        on_trial.or_else(|| Some(upcoming.remove(host)?.baseline))
                    {
                        self.changed.entry(host.clone()).or_insert_with(|| baseline.clone());
                        self.candidates.insert(host.clone(), Candidate::new(baseline));
                    }
                }
            }
            Proposal::Remove(hosts) => {
                for host in hosts {
                    self.candidates.remove(host);
                    self.changed.remove(host);
                }
            }
            Proposal::Add(_) | Proposal::Other | Proposal::End => {}
        }
    }

    /// Notes that a step has succeeded.
    pub fn succeed(&mut self, proposal: &Proposal) {
        if let (Mode::Undo, Proposal::Change(hosts) | Proposal::Join(hosts)) = (self.mode, proposal)
        {
            self.changed.retain(|host, _| !hosts.contains(host));
        }
    }

    /// Notes the end of a run.
    pub fn end(&mut self, has_succeeded: bool, answering: &BTreeSet<String>) {
        if has_succeeded && self.mode != Mode::Undo {
            self.reverted.retain(|host, _| !answering.contains(host));
        }
        // If the previous settings do not help, the host is broken for another reason, and must not block later applies.
        if self.mode == Mode::Undo {
            self.candidates.retain(|host, _| self.changed.contains_key(host));
        }
    }

    /// Turns to undoing the change, and returns the hosts that must work at the end. Without `includes_passed`, the hosts that have
    /// passed keep the change.
    pub fn undo(&mut self, includes_passed: bool) -> Vec<String> {
        self.mode = Mode::Undo;
        self.failed = self.candidates.keys().cloned().collect();
        self.changed.retain(|host, _| includes_passed || self.failed.contains(host));
        for (host, baseline) in &self.changed {
            self.candidates.insert(host.clone(), Candidate::new(baseline.clone()));
        }
        self.changed.keys().cloned().collect()
    }

    /// Lists the hosts that still have the settings which this run is to undo.
    pub fn to_undo(&self) -> Vec<&str> {
        if self.mode != Mode::Undo {
            return Vec::new();
        }
        self.changed.keys().map(String::as_str).collect()
    }

    /// Lists the hosts whose failure this run undoes.
    pub fn failed(&self) -> impl Iterator<Item = &str> {
        self.failed.iter().map(String::as_str)
    }

    /// Lists the new hosts that have not passed.
    pub fn unproven_new_hosts(&self) -> Vec<String> {
        let new = self.candidates.iter().filter(|(_, it)| it.baseline.is_new);
        new.map(|(host, _)| host.clone()).collect()
    }

    /// Returns the baselines that a later apply needs if this one ends now.
    pub fn open_baselines(&self) -> BTreeMap<String, Baseline> {
        let mut open: BTreeMap<_, _> =
            self.candidates.iter().map(|(host, it)| (host.clone(), it.baseline.clone())).collect();
        // Such a host may have the reverted edit until it has passed, and that edit may come back.
        open.extend(self.reverted.clone());
        open.retain(|_, baseline| !baseline.is_empty());
        open
    }

    /// Returns true if a host has not passed yet.
    pub fn has_candidates(&self) -> bool {
        !self.candidates.is_empty()
    }

    /// Returns a value that changes when a ruling has ended a trial, or has checked a host before its change.
    pub fn progress(&self) -> [usize; 2] {
        [self.candidates.len(), self.upcoming.len()]
    }

    /// Returns the hosts on which an edit could not be tried.
    pub fn unjudged(&self) -> Option<&Unjudged> {
        self.unjudged.as_ref()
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
        for host in hosts {
            if self.candidates.contains_key(host) {
                continue;
            }
            if !self.upcoming.contains_key(host) {
                self.upcoming.insert(host.clone(), self.before(round, host)?);
            }
            reaches_working_host |= self.upcoming[host].may_work;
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
            rebuilt.retain(|host| {
                self.candidates.get(host).is_none_or(|it| it.baseline.passed.is_empty())
            });
        }
        self.conclude(round, &rebuilt)
    }

    fn before(&self, round: &Round, host: &str) -> Result<Before, NeedsReport> {
        let report = round.report(host)?;
        let is_new = matches!(round.proposal, Proposal::Join(_)) && !report.may_work();
        let mut baseline = Baseline {
            passed: report.passed(),
            is_new,
            mode: Some(self.mode),
            ..Baseline::default()
        };
        if self.is_edit() && (is_new || !self.is_proven) && !report.is_flawless() {
            let own = baseline.passed.iter().filter_map(Check::comparable).collect();
            baseline.passed_by_others = &round.passed_by_others(host)? - &own;
        }
        Ok(Before { baseline, may_work: report.may_work() })
    }

    /// Ends an undo before the rest of the edit, such as an upgrade or a removal.
    fn rule_on_undo(&mut self, round: &Round) -> Result<Ruling, NeedsReport> {
        let is_undone = !self.changed.keys().any(|host| round.answering.contains(host));
        let continues_edit = match &round.proposal {
            Proposal::Change(hosts) | Proposal::Join(hosts) | Proposal::Add(hosts) => {
                hosts.iter().any(|host| !self.candidates.contains_key(host))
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
        for (host, candidate) in &mut self.candidates {
            if !candidate.is_inherited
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
        let hosts: Vec<_> =
            self.candidates.keys().filter(|host| !exempt.contains(*host)).cloned().collect();
        let (mut awaited, mut silence) = (None, None);
        for (host, candidate) in self.candidates.iter_mut().filter(|(host, _)| hosts.contains(host))
        {
            match candidate.judge(host, round.report(host)?, round.now, Occasion::Final) {
                Verdict::Passed => {}
                Verdict::Open(text) => awaited = Some(text),
                Verdict::Failed(failure @ Failure::Silent(_)) => silence = Some(failure),
                Verdict::Failed(failure) => return Ok(Ruling::Fail(failure)),
            }
        }
        // A host that answers is awaited first, because its failure can be undone.
        if let Some(ruling) = awaited.map(Ruling::Wait).or(silence.map(Ruling::Fail)) {
            return Ok(ruling);
        }
        for host in hosts {
            self.pass(round.report(&host)?, host.clone());
        }
        Ok(Ruling::Allow)
    }

    fn pass(&mut self, report: &Report, host: String) {
        let Some(candidate) = self.candidates.remove(&host) else { return };
        self.reverted.remove(&host);
        match report.failed_write().filter(|_| self.is_edit()) {
            Some((check, cause)) => {
                let first = || Unjudged {
                    hosts: BTreeSet::new(),
                    check: check.clone(),
                    cause: cause.to_owned(),
                };
                self.unjudged.get_or_insert_with(first).hosts.insert(host);
            }
            None => self.is_proven |= !candidate.is_inherited && !candidate.baseline.is_empty(),
        }
    }
}
