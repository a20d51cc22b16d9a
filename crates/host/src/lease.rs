//! A lock on a host that lasts for a whole run and is reacquired after a lost connection.
#![expect(clippy::disallowed_methods, reason = "waits for the lock of a connection that was lost")]

use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::locked::Asked;
use super::messages::Holder;
use super::{Host, HostError, Hosts, Locked, Target, WaitPolicy};

/// Maximum wait for the agent of a lost connection to release its lock. That agent finishes its step and exits, which it begins at the
/// latest 30 s after the last heartbeat.
const LOCK_WAIT: Duration = Duration::from_secs(40);
const PAUSE: Duration = Duration::from_millis(250);

/// A run's lock on one host, with the generation that lets the run reacquire it.
#[derive(Debug)]
pub struct Lease {
    hosts: Arc<Hosts>,
    target: Target,
    lock: String,
    generation: u64,
    held: Option<Locked>,
}

impl Lease {
    /// Creates a lease for a new run, without connecting or locking yet.
    pub fn new(hosts: Arc<Hosts>, target: Target, lock: String) -> Self {
        Self { hosts, target, lock, generation: 0, held: None }
    }

    /// Returns the host that this lease is for.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Returns the verified host key, or `None` if the host is not locked or has no key.
    pub fn host_key(&self) -> Option<String> {
        self.held.as_ref()?.key().map(str::to_owned)
    }

    /// Returns the host, locked by this run, connecting and locking as needed. An agent that has lost its client, whether of this run or
    /// another, keeps the lock until its current step ends; this method waits for that.
    ///
    /// # Errors
    /// Fails if the host is unreachable, or if another run holds the lock or has held it since this run first acquired it.
    #[boxed]
    pub async fn locked(&mut self, wait_policy: WaitPolicy) -> Result<Locked, HostError> {
        let host = self.hosts.connect(&self.target, wait_policy).await?;
        if let Some(held) = self.held.as_ref().filter(|it| it.is_same(&host)) {
            return Ok(held.clone());
        }
        let held = match self.lock(&host).await {
            // The connection had already been lost unnoticed, together with its locks. Reconnect once.
            Err(error) if error.is_transient() => {
                let host = self.hosts.connect(&self.target, wait_policy).await?;
                self.lock(&host).await?
            }
            asked => asked?,
        };
        self.generation = held.generation();
        Ok(self.held.insert(held).clone())
    }

    async fn lock(&self, host: &Host) -> Result<Locked, HostError> {
        let until = Instant::now() + LOCK_WAIT;
        // The holder may be this run's previous agent, which has not yet noticed that its connection is lost.
        let is_ours =
            |holder: &Holder| self.generation != 0 && holder.caller == self.hosts.caller();
        loop {
            match host.ask_lock(&self.lock, self.generation).await? {
                Asked::Held(locked) => return Ok(locked),
                Asked::Taken(holder)
                    if (holder.ending || is_ours(&holder)) && Instant::now() < until =>
                {
                    debug!(host = %host.name(), holder = holder.caller, "waiting for the lock holder to finish its step");
                    sleep(PAUSE).await;
                }
                _ => return host.lock(&self.lock, self.generation).await,
            }
        }
    }

    /// Releases the lock. Errors are only logged, because a lost connection releases the lock anyway.
    #[boxed]
    pub async fn release(&mut self) {
        if let Some(held) = self.held.take()
            && let Err(error) = held.release().await
        {
            debug!(%error, "could not release the lock; it is released when the connection closes");
        }
    }
}
