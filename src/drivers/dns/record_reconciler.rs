//! Reconciliation of one record set with its desired state.
#![expect(clippy::disallowed_methods, reason = "keeps a time limit")]

use std::time::Duration;

use clients::dns::{
    Change, Client, Failed, Lookup, Prerequisite, RData, Server, Settings, Update, Updated,
};
use planner::dns::{Desired, Key, Observed, Records, Refusal, Step, Type, next};
use tokio::select;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::convert::{data_in_message, in_message, observed, question, type_in_message};

/// Deadline and cancellation of a run.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Deadline, after which nothing is sent.
    pub by: Instant,
    /// Token that asks the run to stop.
    pub cancelled: CancellationToken,
}

/// Result of a run after which the record set is as desired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunResult {
    /// True if this run changed the set or may have. False if the set was already as desired.
    pub by_us: bool,
}

/// A reason why a run ended before the record set was as desired.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// The planner refused the change.
    #[error(transparent)]
    Refused(Refusal),
    /// No server answered the query or accepted the update.
    #[error("no DNS server accepted the update: {source}")]
    Failed {
        /// The error of each server.
        source: Failed,
        /// True if an update was applied, or may have been applied although its answer was lost.
        may_have_run: bool,
    },
    /// The server accepted the update but does not return the result, or keeps rejecting prerequisites that its own answers satisfy.
    #[error("the update to {step} had no visible effect; the server returns {shown}")]
    NoEffect {
        /// The step that was sent.
        step: Step,
        /// Description of the state that the server returns.
        shown: String,
    },
    /// The user interrupted the run.
    #[error("interrupted")]
    Cancelled {
        /// True if an update was applied, or may have been.
        may_have_run: bool,
    },
}

/// Maximum number of times that an update is sent whose prerequisites fail although a query has just shown that they hold.
const MAX_UNMET: usize = 5;
/// Pause between queries while waiting for an accepted update to become visible. Zones that the server signs lag behind.
const VISIBILITY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Initial and maximum pause before the servers are tried again.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The time that must be left for another attempt. One that the deadline cuts off would hide the cause of the earlier failures.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(200);

/// Reconciler of one record set, with the client for its name servers.
#[derive(Debug)]
pub struct RecordReconciler<'a> {
    client: Client<'a>,
    key: &'a Key,
}

/// An observed record set, both in the planner's types and as raw record data.
struct Observation {
    observed: Observed,
    data: Vec<RData>,
}

impl Observation {
    fn absent() -> Self {
        Self { observed: Observed::Absent, data: Vec::new() }
    }

    /// Returns the state to assume instead of querying first. Creation and removal rely on their prerequisites, which are more precise
    /// than a query because they ignore wildcards. Replacement needs a query, because the TTL decides whether it is needed and no
    /// prerequisite can test the TTL.
    fn presumed(desired: &Desired) -> Option<Self> {
        match (&desired.records, &desired.owned) {
            (Some(_), None) => Some(Self::absent()),
            (None, Some(owned)) => Some(Self {
                observed: Observed::Present(Records { ttl: 0, data: owned.clone() }),
                data: owned.iter().map(data_in_message).collect(),
            }),
            (Some(_), Some(_)) | (None, None) => None,
        }
    }
}

impl<'a> RecordReconciler<'a> {
    /// Creates a reconciler without sending anything.
    pub fn new(settings: &'a Settings, key: &'a Key) -> Self {
        Self { client: Client::new(settings), key }
    }

    /// Queries the record set once. Returns its state, the server that answered, and whether that is the first configured server. Only
    /// the first server is trusted to report that the set is absent or changed, because the others may lag behind.
    ///
    /// # Errors
    /// No server answered.
    pub async fn observe(&mut self, by: Instant) -> Result<(Observed, Server, bool), Failed> {
        let Lookup { server, is_first, answer } =
            self.client.observe(&question(&self.key.name, self.key.ty), by).await?;
        Ok((observed(&answer), server, is_first))
    }

    pub(super) fn client(&mut self) -> &mut Client<'a> {
        &mut self.client
    }

    pub(super) fn key(&self) -> &'a Key {
        self.key
    }

    /// Brings the record set to the desired state and verifies the result.
    ///
    /// # Guarantees
    /// - Every update has a prerequisite: that the set does not exist, or that it has the observed records.
    /// - If the answer to an update is lost, the set is queried before another update is sent.
    ///
    /// # Errors
    /// The set did not reach the desired state. [`Stopped`] gives the reason.
    pub async fn reach(
        &mut self,
        desired: &Desired,
        limits: &Limits,
    ) -> Result<RunResult, Stopped> {
        let mut observation = Observation::presumed(desired);
        let mut run = Run { limits, failures: 0, has_acted: false };
        let (mut taken, mut is_confirmed, mut unmet) = (None, false, 0);
        loop {
            let seen = match observation.take() {
                Some(it) => it,
                None => self.query(&mut run).await?,
            };
            let step = match (next(desired, &seen.observed), taken) {
                (Ok(None), _) => return Ok(RunResult { by_us: run.has_acted }),
                (_, Some(step)) => {
                    let shown = seen.observed.to_string();
                    run.pause(VISIBILITY_POLL_INTERVAL, || Stopped::NoEffect { step, shown })
                        .await?;
                    continue;
                }
                (Err(refusal), None) => {
                    // The answer may have been synthesised from a wildcard. Refuse only if the set really exists.
                    if is_confirmed || !self.is_absent(&mut run).await? {
                        return Err(Stopped::Refused(refusal));
                    }
                    is_confirmed = true;
                    observation = Some(Observation::absent());
                    continue;
                }
                (Ok(Some(step)), None) => step,
            };
            let update = self.update(step, desired, &seen);
            match self.client.update(&update, limits.by).await {
                Ok(Updated::Done) => {
                    info!(key = %self.key, %step, "DNS update applied");
                    run.has_acted = true;
                    if step == Step::Remove {
                        return Ok(RunResult { by_us: true });
                    }
                    taken = Some(step);
                }
                Ok(Updated::Unmet { of_name, exists }) => {
                    debug!(key = %self.key, %step, of_name, exists, "a prerequisite of the DNS update failed");
                    unmet += 1;
                    if unmet == MAX_UNMET {
                        let shown =
                            "query results that contradict its own prerequisite checks".to_owned();
                        return Err(Stopped::NoEffect { step, shown });
                    }
                    observation = self.after_unmet(step, of_name, &mut run).await?;
                }
                Err(failed) => run.fail(failed).await?,
            }
        }
    }

    /// Determines the state of the set after a prerequisite failed. Returns `None` if an ordinary query is enough.
    async fn after_unmet(
        &mut self,
        step: Step,
        of_name: bool,
        run: &mut Run<'_>,
    ) -> Result<Option<Observation>, Stopped> {
        if step != Step::Create {
            return Ok(self.is_absent(run).await?.then(Observation::absent));
        }
        let mut observation = self.query(run).await?;
        if of_name && observation.observed == Observed::Absent {
            observation.observed = Observed::Occupied;
        }
        Ok(Some(observation))
    }

    async fn query(&mut self, run: &mut Run<'_>) -> Result<Observation, Stopped> {
        let question = question(&self.key.name, self.key.ty);
        loop {
            match self.client.observe(&question, run.limits.by).await {
                Ok(Lookup { answer, .. }) => {
                    return Ok(Observation { observed: observed(&answer), data: answer.data });
                }
                Err(failed) => run.fail_to_observe(failed).await?,
            }
        }
    }

    /// Returns true if the set is absent, by sending an update that has only prerequisites and changes nothing.
    async fn is_absent(&mut self, run: &mut Run<'_>) -> Result<bool, Stopped> {
        let (zone, prerequisites) = (in_message(&self.key.zone), self.absent());
        let update = Update { zone, prerequisites, changes: Vec::new() };
        loop {
            match self.client.update(&update, run.limits.by).await {
                Ok(updated) => return Ok(updated == Updated::Done),
                // This update changes nothing, so it does not matter whether the server executed it.
                Err(failed) => run.fail_to_observe(failed).await?,
            }
        }
    }

    fn update(&self, step: Step, desired: &Desired, seen: &Observation) -> Update {
        let (name, ty) = (in_message(&self.key.name), type_in_message(self.key.ty));
        let mut changes = Vec::new();
        // A new CNAME replaces the old one (RFC 2136, section 3.4.2.2). In a signed zone, Knot 3.2 would ignore it after a removal, because
        // the name then has only its DNSSEC records.
        let is_replaced = step == Step::Replace && self.key.ty == Type::Cname;
        if step != Step::Create && !is_replaced {
            changes.push(Change::Remove(name.clone(), ty));
        }
        if let Some(records) = &desired.records {
            let add = |it| Change::Add(name.clone(), records.ttl, data_in_message(it));
            changes.extend(records.data.iter().map(add));
        }
        let prerequisites = match step {
            Step::Create => self.absent(),
            Step::Replace | Step::Remove => vec![Prerequisite::Exactly(name, seen.data.clone())],
        };
        Update { zone: in_message(&self.key.zone), prerequisites, changes }
    }

    /// Returns the prerequisites for creating the set. They also rule out CNAME conflicts, because servers silently ignore an update
    /// that would put a CNAME next to other records (RFC 2136, section 3.4.2.2).
    fn absent(&self) -> Vec<Prerequisite> {
        let name = in_message(&self.key.name);
        let absent = |ty| Prerequisite::Absent(name.clone(), type_in_message(ty));
        match self.key.ty {
            Type::Cname => vec![Prerequisite::Unused(name)],
            ty => vec![absent(ty), absent(Type::Cname)],
        }
    }
}

/// Progress of one run.
struct Run<'a> {
    limits: &'a Limits,
    /// Number of transient failures in this run, which determines the backoff.
    failures: u32,
    /// True if an update was applied, or may have been.
    has_acted: bool,
}

impl Run<'_> {
    async fn fail(&mut self, failed: Failed) -> Result<(), Stopped> {
        self.has_acted |= failed.may_have_run();
        self.fail_to_observe(failed).await
    }

    async fn fail_to_observe(&mut self, failed: Failed) -> Result<(), Stopped> {
        let may_have_run = self.has_acted;
        if !failed.is_transient() {
            return Err(Stopped::Failed { source: failed, may_have_run });
        }
        warn!(error = %failed, "DNS request failed; retrying");
        let pause = FIRST_PAUSE.saturating_mul(1 << self.failures.min(8)).min(LONGEST_PAUSE);
        self.failures += 1;
        self.pause(pause, || Stopped::Failed { source: failed, may_have_run }).await
    }

    async fn pause(
        &self,
        pause: Duration,
        too_late: impl FnOnce() -> Stopped,
    ) -> Result<(), Stopped> {
        let until = Instant::now() + pause;
        select! {
            biased;
            () = self.limits.cancelled.cancelled() => {
                Err(Stopped::Cancelled { may_have_run: self.has_acted })
            }
            () = sleep_until(until.min(self.limits.by)) => {
                let has_time = Instant::now() + SHORTEST_ATTEMPT < self.limits.by;
                if has_time { Ok(()) } else { Err(too_late()) }
            }
        }
    }
}
