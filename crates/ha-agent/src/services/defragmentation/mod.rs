//! The service that defragments this host's etcd member on a schedule (ADR 0027). `formats::defragmentation` makes the decisions.

mod cluster;

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use clients::etcd::{Api, LeaseId};
use formats::backup::{Schedule, UnixSeconds, stamp};
use formats::defragmentation::{Decision, Obstacle, Settings, Skip, WINDOW, decide};
use formats::service::AgentService;
use futures_util::future::join_all;
use tokio::time::sleep;

use self::cluster::{Cluster, failed, observe, status};
use super::daemon;
use crate::error::{AgentError, chain};
use crate::host::files::path_handle::Root;
use crate::host::log::log;
use crate::host::state::lock::{Asker, hold_for_service};
use crate::host::system::clock;

/// The maximum sleep in seconds. The clock is checked this often, because it may be adjusted or the machine suspended.
const MAX_SLEEP: UnixSeconds = 20;
/// The delay between two decisions while a slot is due.
const PAUSE: Duration = Duration::from_secs(2);
/// Seconds after which the lock in etcd expires unless it is renewed.
const LEASE: i64 = 30;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The holder of the host's locks, as an apply names it.
const CALLER: &str = "the scheduled defragmentation of etcd";

/// The work of this host in one slot.
struct Turn<'a> {
    root: &'a Root,
    settings: &'a Settings,
    slot: UnixSeconds,
    /// True once nothing is left to do in this slot.
    is_over: bool,
    /// The follower that the leader waits for, and the time since which it could have begun.
    awaited: Option<(String, UnixSeconds)>,
    /// The last logged line, kept so that a repeated decision or error is logged once.
    logged: String,
}

/// Runs the defragmentation service until the process is terminated.
pub(crate) fn run(settings: &Settings, root: Option<&Path>) -> io::Result<()> {
    let root = Root::open(root).map_err(io::Error::other)?;
    let schedule = Schedule::new(&settings.policy.schedule, &settings.policy.time_zone);
    let schedule = schedule.map_err(io::Error::other)?;
    daemon::run(&AgentService::DEFRAGMENTATION, Box::pin(follow(&root, settings, &schedule)))
}

async fn follow(root: &Root, settings: &Settings, schedule: &Schedule) {
    let due = || {
        let now = clock::seconds();
        schedule.last(now).filter(|slot| now - slot < WINDOW)
    };
    let mut finished = None;
    loop {
        if let Some(slot) = due().filter(|it| finished != Some(*it)) {
            let logged = String::new();
            let mut turn = Turn { root, settings, slot, is_over: false, awaited: None, logged };
            while !turn.is_over && due() == Some(slot) {
                if let Err(error) = Box::pin(turn.attempt()).await {
                    turn.awaited = None;
                    turn.log(&chain(&error));
                }
                sleep(PAUSE).await;
            }
            if !turn.is_over {
                turn.log("skipped: the member did not get its turn in time");
            }
            finished = Some(slot);
            continue;
        }
        let now = clock::seconds();
        let left = schedule.next(now).map_or(MAX_SLEEP, |it| (it - now).clamp(1, MAX_SLEEP));
        sleep(Duration::from_secs(left.unsigned_abs())).await;
    }
}

impl Turn<'_> {
    /// Decides once without locks. If the member can be defragmented, takes the locks and decides again.
    async fn attempt(&mut self) -> Result<(), AgentError> {
        let mut cluster = self.observe(None).await?;
        let decision = self.decide(&mut cluster);
        if matches!(decision, Decision::Skip(_) | Decision::Wait(_)) {
            return self.perform(&decision, &cluster).await;
        }
        // The host's locks are taken only now, because an apply that finds them taken has to wait.
        let Some(_host_locks) = self.lock_host()? else {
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
        decide(self.settings.policy.min_free_percent, &cluster.facts)
    }

    async fn perform(&mut self, decision: &Decision, cluster: &Cluster) -> Result<(), AgentError> {
        self.log(&decision.to_string());
        let Cluster { facts, own, .. } = cluster;
        match decision {
            Decision::Wait(Obstacle::Follower(name)) => {
                if self.awaited.as_ref().is_none_or(|it| it.0 != *name) {
                    self.awaited = Some((name.clone(), clock::seconds()));
                }
            }
            Decision::Wait(_) => self.awaited = None,
            Decision::Skip(Skip::Done | Skip::FewFreePages(_)) => self.is_over = true,
            Decision::Skip(Skip::NoRoom(_)) => {
                // The leader cannot see this host's disk, and would wait for its turn.
                own.record_turn(facts.own, self.slot, WINDOW).await.map_err(failed)?;
                self.is_over = true;
            }
            Decision::Defragment => {
                // The turn is recorded first, so that a defragmentation that fails or crashes is not repeated in this slot.
                own.record_turn(facts.own, self.slot, WINDOW).await.map_err(failed)?;
                self.is_over = true;
                self.defragment(own).await?;
            }
        }
        Ok(())
    }

    async fn defragment(&mut self, own: &Api) -> Result<(), AgentError> {
        let before = status(&own.status().await.map_err(failed)?).size;
        let began = clock::now();
        own.defragment().await.map_err(failed)?;
        let took = (clock::now() - began) / 1_000_000;
        let after = status(&own.status().await.map_err(failed)?).size;
        self.log(&format!("defragmented from {before} to {after} bytes in {took} ms"));
        Ok(())
    }

    /// Takes all locks of the host, which keeps an apply from restarting any member meanwhile. Returns `None` if one of them is held.
    fn lock_host(&self) -> Result<Option<Vec<File>>, AgentError> {
        let (caller, process) = (CALLER.to_owned(), std::process::id());
        let asker = Asker { caller, process, now: clock::now() };
        self.settings.locks.iter().map(|it| hold_for_service(self.root, it, &asker)).collect()
    }

    fn log(&mut self, text: &str) {
        if self.logged != text {
            log(&format!("slot {}: {text}", stamp(self.slot)));
            text.clone_into(&mut self.logged);
        }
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
