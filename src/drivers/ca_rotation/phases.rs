//! The loop that performs the transitions of a CA rotation between runs of `converge`.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;

use futures_util::future::BoxFuture;
use host::HostError;
use planner::pki::rotation::RotationError;
use planner::pki::transition::{CaStatuses, Transition};
use planner::pki::{Certificate, Profile, chain};
use planner::{Kind, Step};
use tokio::select;
use tokio::time::timeout_at;

use super::{CaSet, HostCas, Rotation, RotationFile, Seen, now, statuses};
use crate::drivers::trial::{Trial, Tried, converge_on_trial};
use crate::engine::{ApprovedChanges, Converged, Fleet, FleetKey, Run, Stopped};

/// A world whose resource has CAs that can be rotated.
pub trait Rotates: Tried {
    /// Observes the hosts without querying their services, because that would need a valid CA.
    fn observe_cas(&mut self) -> impl Future<Output = ()> + Send;

    /// Returns the hosts as they were last observed, and discards the credentials of the run. Returns `None` during a destroy.
    fn holders(&mut self) -> Option<Holders<'_>>;
}

/// The clients that must have the newest CA before a rotation goes on.
pub(in crate::drivers) trait Clients: Send + Sync {
    /// Checks that no client needs another CA than `ca`.
    fn check<'a>(&'a self, ca: &'a Certificate) -> BoxFuture<'a, Result<(), RotationError>>;
}

/// The hosts that hold the CAs of a resource.
pub struct Holders<'a> {
    pub(in crate::drivers) set: CaSet<'a>,
    pub(in crate::drivers) fleet: &'a mut Fleet,
    /// The CAs on each host, by its key in the fleet.
    pub(in crate::drivers) hosts: BTreeMap<&'a FleetKey, HostCas<'a>>,
    /// A configured host that did not answer, if there is one.
    pub(in crate::drivers) unreachable: Option<String>,
    /// The certificates that the main CA signs.
    pub(in crate::drivers) profiles: Vec<Profile>,
    /// The control planes that use an etcd cluster.
    pub(in crate::drivers) clients: Option<Box<dyn Clients + 'a>>,
}

/// A transition of one CA.
#[derive(Clone, PartialEq)]
pub(super) struct CaStep {
    pub(super) ca: String,
    pub(super) transition: Transition,
    /// The name under which a plan approves this step.
    subject: String,
}

impl Step for CaStep {
    fn kind(&self) -> Kind {
        if self.transition.removes_trust() { Kind::Remove } else { Kind::Restart }
    }

    fn hosts(&self) -> Vec<&str> {
        vec![&self.subject]
    }
}

impl fmt::Display for CaStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.transition.fmt(f)
    }
}

/// Returns the name that represents a previous CA among the hosts in [`ApprovedChanges`]. It cannot collide with a host key, because
/// host keys contain no spaces.
fn subject(ca: &str) -> String {
    format!("previous {ca}")
}

/// Allows the transitions of this CA that remove trust.
pub fn approve_removal(approved: &mut ApprovedChanges, ca: &str) {
    approved.add(Kind::Remove, [subject(ca).as_str()]);
}

/// Runs [`converge_on_trial`], and runs it again after each transition. A run that postpones work leaves the remaining transitions too.
pub async fn converge_with_rotation<W: Rotates>(
    world: &mut W,
    run: &Run,
    trial: &mut Trial,
) -> Converged<W::Observed, W::Step> {
    if let Err(stopped) = repair_cas(world, run).await {
        return Converged { observed: None, steps: Vec::new(), stopped: Some(stopped) };
    }
    loop {
        let mut converged = converge_on_trial(world, run, trial).await;
        let Some(mut holders) = world.holders() else { return converged };
        match &converged.stopped {
            // The next phase requires that every service runs with the CAs of this one.
            None if trial.has_postponed_work() || trial.is_undo() => {}
            None => match holders.advance(run).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(stopped) => converged.stopped = Some(stopped),
            },
            // A recovery may have brought back a CA that has expired since.
            Some(Stopped::Host { .. }) => {
                if matches!(holders.repair(run).await, Ok(true)) {
                    continue;
                }
            }
            Some(_) => {}
        }
        return converged;
    }
}

/// Performs the transitions without which services may not work, such as replacing an expired CA. Also validates the other transitions
/// that are due, so that a run is refused before its first change.
///
/// # Errors
/// A transition is refused, or a host fails.
pub async fn repair_cas<W: Rotates>(world: &mut W, run: &Run) -> Result<(), Stopped> {
    // `converge` reports a cancellation and the time limit.
    let is_observed = select! {
        biased;
        () = run.cancelled.cancelled() => false,
        observed = timeout_at(run.by, world.observe_cas()) => observed.is_ok(),
    };
    let holders = world.holders().filter(|it| is_observed && it.belong_together());
    let Some(mut holders) = holders else { return Ok(()) };
    if holders.repair(run).await? {
        return Ok(());
    }
    // A host on which a transition was interrupted may have the key of one CA and the certificate of the other.
    let ring = holders.latest().ring;
    if ring.revision == 0 { Ok(()) } else { holders.put(&ring).await }
}

fn refused(why: impl Error + Send + Sync + 'static) -> Stopped {
    Stopped::Refused(Box::new(why))
}

fn failed(source: HostError) -> Stopped {
    Stopped::Host { step: "begin the next phase of the CA rotation".to_owned(), source }
}

impl Holders<'_> {
    fn latest(&self) -> Rotation {
        Rotation::latest(self.hosts.values().map(|it| it.rotation))
    }

    fn statuses(&self) -> CaStatuses {
        statuses(self.hosts.values())
    }

    /// Returns false if a host has the CAs of another cluster. The resource's planner deals with that host.
    fn belong_together(&self) -> bool {
        let identities: Vec<_> = self.hosts.values().map(HostCas::identities).collect();
        identities.windows(2).all(|it| it[0] == it[1])
    }

    fn due(&self) -> Result<Vec<CaStep>, Stopped> {
        let mut due = Vec::new();
        for (ca, status) in self.statuses() {
            if let Some(transition) = status.next(&ca, self.set.spec(&ca)).map_err(refused)? {
                due.push(CaStep { subject: subject(&ca), ca, transition });
            }
        }
        Ok(due)
    }

    /// Checks all transitions that are due, and performs the repairs among them. Returns true if there was a repair.
    async fn repair(&mut self, run: &Run) -> Result<bool, Stopped> {
        let (repairs, others): (Vec<_>, Vec<_>) =
            self.due()?.into_iter().partition(|it| it.transition.is_repair());
        if !others.is_empty() {
            self.prepare(&others, run).await?;
        }
        if repairs.is_empty() || !self.belong_together() {
            return Ok(false);
        }
        self.perform(&repairs, run).await.map(|()| true)
    }

    /// Performs the next transitions, once all services run with their host's rotation file. Returns false if nothing is left to do.
    async fn advance(&mut self, run: &Run) -> Result<bool, Stopped> {
        let Rotation { ring, is_finished, .. } = self.latest();
        if self.hosts.values().any(|it| it.rotation.ring != ring) {
            self.put(&ring).await?;
        } else if is_finished || ring.revision == 0 {
            return Ok(false);
        } else {
            self.perform(&self.due()?, run).await?;
        }
        Ok(true)
    }

    async fn perform(&mut self, steps: &[CaStep], run: &Run) -> Result<(), Stopped> {
        if let Some(key) = &self.unreachable {
            return Err(refused(RotationError::Unreachable(key.clone())));
        }
        let ring = self.prepare(steps, run).await?;
        if run.cancelled.is_cancelled() {
            return Err(Stopped::Cancelled { after: None });
        }
        for step in steps {
            tracing::info!(ca = step.ca, %step, "starting a CA rotation phase");
        }
        self.put(&ring).await
    }

    /// Returns the content of the rotation file after these transitions, if all of them are safe. Changes no host.
    async fn prepare(&mut self, steps: &[CaStep], run: &Run) -> Result<RotationFile, Stopped> {
        if let Some(step) = steps.iter().find(|it| !run.approved.allows(*it)) {
            return Err(Stopped::NotApproved { step: step.to_string(), kind: step.kind() });
        }
        // A new CA is dated by the clock of this machine.
        if steps.iter().any(|it| it.transition.introduces_ca()) {
            let keys = self.hosts.keys().copied().cloned().collect();
            self.fleet.check_clocks(&keys, self.set.called).await.map_err(failed)?;
        }
        let mut ring = self.latest().ring;
        let from = self.hosts.keys().next().map_or("", |it| it.as_str());
        for CaStep { ca, transition, .. } in steps {
            let Some(present) = ring.cas.get(ca) else {
                let first = self.set.read_first(self.fleet, from, ca).await.map_err(failed)?;
                ring.cas.insert(ca.clone(), first);
                continue;
            };
            // If the previous CA has expired, its clients are already broken and cannot recover until the rotation continues.
            if matches!(transition, Transition::Switch | Transition::Drop)
                && present.status(now()).has_valid_previous()
                && let Some(clients) = &self.clients
                && let Some(newest) = chain::path(&present.newest).first()
            {
                clients.check(newest).await.map_err(refused)?;
            }
        }
        ring.advance(&self.set, steps, &self.profiles, now()).map_err(Stopped::Refused)?;
        Ok(ring)
    }

    async fn put(&mut self, ring: &RotationFile) -> Result<(), Stopped> {
        let seen: Seen<'_> = self.hosts.iter().map(|(key, it)| (*key, it.rotation)).collect();
        self.set.put(self.fleet, &seen, ring).await.map_err(failed)
    }
}
