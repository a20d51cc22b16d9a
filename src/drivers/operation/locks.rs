//! The locks of an operation. It waits for each of them, so that it follows a running apply instead of failing.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use host::{Host, HostError, Locked};

use super::{Cluster, Operation};
use crate::drivers::ownership::MAINTENANCE;
use crate::drivers::{backup, node_pool, seen};
use crate::engine::{ClusterLock, Fleet, FleetKey, LockWait, Run, Stopped};

/// The locks of one operation.
pub(super) struct Locks<'a> {
    cluster: &'a Cluster,
    /// The run, with the cluster's lock.
    pub(super) run: Run,
    /// The hosts that the operation may change. Their lock also keeps the defragmentation service away.
    pub(super) fleet: Fleet,
    /// The hosts whose kubelets or backups the operation may stop.
    whole_hosts: BTreeSet<String>,
    /// The locks of the node pools and backups on those hosts. Their runs do not take the cluster's lock.
    of_resources: Vec<Locked>,
}

/// A lock that another run holds.
struct Busy {
    /// The text that completes "waiting for".
    holder: String,
}

impl<'a> Locks<'a> {
    pub(super) fn new(cluster: &'a Cluster, operation: &Operation, run: Run) -> Self {
        let layer_hosts = cluster.layer_hosts();
        let mut lock = ClusterLock::new(
            Arc::clone(&cluster.hosts),
            cluster.targets(&layer_hosts).into_values(),
        );
        if matches!(operation, Operation::Maintain(_)) {
            lock = lock.for_maintenance();
        }
        let named = operation.named_hosts();
        let targets = cluster.targets(&(&layer_hosts | &named));
        Self {
            cluster,
            run: Run { lock: Some(Arc::new(lock)), ..run },
            fleet: Fleet::new(Arc::clone(&cluster.hosts), targets, MAINTENANCE),
            whole_hosts: if operation.role().is_none() { named } else { BTreeSet::new() },
            of_resources: Vec::new(),
        }
    }

    /// Waits until the operation holds all locks on the hosts that answer.
    pub(super) async fn take(&mut self) -> Result<(), Stopped> {
        let mut wait = LockWait::new(&self.run);
        loop {
            if let Some(lock) = &self.run.lock {
                lock.take(&self.run).await?;
            }
            let busy = match lock_resources(self.cluster, &self.whole_hosts).await {
                Ok(locks) => match self.fleet.lock(&BTreeSet::new(), self.run.by).await {
                    Ok(()) => {
                        self.of_resources = locks;
                        return Ok(());
                    }
                    Err(Stopped::Locked(error)) => {
                        release_all(locks).await;
                        Busy {
                            holder: format!(
                                "a maintenance or a defragmentation to end on {}",
                                error.host()
                            ),
                        }
                    }
                    Err(stopped) => return Err(stopped),
                },
                Err(busy) => busy,
            };
            // The holder may need the cluster's lock to finish. A released fleet cannot lock a host again after another run has.
            self.run.release_lock().await;
            self.fleet = self.fleet.with_lock(MAINTENANCE);
            wait.pause(busy.holder).await?;
        }
    }

    pub(super) async fn release(mut self) {
        release_all(self.of_resources).await;
        self.fleet.release().await;
        self.run.release_lock().await;
    }
}

/// Takes the locks of all node pools and backups on these hosts, or none of them. Hosts that do not answer are skipped.
async fn lock_resources(cluster: &Cluster, hosts: &BTreeSet<String>) -> Result<Vec<Locked>, Busy> {
    let answers = cluster
        .readers
        .observe_some(&hosts.iter().map(FleetKey::from).collect(), async |_, host| {
            try_lock_all(&host).await
        })
        .await;
    let mut locks = Vec::new();
    let mut first_busy = None;
    for attempt in seen(answers).into_values().flatten() {
        match attempt {
            Ok(locked) => locks.push(locked),
            Err(busy) => drop(first_busy.get_or_insert(busy)),
        }
    }
    let Some(busy) = first_busy else { return Ok(locks) };
    release_all(locks).await;
    Err(busy)
}

async fn try_lock_all(host: &Host) -> Result<Vec<Result<Locked, Busy>>, HostError> {
    let mut attempts = Vec::new();
    for record in host.records(&[]).await? {
        // A resource's lock has the name of its record. The names of journals have a dot.
        let kind = record.name.split_once('-').map(|(kind, _)| kind);
        if record.name.contains('.') || !matches!(kind, Some(node_pool::KIND | backup::KIND)) {
            continue;
        }
        attempts.push(host.try_lock(&record.name).await?.map_err(|holder| Busy {
            holder: format!(
                "the run of {}, which holds the lock {} on {}",
                holder.caller,
                record.name,
                host.name()
            ),
        }));
    }
    Ok(attempts)
}

async fn release_all(locks: Vec<Locked>) {
    // A lock that cannot be released ends with its connection.
    join_all(locks.into_iter().map(Locked::release)).await;
}
