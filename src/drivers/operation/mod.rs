//! One-off work on a running cluster (ADR 0033). The subcommands, the Terraform actions, `ha_maintenance` and `ha_machines` all call
//! [`perform`].
//!
//! An operation needs no configuration. A [`Cluster`] has only the names of the layers and the connections to their hosts; `view` asks
//! the hosts for everything else.

mod cluster;
mod discovery;
mod leftovers;
mod locks;
pub mod maintenance;
mod neighbours;
mod nodes;
mod outdated;
mod rolling;
mod seen_host;
mod snapshot;
mod suspension;
mod units;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use host::{HostError, HostName};
use planner::health::Unusable;
use planner::node_pool::eviction::DrainPolicy;
use planner::operation::Role;
use planner::operation::mark::Purpose;
use planner::operation::rolling::Work;

pub use self::cluster::Cluster;
pub use self::discovery::{Discovered, discover};
pub use self::leftovers::{Leftover, clear, leftovers};
use self::locks::Locks;
pub use self::snapshot::{Snapshot, SnapshotRequest};
pub use self::suspension::Departure;
pub use self::view::serves;
use crate::engine::{Converged, Fleet, Run, Stopped, converge};

/// The work to do. Hosts are named by their keys in the [`Cluster`].
#[derive(Clone, Debug)]
pub enum Operation {
    /// Take a snapshot with a backup.
    Snapshot(SnapshotRequest),
    /// Defragment these members, or all if there is none.
    Defragment(BTreeSet<String>),
    /// Restart a layer.
    Restart {
        /// The kind of the layer.
        role: Role,
        /// The hosts to restart it on. Empty for all.
        hosts: BTreeSet<String>,
    },
    /// Run a command or reboot, one host at a time.
    Maintain(maintenance::Request),
    /// Take a host out of service until it is resumed.
    Suspend {
        /// The host.
        host: String,
        /// The policy for its pods.
        drain: DrainPolicy,
    },
    /// Put a host back into service.
    Resume(String),
    /// Take machines out of service because they are about to be destroyed.
    Leave {
        /// The machines.
        machines: Vec<Departure>,
        /// The layers that are rebuilt afterwards, and therefore need no check.
        spared: Vec<Role>,
    },
}

/// The result of an operation, whether or not it finished.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The steps that succeeded, in order.
    pub steps: Vec<String>,
    /// The snapshot that was taken.
    pub snapshot: Option<Snapshot>,
    /// The reason why the operation ended early.
    pub stopped: Option<Stopped>,
    /// The hosts that could not be used, with the reasons.
    pub unusable: BTreeMap<String, Unusable>,
    /// The hosts whose services an unfinished maintenance has left stopped.
    pub still_stopped: Vec<String>,
    /// The services that a resumption has left to the next apply, because they have missed a change.
    pub held_back: Vec<String>,
}

impl Operation {
    /// Returns the hosts that the user has named.
    pub fn named_hosts(&self) -> BTreeSet<String> {
        match self {
            Self::Snapshot(_) => BTreeSet::new(),
            Self::Defragment(hosts) | Self::Restart { hosts, .. } => hosts.clone(),
            Self::Maintain(request) => request.order.iter().cloned().collect(),
            Self::Suspend { host, .. } | Self::Resume(host) => BTreeSet::from([host.clone()]),
            Self::Leave { machines, .. } => machines.iter().map(|it| it.host.clone()).collect(),
        }
    }

    /// Returns the kind of layer that the operation is about. `None` if it is about whole hosts.
    pub fn role(&self) -> Option<Role> {
        match self {
            Self::Snapshot(_) | Self::Defragment(_) => Some(Role::Etcd),
            Self::Restart { role, .. } => Some(*role),
            Self::Maintain(_) | Self::Suspend { .. } | Self::Resume(_) | Self::Leave { .. } => None,
        }
    }
}

impl Outcome {
    fn add<O, S: ToString>(&mut self, converged: Converged<O, S>) {
        self.steps.extend(converged.steps.iter().map(|performed| performed.step.to_string()));
        self.stopped = converged.stopped;
    }
}

/// Waits for the other runs on the cluster, and performs an operation. It stops only between two steps.
pub async fn perform(cluster: &Cluster, operation: &Operation, run: Run) -> Outcome {
    Turn::await_locks(cluster, operation, run).await.perform().await
}

/// An operation that no longer waits for other runs.
pub struct Turn<'a> {
    cluster: &'a Cluster,
    operation: &'a Operation,
    locks: Locks<'a>,
    /// The reason why the locks were not taken.
    stopped: Option<Stopped>,
}

impl<'a> Turn<'a> {
    /// Waits until no other run works on the cluster.
    pub async fn await_locks(cluster: &'a Cluster, operation: &'a Operation, run: Run) -> Self {
        let mut locks = Locks::new(cluster, operation, run);
        let stopped = locks.take().await.err();
        Self { cluster, operation, locks, stopped }
    }

    /// Returns true unless the wait has failed or was interrupted.
    pub fn has_locks(&self) -> bool {
        self.stopped.is_none()
    }

    /// Releases the locks without performing the operation.
    pub async fn give_up(self) {
        self.locks.release().await;
    }

    /// Performs the operation, and releases the locks.
    pub async fn perform(self) -> Outcome {
        let Self { cluster, operation, mut locks, stopped } = self;
        let mut outcome = Outcome { stopped, ..Outcome::default() };
        if outcome.stopped.is_none() {
            let (fleet, run) = (&mut locks.fleet, &locks.run);
            Box::pin(perform_locked(cluster, operation, fleet, run, &mut outcome)).await;
        }
        outcome.unusable = cluster.readers.failures().all();
        outcome.unusable.extend(locks.fleet.failures().all());
        locks.release().await;
        outcome
    }
}

async fn perform_locked(
    cluster: &Cluster,
    operation: &Operation,
    fleet: &mut Fleet,
    run: &Run,
    outcome: &mut Outcome,
) {
    let work = match operation {
        Operation::Defragment(_) => Work::Defragment,
        Operation::Restart { .. } => Work::Restart,
        Operation::Snapshot(request) => {
            outcome.stopped = snapshot::take(cluster, request, fleet, run, outcome).await.err();
            return;
        }
        Operation::Maintain(request) => {
            let mut world = maintenance::Maintenance::new(cluster, fleet, request, run);
            outcome.add(converge(&mut world, run).await);
            if outcome.stopped.is_some() {
                outcome.still_stopped = world.resume_services().await;
            }
            return;
        }
        Operation::Suspend { host, drain } => {
            let hosts = vec![Departure::of(host, *drain)];
            let goal = suspension::Goal::Out { purpose: Purpose::Suspended, spared: &[] };
            let mut world = suspension::Suspension::new(cluster, fleet, hosts, goal, run);
            return outcome.add(converge(&mut world, run).await);
        }
        Operation::Leave { machines, spared } => {
            let goal = suspension::Goal::Out { purpose: Purpose::Leaving, spared };
            let mut world =
                suspension::Suspension::new(cluster, fleet, machines.clone(), goal, run);
            return outcome.add(converge(&mut world, run).await);
        }
        Operation::Resume(host) => {
            let hosts = vec![Departure::of(host, DrainPolicy::default())];
            let mut world =
                suspension::Suspension::new(cluster, fleet, hosts, suspension::Goal::Back, run);
            outcome.add(converge(&mut world, run).await);
            outcome.held_back = world.held_back();
            return;
        }
    };
    let hosts = operation.named_hosts();
    for part in cluster.subjects(operation.role()) {
        let mut world = rolling::Rolling::new(cluster, part, fleet, work, &hosts);
        outcome.add(converge(&mut world, run).await);
        if work == Work::Defragment && outcome.stopped.is_none() {
            match world.accept_writes(run).await {
                Ok(step) => outcome.steps.extend(step),
                Err(stopped) => outcome.stopped = Some(stopped),
            }
        }
        if outcome.stopped.is_some() {
            return;
        }
    }
}

/// Returns the error for a step whose host was not seen by the observation before it.
fn unobserved(host: &HostName) -> HostError {
    HostError::Unreachable { host: host.clone(), source: "the host was not observed".into() }
}
