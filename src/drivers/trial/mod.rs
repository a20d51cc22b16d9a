//! The trial of a change on real hosts (ADR 0035).
//!
//! [`converge_on_trial`] puts a [`planner::trial::Trial`] around the planner of any resource, and gets it the reports that it asks for.
//! The resource only says which steps change a service, and how a client would check that service.
#![expect(clippy::disallowed_methods, reason = "measures for how long a check has failed")]

mod probes;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host::HostError;
use planner::trial::{Failure, Mode, NeedsReport, Proposal, Report, Round, Ruling};
use planner::{Kind, Next, Step as _};
use tokio::time::Instant;

pub(super) use self::probes::{ask_api, on_host};
use self::records::{Records, answering};
use crate::engine::record::Claim;
use crate::engine::{Converged, Fleet, FleetKey, Run, Stopped, World, chain, converge};

/// The age from which an observation is repeated before a step, because the checks have taken that long.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// A [`World`] whose services can be checked as a client would.
pub trait Tried: World {
    /// True if an undo includes the hosts that have passed their checks.
    const UNDOES_ALL_HOSTS: bool = true;

    /// Returns true if the step changes or starts the service on this one of its hosts.
    fn changes_service(observed: &Self::Observed, step: &Self::Step, key: &FleetKey) -> bool;

    /// Checks the service on a host, with evidence from after the last step.
    fn try_service(
        &self,
        observed: &Self::Observed,
        key: &FleetKey,
    ) -> impl Future<Output = Report> + Send;

    /// Returns the locked hosts, and the identity of the resource on them.
    fn locked_hosts(&mut self) -> (&mut Fleet, &Claim);

    /// Returns true if a run that ended with this observation has left restarts or removals to the next apply.
    fn has_postponed_work(&self, _: &Self::Observed) -> bool {
        false
    }

    /// Stops a new host that has failed its trial, if clients could find it without a successful apply.
    fn withdraw(&mut self, _: &FleetKey) -> impl Future<Output = Result<(), HostError>> + Send {
        std::future::ready(Ok(()))
    }
}

/// The trial of one apply, which the run that undoes it continues.
#[derive(Debug, Default)]
pub struct Trial {
    /// The state of the trial.
    pub state: planner::trial::Trial,
    /// `None` until the hosts were asked.
    records: Option<Records>,
    /// The value of [`Tried::UNDOES_ALL_HOSTS`] for the resource.
    undoes_all_hosts: bool,
    has_postponed_work: bool,
}

impl Trial {
    /// Begins the trial of a run.
    pub fn new(mode: Mode) -> Self {
        Self { state: planner::trial::Trial::new(mode), ..Self::default() }
    }

    /// Returns true if the run undoes a change.
    pub fn is_undo(&self) -> bool {
        self.state.mode() == Mode::Undo
    }

    /// Turns to undoing the change, and returns the hosts that must work at the end.
    pub fn undo(&mut self) -> Vec<String> {
        self.state.undo(self.undoes_all_hosts)
    }

    /// Returns true if the last run has left the change of some hosts to the next apply.
    pub fn has_postponed_work(&self) -> bool {
        self.has_postponed_work
    }
}

/// Runs [`converge`], and stops with [`Stopped::FailedTrial`] if a changed host fails its trial.
pub async fn converge_on_trial<W: Tried>(
    world: &mut W,
    run: &Run,
    trial: &mut Trial,
) -> Converged<W::Observed, W::Step> {
    trial.undoes_all_hosts = W::UNDOES_ALL_HOSTS;
    let mode = trial.state.mode();
    let mut guarded = Guarded {
        world,
        trial,
        began: Instant::now(),
        proposal: Proposal::Other,
        ruling: Ruling::Allow,
        has_stopped: false,
    };
    let mut converged = Box::pin(converge(&mut guarded, run)).await;
    // A run that is cancelled or out of time proves nothing about the host. Its trial continues in the next apply.
    let has_failed = matches!(
        converged.stopped,
        Some(Stopped::Refused(_) | Stopped::Host { .. } | Stopped::NoEffect { .. })
    );
    if has_failed && mode == Mode::Reversible && guarded.trial.state.has_candidates() {
        guarded.has_stopped = true;
        Box::pin(converge(&mut guarded, run)).await;
    }
    if let Ruling::Fail(mut failure) = guarded.ruling.clone() {
        if let Failure::Worse(regression) = &mut failure {
            if let Some(stopped @ Stopped::Host { .. }) = &converged.stopped {
                regression.cause = chain(stopped);
            }
            // The undo of a reversible change may still make the new hosts work.
            if mode != Mode::Reversible
                && let Some(observed) = Box::pin(guarded.withdraw_new_hosts()).await
            {
                converged.observed = Some(observed);
            }
        }
        converged.stopped = Some(Stopped::FailedTrial(Box::new(failure)));
    }
    guarded.trial.has_postponed_work =
        converged.observed.as_ref().is_some_and(|it| guarded.world.has_postponed_work(it));
    if let Err(source) = guarded.finish(converged.stopped.is_none()).await {
        let step = "record the end of the trial".to_owned();
        converged.stopped.get_or_insert(Stopped::Host { step, source });
    }
    converged
}

/// A world during its trial.
struct Guarded<'a, W> {
    world: &'a mut W,
    trial: &'a mut Trial,
    began: Instant,
    /// The planner's decision after the last observation.
    proposal: Proposal,
    /// The ruling on that decision.
    ruling: Ruling,
    /// True if the run has failed, and only waits for the verdict.
    has_stopped: bool,
}

impl<W: Tried> Guarded<'_, W> {
    fn answering(&mut self) -> BTreeSet<String> {
        answering(self.world.locked_hosts().0).iter().map(FleetKey::to_string).collect()
    }

    /// Continues the trials that an earlier apply has left open.
    async fn inherit(&mut self) -> Result<(), HostError> {
        let (fleet, claim) = self.world.locked_hosts();
        if self.trial.state.mode() == Mode::Off {
            self.trial.records = Some(Records::find(fleet, claim).await);
            return Ok(());
        }
        let (records, answering) = (Records::read(fleet, claim).await?, answering(fleet));
        for (key, baseline) in records.baselines(fleet) {
            self.trial.state.inherit(key.to_string(), baseline, answering.contains(&key));
        }
        self.trial.records = Some(records);
        Ok(())
    }

    async fn store_records(&mut self) -> Result<(), HostError> {
        let Some(records) = &mut self.trial.records else { return Ok(()) };
        let (fleet, claim) = self.world.locked_hosts();
        records.store(fleet, claim, &self.trial.state.open_baselines()).await
    }

    /// Updates the records at the end of the run. A broken connection gets a second attempt, because no later run may follow.
    async fn finish(&mut self, has_succeeded: bool) -> Result<(), HostError> {
        // The hosts of a destroy that has failed may still be on trial.
        if self.trial.state.mode() == Mode::Off && !has_succeeded {
            return Ok(());
        }
        let answering = self.answering();
        self.trial.state.end(has_succeeded, &answering);
        if self.store_records().await.is_ok() {
            return Ok(());
        }
        self.world.observe().await?;
        self.store_records().await
    }

    /// Stops the new hosts that have not passed. Returns the observation after that, unless there are none.
    async fn withdraw_new_hosts(&mut self) -> Option<W::Observed> {
        let hosts = self.trial.state.unproven_new_hosts();
        for host in &hosts {
            if let Err(error) = self.world.withdraw(&host.into()).await {
                tracing::warn!(host, error = %chain(&error), "cannot stop the new host that has failed its trial");
            }
        }
        if hosts.is_empty() { None } else { self.world.observe().await.ok() }
    }

    fn propose(&mut self, observed: &W::Observed) -> Proposal {
        let step = match self.world.next(observed) {
            _ if self.has_stopped => return Proposal::End,
            Next::Done => return Proposal::End,
            Next::Wait(_) | Next::Refuse(_) => return Proposal::Other,
            Next::Act(step) => step,
        };
        let hosts: BTreeSet<_> = step.hosts().into_iter().map(str::to_owned).collect();
        if step.kind().is_destructive() {
            let fleet = self.world.locked_hosts().0;
            return Proposal::Remove(
                hosts.into_iter().map(|host| removed_machine(fleet, host)).collect(),
            );
        }
        let mut changed = hosts.clone();
        changed.retain(|host| W::changes_service(observed, &step, &host.into()));
        match (changed.is_empty(), step.kind()) {
            (false, Kind::Join) => Proposal::Join(changed),
            (false, _) => Proposal::Change(changed),
            (true, Kind::Join) => Proposal::Add(hosts),
            (true, _) => Proposal::Other,
        }
    }

    /// Gets the ruling on the planner's decision.
    async fn consult(&mut self, observed: &W::Observed) -> Ruling {
        self.proposal = self.propose(observed);
        let mut round = Round {
            proposal: self.proposal.clone(),
            answering: self.answering(),
            reports: BTreeMap::new(),
            now: self.began.elapsed(),
        };
        loop {
            match self.trial.state.rule(&round) {
                Ok(ruling) => return ruling,
                Err(NeedsReport(host)) => {
                    let report = self.world.try_service(observed, &FleetKey::from(&host)).await;
                    round.reports.insert(host, report);
                    round.now = self.began.elapsed();
                }
            }
        }
    }
}

impl<W: Tried> World for Guarded<'_, W> {
    type Observed = W::Observed;
    type Step = W::Step;
    type Refusal = W::Refusal;

    async fn observe(&mut self) -> Result<W::Observed, HostError> {
        loop {
            let observed = self.world.observe().await?;
            if self.trial.records.is_none() {
                self.inherit().await?;
            }
            let (began, progress) = (Instant::now(), self.trial.state.progress());
            self.ruling = Box::pin(self.consult(&observed)).await;
            // The next round needs no check if this one has made progress, so its observation will be fresh.
            let can_refresh =
                self.ruling == Ruling::Allow && progress != self.trial.state.progress();
            if !(can_refresh && STALE_AFTER <= began.elapsed()) {
                return Ok(observed);
            }
        }
    }

    fn next(&self, observed: &W::Observed) -> Next<W::Step, W::Refusal> {
        match &self.ruling {
            Ruling::Allow if !self.has_stopped => self.world.next(observed),
            Ruling::Wait(text) => Next::Wait(text.clone()),
            Ruling::Allow | Ruling::Stop | Ruling::Fail(_) => Next::Done,
        }
    }

    async fn perform(&mut self, step: &W::Step) -> Result<(), HostError> {
        self.trial.state.begin(&self.proposal);
        // After a killed repair, the next plan may be empty, and no run would remove the records.
        if self.trial.state.mode().changes_settings() {
            self.store_records().await?;
        }
        self.world.perform(step).await?;
        self.trial.state.succeed(&self.proposal);
        Ok(())
    }
}

/// Returns the key of the machine that a destructive step on `host` concerns. That is the former one, if there is one.
fn removed_machine(fleet: &Fleet, host: String) -> String {
    let former = host.parse().map(|name| FleetKey::former(&name)).ok();
    former
        .filter(|former| fleet.keys().any(|key| key == former))
        .map_or(host, |key| key.to_string())
}
