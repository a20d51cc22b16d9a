//! The turn of this host while etcd accepts writes, under a lock in etcd.

use std::convert::Infallible;
use std::time::Duration;

use clients::etcd::{Api, LeaseId};
use formats::backup::{UnixSeconds, stamp};
use formats::defragmentation::{Decision, Obstacle, Occasion, Settings, Skip, WINDOW, decide};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::cluster::{Cluster, failed, observe};
use super::member::{Log, defragment, lock_host};
use crate::error::{AgentError, chain};
use crate::host::files::path_handle::Root;
use crate::host::system::clock;

/// Seconds after which the lock in etcd expires unless it is renewed.
const LEASE: i64 = 30;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The slot of the work that has no schedule. It precedes all others: any turn that etcd remembers counts for it, whatever the clocks
/// say, and a turn in it counts for no scheduled slot.
pub(super) const UNSCHEDULED: UnixSeconds = 0;

/// The work of this host on one occasion.
pub(super) struct Turn<'a> {
    root: &'a Root,
    settings: &'a Settings,
    occasion: Occasion,
    slot: UnixSeconds,
    /// The follower that the leader waits for, and the time since which it could have begun.
    awaited: Option<(String, UnixSeconds)>,
    /// The result of the present attempt.
    outcome: Outcome,
    pub(super) log: Log,
}

/// The result of an attempt to take a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Another attempt is needed.
    Pending,
    /// The member needs no defragmentation, cannot have one, or has failed in it.
    Over,
    Defragmented,
}

impl<'a> Turn<'a> {
    pub(super) fn in_slot(root: &'a Root, settings: &'a Settings, slot: UnixSeconds) -> Self {
        let occasion = Occasion::Slot(settings.policy.min_free_percent);
        let log = Log::new(format!("slot {}", stamp(slot)));
        Self { root, settings, occasion, slot, awaited: None, outcome: Outcome::Pending, log }
    }

    pub(super) fn near_quota(root: &'a Root, settings: &'a Settings) -> Self {
        let occasion = Occasion::NearQuota(settings.quota);
        let log = Log::new("near the quota".to_owned());
        Self { occasion, log, ..Self::in_slot(root, settings, UNSCHEDULED) }
    }

    /// Tries once to take the turn, and logs any error.
    pub(super) async fn attempt(&mut self) -> Outcome {
        self.outcome = Outcome::Pending;
        if let Err(error) = Box::pin(self.take()).await {
            self.awaited = None;
            self.log.note(&chain(&error));
        }
        self.outcome
    }

    /// Decides once without locks. If the member can be defragmented, takes the locks and decides again.
    async fn take(&mut self) -> Result<(), AgentError> {
        let mut cluster = self.observe(None).await?;
        let decision = self.decide(&mut cluster);
        if matches!(decision, Decision::Skip(_) | Decision::Wait(_)) {
            return self.perform(&decision, &cluster).await;
        }
        // The host's locks are taken only now, because an apply that finds them taken has to wait.
        let Some(_host_locks) = lock_host(self.root, self.settings)? else {
            cluster.facts.is_host_locked = true;
            let decision = self.decide(&mut cluster);
            return self.perform(&decision, &cluster).await;
        };
        let Some(lease) = cluster.own.take_turn(LEASE).await.map_err(failed)? else {
            cluster.facts.is_turn_taken = true;
            let decision = self.decide(&mut cluster);
            return self.perform(&decision, &cluster).await;
        };
        let result = tokio::select! {
            result = self.work(lease) => result,
            never = keep_alive(&cluster.voters, lease) => match never {},
        };
        // If this fails, the lease expires.
        let _ = cluster.own.revoke_lease(lease).await;
        result
    }

    /// Decides and acts under the locks.
    async fn work(&mut self, lease: LeaseId) -> Result<(), AgentError> {
        let mut cluster = self.observe(Some(lease)).await?;
        let decision = self.decide(&mut cluster);
        self.perform(&decision, &cluster).await
    }

    async fn observe(&self, lease: Option<LeaseId>) -> Result<Cluster, AgentError> {
        Box::pin(observe(self.root, self.settings, self.slot, lease)).await
    }

    fn decide(&self, cluster: &mut Cluster) -> Decision {
        cluster.facts.waited = self.awaited.as_ref().map_or(0, |it| clock::seconds() - it.1);
        decide(self.occasion, &cluster.facts)
    }

    async fn perform(&mut self, decision: &Decision, cluster: &Cluster) -> Result<(), AgentError> {
        self.log.note(&decision.to_string());
        let Cluster { facts, own, .. } = cluster;
        match decision {
            Decision::Wait(Obstacle::Follower(name)) => {
                if self.awaited.as_ref().is_none_or(|it| it.0 != *name) {
                    self.awaited = Some((name.clone(), clock::seconds()));
                }
            }
            Decision::Wait(_) => self.awaited = None,
            Decision::Skip(Skip::Done | Skip::NotNeeded(_) | Skip::FewMembers) => self.end(),
            Decision::Skip(Skip::NoRoom(_)) => {
                // The leader cannot see this host's disk, and would wait for its turn.
                own.record_turn(facts.own, self.slot, WINDOW).await.map_err(failed)?;
                self.end();
            }
            Decision::Defragment => {
                // The turn is recorded first, so that a defragmentation that fails or crashes is not repeated in this slot.
                own.record_turn(facts.own, self.slot, WINDOW).await.map_err(failed)?;
                self.end();
                defragment(own, &mut self.log).await?;
                self.outcome = Outcome::Defragmented;
            }
        }
        Ok(())
    }

    fn end(&mut self) {
        (self.outcome, self.awaited) = (Outcome::Over, None);
    }
}

/// Renews the lease forever. It asks every voter, because the member that is being defragmented may not answer.
async fn keep_alive(voters: &[Api], lease: LeaseId) -> Infallible {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        // One successful renewal is enough. Without any, the other hosts still wait until this member is healthy again.
        join_all(voters.iter().map(|it| it.renew_lease(lease))).await;
    }
}
