//! The convergence loop, with its deadline, retries and cancellation.
#![expect(clippy::disallowed_methods, reason = "measures its steps, and keeps a time limit")]

use std::sync::Arc;
use std::time::Duration;

use clients::kubernetes::with_deadline;
use host::HostError;
use planner::{Next, Step};
use tokio::select;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::last_logged::LastLogged;
use super::{ApprovedChanges, Backoff, ClusterLock, Progress, Stopped, World, chain};

/// Limits and permissions for one run of [`converge`].
#[derive(Clone, Debug)]
pub struct Run {
    /// The deadline. No step starts after it.
    pub by: Instant,
    /// Asks the run to stop at its next safe point.
    pub cancelled: CancellationToken,
    /// Destructive steps that the plan showed. The run performs no other destructive steps.
    pub approved: ApprovedChanges,
    /// Delays between repeated observations and between retries.
    pub backoff: Backoff,
    /// Maximum number of consecutive retries when a host is unreachable or its response is lost.
    pub retries: u32,
    /// The cluster's lock, for a run that may stop a service of the cluster. The caller releases it.
    pub lock: Option<Arc<ClusterLock>>,
    /// The receiver of the steps as they begin, and of the reasons for waiting.
    pub progress: Progress,
}

/// The outcome of a run, whether or not it finished.
#[derive(Debug)]
pub struct Converged<O, S> {
    /// The latest observation. `None` if no observation has succeeded since the last attempted step.
    pub observed: Option<O>,
    /// The steps that succeeded, in order.
    pub steps: Vec<Performed<S>>,
    /// The reason why the run ended early. `None` if it reached the desired state.
    pub stopped: Option<Stopped>,
}

/// A step that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Performed<S> {
    /// The step that was performed.
    pub step: S,
    /// The duration of the step.
    pub took: Duration,
}

/// Timeout for the final observation after a failed step, a timeout or a cancellation. That observation keeps the Terraform state
/// accurate.
const LAST_OBSERVATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of times that a run performs the same step. Needing it more often suggests that two steps undo each other.
const MAX_STEP_REPETITIONS: usize = 5;

/// The duration from which work between steps appears in the apply log.
const SLOW: Duration = Duration::from_secs(1);

/// Logs the duration of work between steps, if it was slow.
pub(super) fn log_if_slow(work: &str, began: Instant) {
    let took = began.elapsed();
    if SLOW <= took {
        info!(took = format!("{took:.1?}"), "{work}");
    }
}

/// Observes the hosts, performs the next step and repeats, until the planner is done or the run is stopped.
///
/// # Guarantees
/// - Each step is chosen from an observation that began after the previous step ended, never from cached state.
/// - With [`Run::lock`], that observation also began after the run had taken the lock on every reachable host.
/// - A step whose response was lost is repeated only if a later observation shows that it is still needed.
/// - The run stops only between steps. It ends with an observation, so that the Terraform state can reflect the hosts. If that
///   observation shows the desired state, the run counts as successful.
/// - The run terminates: each step is performed a bounded number of times, and the deadline ends every wait and observation.
///
/// # Assumptions
/// The caller runs the future in its own task and does not drop it. If the process dies, a new run continues from the state that it
/// observes.
pub async fn converge<W: World>(world: &mut W, run: &Run) -> Converged<W::Observed, W::Step> {
    let mut run_state = RunState {
        observed: None,
        steps: Vec::new(),
        is_fresh: false,
        failures: 0,
        waits: 0,
        waiting_since: None,
        wait_reason: LastLogged::default(),
    };
    let mut stopped = run_state.follow(world, run).await.err();
    // The other reasons arise from an observation or from a failure to observe, so observing again would add nothing.
    let is_stale = matches!(
        stopped,
        Some(Stopped::Host { .. } | Stopped::TimedOut { .. } | Stopped::Cancelled { .. })
    );
    if is_stale && let Some(observed) = last_observation(world).await {
        if matches!(world.next(&observed), Next::Done) {
            warn!(
                reason = stopped.as_ref().map(tracing::field::display),
                "the run stopped early, but the hosts are in the desired state"
            );
            stopped = None;
        }
        run_state.observed = Some(observed);
    }
    Converged { observed: run_state.observed, steps: run_state.steps, stopped }
}

async fn last_observation<W: World>(world: &mut W) -> Option<W::Observed> {
    match timeout(LAST_OBSERVATION_TIMEOUT, world.observe()).await {
        Ok(Ok(observed)) => Some(observed),
        Ok(Err(error)) => {
            warn!(%error, "the final observation of the hosts failed");
            None
        }
        Err(_) => {
            warn!("the final observation of the hosts timed out");
            None
        }
    }
}

/// The progress of a run.
struct RunState<O, S> {
    /// `None` from the start of a step until the next observation completes.
    observed: Option<O>,
    steps: Vec<Performed<S>>,
    /// True if the last entry of `steps` is the last step that can have changed a host.
    is_fresh: bool,
    /// Number of transient step failures since the last successful step.
    failures: u32,
    /// Number of waits since the last successful step.
    waits: u32,
    /// The start of the current wait, if the planner's last answer was to wait.
    waiting_since: Option<Instant>,
    /// The last logged reason for waiting since the last successful step.
    wait_reason: LastLogged,
}

impl<O, S: Step> RunState<O, S> {
    async fn follow<W>(&mut self, world: &mut W, run: &Run) -> Result<(), Stopped>
    where
        W: World<Observed = O, Step = S>,
    {
        loop {
            let began = Instant::now();
            let observed = self.observe(world, run).await?;
            let next = world.next(observed);
            // A host loses its lock when it reboots, and a run loses all locks with its connections.
            if !matches!(next, Next::Done) && self.take_lock(run).await? {
                continue;
            }
            match self.waiting_since {
                None => log_if_slow("observed the hosts", began),
                Some(_) if matches!(next, Next::Wait(_)) => {}
                Some(since) => {
                    log_if_slow("finished waiting", since);
                    self.waiting_since = None;
                }
            }
            match next {
                Next::Done => return Ok(()),
                Next::Refuse(refusal) => return Err(Stopped::Refused(Box::new(refusal))),
                Next::Wait(reason) => self.wait(reason, run).await?,
                Next::Act(step) => self.act(step, world, run).await?,
            }
        }
    }

    async fn observe<W>(&mut self, world: &mut W, run: &Run) -> Result<&O, Stopped>
    where
        W: World<Observed = O, Step = S>,
    {
        let mut tries: u32 = 0;
        loop {
            let observation = select! {
                biased;
                () = run.cancelled.cancelled() => return Err(self.cancelled()),
                observation = timeout_at(run.by, world.observe()) => observation,
            };
            match observation {
                Ok(Ok(observed)) => return Ok(self.observed.insert(observed)),
                Ok(Err(source)) if tries == run.retries || !source.is_transient() => {
                    return Err(Stopped::StateUnknown(source));
                }
                // An observation changes nothing, so it is safe to retry even if it already ran.
                Ok(Err(error)) => {
                    warn!(error = %chain(&error), attempt = tries + 1, "could not observe the hosts; retrying");
                    match run.pause(tries).await {
                        Paused::Over => tries += 1,
                        Paused::Cancelled => return Err(self.cancelled()),
                        Paused::TimedOut => return Err(Stopped::StateUnknown(error)),
                    }
                }
                Err(_) => return Err(timed_out("the hosts to report their state")),
            }
        }
    }

    /// Returns true if the run had to take the cluster's lock, so that its last observation is outdated.
    async fn take_lock(&mut self, run: &Run) -> Result<bool, Stopped> {
        let Some(lock) = &run.lock else { return Ok(false) };
        match lock.take(run).await {
            Err(Stopped::Cancelled { .. }) => Err(self.cancelled()),
            taken => taken,
        }
    }

    async fn wait(&mut self, reason: String, run: &Run) -> Result<(), Stopped> {
        if self.wait_reason.update(&reason) {
            run.progress.waiting_for(&reason);
        }
        self.waits += 1;
        let waited = self.waiting_since.get_or_insert_with(Instant::now).elapsed();
        match run.sleep(run.backoff.poll(waited, self.waits)).await {
            Paused::Over => Ok(()),
            Paused::Cancelled => Err(self.cancelled()),
            Paused::TimedOut => Err(Stopped::TimedOut { waiting_for: reason }),
        }
    }

    async fn act<W>(&mut self, step: S, world: &mut W, run: &Run) -> Result<(), Stopped>
    where
        W: World<Observed = O, Step = S>,
    {
        let times = self.steps.iter().filter(|it| it.step == step).count();
        let is_last = self.is_fresh && self.steps.last().is_some_and(|it| it.step == step);
        if is_last || times == MAX_STEP_REPETITIONS {
            return Err(Stopped::NoEffect { step: step.to_string(), times });
        }
        if !run.approved.allows(&step) {
            return Err(Stopped::NotApproved { step: step.to_string(), kind: step.kind() });
        }
        let began = Instant::now();
        if run.by <= began {
            return Err(timed_out(&format!("the next step to start: {step}")));
        }
        self.observed = None;
        run.progress.report(&step);
        let performed = with_deadline(run.by, world.perform(&step)).await;
        let (took, hosts) = (began.elapsed(), step.hosts().join(" "));
        match performed {
            Ok(()) => {
                info!(%step, hosts, took = format!("{took:.1?}"), "done");
                self.steps.push(Performed { step, took });
                (self.is_fresh, self.failures, self.waits) = (true, 0, 0);
                self.wait_reason.clear();
                Ok(())
            }
            Err(source) if !source.is_transient() => {
                Err(Stopped::Host { step: step.to_string(), source })
            }
            Err(source) => {
                // An interrupted step may have run and undone the previous step. Only a new observation can show that.
                self.is_fresh &= matches!(source, HostError::Unreachable { .. });
                self.failures += 1;
                warn!(%step, hosts, ?took, error = %chain(&source), attempt = self.failures, "the step was not confirmed");
                if run.retries < self.failures {
                    return Err(Stopped::Host { step: step.to_string(), source });
                }
                match run.pause(self.failures - 1).await {
                    Paused::Over => Ok(()),
                    Paused::Cancelled => Err(self.cancelled()),
                    Paused::TimedOut => Err(Stopped::Host { step: step.to_string(), source }),
                }
            }
        }
    }

    fn cancelled(&self) -> Stopped {
        Stopped::Cancelled { after: self.steps.last().map(|it| it.step.to_string()) }
    }
}

fn timed_out(waiting_for: &str) -> Stopped {
    Stopped::TimedOut { waiting_for: waiting_for.to_owned() }
}

pub(super) enum Paused {
    Over,
    Cancelled,
    TimedOut,
}

impl Run {
    /// Releases the cluster's lock, if the run holds it.
    pub async fn release_lock(&self) {
        if let Some(lock) = &self.lock {
            lock.release().await;
        }
    }

    async fn pause(&self, attempts: u32) -> Paused {
        self.sleep(self.backoff.pause(attempts)).await
    }

    pub(super) async fn sleep(&self, delay: Duration) -> Paused {
        let until = Instant::now() + delay;
        select! {
            biased;
            () = self.cancelled.cancelled() => Paused::Cancelled,
            () = sleep_until(until.min(self.by)) => {
                if self.by <= until { Paused::TimedOut } else { Paused::Over }
            }
        }
    }
}
