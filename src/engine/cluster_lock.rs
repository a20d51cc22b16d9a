//! The lock that lets only one run at a time stop etcd members, API servers or load balancers of a cluster.
//!
//! A run holds the lock if it holds the host lock of this name on every host of the cluster that it can reach. The lock therefore needs
//! neither etcd nor a dead host, and the other hosts keep it while one host reboots.
#![expect(clippy::disallowed_methods, reason = "remembers when a host was unreachable")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use host::messages::FactsRequest;
use host::{Host, HostError, Hosts, Locked, Target};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::debug;

use super::converge::Paused;
use super::last_logged::LastLogged;
use super::{Run, Stopped, chain};

/// The name of the host lock. Runs of different provider versions must agree on it.
pub const CLUSTER_LOCK: &str = "disruption";

/// The unit in which a maintenance runs its command. It keeps running if the apply is killed.
pub const MAINTENANCE_UNIT: &str = "ha-maintenance.service";

/// Delay between two attempts to take the lock.
const POLL: Duration = Duration::from_secs(1);

/// Delay between two attempts to reach a host that has never answered this run.
const RECONNECT_DELAY: Duration = Duration::from_secs(10);

/// The lock of one cluster, as one run sees it.
#[derive(Debug)]
pub struct ClusterLock {
    hosts: Arc<Hosts>,
    targets: Vec<Target>,
    /// True for a maintenance, which takes over the command of an interrupted maintenance.
    resumes_command: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The host locks of this run, by machine ID. Two targets may lead to one machine.
    held: BTreeMap<String, Locked>,
    /// The last contact with each target, by its index.
    contacts: BTreeMap<usize, Contact>,
}

#[derive(Debug)]
enum Contact {
    /// The target leads to the machine with this ID.
    Reached(String),
    /// The target has never answered. It was last tried at this time.
    Silent(Instant),
}

/// The outcome of one attempt to lock all reachable hosts.
#[derive(Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The run already held the lock on all of them.
    Kept,
    /// The run has newly locked a host, so another run may have changed the cluster before.
    Taken,
    /// Another run holds the lock. The text completes "waiting for".
    Busy(String),
}

impl ClusterLock {
    /// Creates the lock of the cluster on `targets`, without contacting a host.
    pub fn new(hosts: Arc<Hosts>, targets: impl IntoIterator<Item = Target>) -> Self {
        let targets = targets.into_iter().collect();
        Self { hosts, targets, resumes_command: false, state: Mutex::default() }
    }

    /// Lets the run take the lock while the command of an interrupted maintenance is still running.
    #[must_use]
    pub fn for_maintenance(self) -> Self {
        Self { resumes_command: true, ..self }
    }

    /// Tries once to lock the hosts that this run has not locked yet, or whose lock it has lost with the connection.
    ///
    /// Hosts are locked in the order of their machine IDs, so that one of two competing runs wins. A run that did not hold the lock
    /// before keeps no part of it after a failure. A run that did keeps its part, because it may be in the middle of a change.
    pub async fn attempt(&self) -> Attempt {
        let mut state = self.state.lock().await;
        state.held.retain(|_, it| it.is_open());
        let is_holder = !state.held.is_empty();
        let mut outcome = Attempt::Kept;
        for (machine, (host, is_maintained)) in self.reach(&mut state).await {
            let name = host.name();
            let busy = match host.try_lock(CLUSTER_LOCK).await {
                Ok(Ok(locked)) if is_maintained && !self.resumes_command => {
                    release(locked).await;
                    format!("the command of an interrupted maintenance to end on {name}")
                }
                Ok(Ok(locked)) => {
                    state.held.insert(machine, locked);
                    outcome = Attempt::Taken;
                    continue;
                }
                Ok(Err(holder)) if holder.caller == self.hosts.caller() => {
                    format!(
                        "another resource of this apply, which holds the cluster's lock on {name}"
                    )
                }
                Ok(Err(holder)) => {
                    format!(
                        "the run of {}, which holds the cluster's lock on {name}",
                        holder.caller
                    )
                }
                Err(error) => {
                    debug!(error = %chain(&error), "could not take the cluster's lock on a host");
                    continue;
                }
            };
            if !is_holder {
                state.release().await;
            }
            return Attempt::Busy(busy);
        }
        outcome
    }

    /// Waits until the run holds the lock on all reachable hosts. Returns true if it had to lock any of them.
    ///
    /// # Errors
    /// Fails if the run is cancelled or reaches its deadline while another run holds the lock.
    pub async fn take(&self, run: &Run) -> Result<bool, Stopped> {
        let mut wait = LockWait::new(run);
        let mut has_waited = false;
        loop {
            match self.attempt().await {
                Attempt::Kept => return Ok(has_waited),
                Attempt::Taken => return Ok(true),
                Attempt::Busy(holder) => wait.pause(holder).await?,
            }
            has_waited = true;
        }
    }

    /// Releases the lock, so that the next run can take it while this process is still alive.
    pub async fn release(&self) {
        self.state.lock().await.release().await;
    }

    /// Connects to the hosts that are not locked. Returns them by machine ID, with true if a maintenance command is running there.
    async fn reach(&self, state: &mut State) -> BTreeMap<String, (Host, bool)> {
        let is_due = |index: &usize| match state.contacts.get(index) {
            Some(Contact::Reached(machine)) => !state.held.contains_key(machine),
            Some(Contact::Silent(since)) => {
                state.held.is_empty() || RECONNECT_DELAY <= since.elapsed()
            }
            None => true,
        };
        let due = (0..self.targets.len()).filter(is_due);
        let answers = join_all(due.map(async |index| (index, self.identify(index).await))).await;
        let mut reached = BTreeMap::new();
        for (index, answer) in answers {
            match answer {
                Ok((machine, found)) => {
                    state.contacts.insert(index, Contact::Reached(machine.clone()));
                    reached.entry(machine).or_insert(found);
                }
                // A host that has answered before may be rebooting. It must be locked again before the next host goes down.
                Err(_) if matches!(state.contacts.get(&index), Some(Contact::Reached(_))) => {}
                Err(_) => drop(state.contacts.insert(index, Contact::Silent(Instant::now()))),
            }
        }
        reached.retain(|machine, _| !state.held.contains_key(machine));
        reached
    }

    async fn identify(&self, index: usize) -> Result<(String, (Host, bool)), HostError> {
        // Any open connection to the host will do, and saves a login.
        let host = self.hosts.connect_to_read(&self.targets[index]).await?;
        let units = vec![MAINTENANCE_UNIT.to_owned()];
        let facts = host.facts(FactsRequest { units, ..FactsRequest::default() }).await?;
        let is_maintained = facts.units.iter().any(|it| it.active == "activating");
        Ok((facts.machine_id.clone(), (host, is_maintained)))
    }
}

/// A run's wait for a lock that another run holds.
#[derive(Debug)]
pub struct LockWait<'a> {
    run: &'a Run,
    reported: LastLogged,
}

impl<'a> LockWait<'a> {
    /// Begins a wait.
    pub fn new(run: &'a Run) -> Self {
        Self { run, reported: LastLogged::default() }
    }

    /// Reports the holder if it is new, and sleeps until the next attempt is due. `waiting_for` completes "waiting for".
    ///
    /// # Errors
    /// Fails if the run is cancelled or reaches its deadline.
    pub async fn pause(&mut self, waiting_for: String) -> Result<(), Stopped> {
        if self.reported.update(&waiting_for) {
            self.run.progress.waiting_for(&waiting_for);
        }
        match self.run.sleep(POLL).await {
            Paused::Over => Ok(()),
            Paused::Cancelled => Err(Stopped::Cancelled { after: None }),
            Paused::TimedOut => Err(Stopped::TimedOut { waiting_for }),
        }
    }
}

impl State {
    async fn release(&mut self) {
        join_all(std::mem::take(&mut self.held).into_values().map(release)).await;
    }
}

async fn release(locked: Locked) {
    if let Err(error) = locked.release().await {
        debug!(%error, "could not release the cluster's lock; it is released when the connection closes");
    }
}

#[cfg(test)]
mod tests {
    use host::Transport;
    use testkit::hosts::FakeHost;
    use tokio::time::sleep;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::engine::{ApprovedChanges, Backoff};

    fn cluster() -> ([FakeHost; 3], ClusterLock) {
        let fakes = ["m1", "m2", "m3"].map(FakeHost::new);
        let target = |(key, fake): (&str, &FakeHost)| Target {
            name: key.parse().unwrap(),
            transport: Transport::Custom(Arc::new(fake.clone())),
        };
        let targets: Vec<_> = ["a", "b", "c"].into_iter().zip(&fakes).map(target).collect();
        // The same machines appear twice, as for a control plane that shares its hosts with etcd.
        let targets = targets.iter().chain(&targets).cloned();
        let lock = ClusterLock::new(Arc::new(Hosts::new("bob".to_owned(), None)), targets);
        (fakes, lock)
    }

    fn held(fakes: &[FakeHost; 3]) -> [bool; 3] {
        fakes.each_ref().map(|it| it.is_locked(CLUSTER_LOCK))
    }

    fn run(seconds: u64) -> Run {
        Run {
            by: Instant::now() + Duration::from_secs(seconds),
            cancelled: CancellationToken::new(),
            approved: ApprovedChanges::default(),
            backoff: Backoff::seeded(1),
            retries: 0,
            lock: None,
            progress: crate::engine::Progress::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn needs_no_dead_host() {
        let (fakes, lock) = cluster();
        fakes[0].set_unreachable(true);
        assert_eq!([lock.attempt().await, lock.attempt().await], [Attempt::Taken, Attempt::Kept]);
        assert_eq!(held(&fakes), [false, true, true]);
        lock.release().await;
        assert_eq!(held(&fakes), [false; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_holder_whose_host_reboots() {
        let (fakes, lock) = cluster();
        // The holder has lost its lock on the first host.
        fakes[1..].iter().for_each(|it| it.hold(CLUSTER_LOCK, "anna"));
        assert_eq!(
            lock.take(&run(5)).await.unwrap_err().to_string(),
            "timed out waiting for the run of anna, which holds the cluster's lock on b"
        );
        assert_eq!(held(&fakes), [false; 3]);
        let finish = async {
            sleep(Duration::from_secs(30)).await;
            fakes[1..].iter().for_each(|it| it.let_go(CLUSTER_LOCK));
        };
        let run = run(60);
        assert!(tokio::join!(lock.take(&run), finish).0.unwrap());
        assert_eq!(held(&fakes), [true; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn locks_rebooted_host_again() {
        let (fakes, lock) = cluster();
        lock.attempt().await;
        fakes[2].set_unreachable(true);
        sleep(POLL).await;
        assert_eq!(lock.attempt().await, Attempt::Kept);
        fakes[2].set_unreachable(false);
        // A waiting run has the host for a moment. The holder must not give up the others.
        fakes[2].hold(CLUSTER_LOCK, "anna");
        assert!(matches!(lock.attempt().await, Attempt::Busy(_)));
        assert_eq!(held(&fakes)[..2], [true; 2]);
        fakes[2].let_go(CLUSTER_LOCK);
        assert_eq!(lock.attempt().await, Attempt::Taken);
    }
}
