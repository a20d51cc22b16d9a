//! One host of a fleet: its lock, and what the run has learned about whether it answers.
#![expect(
    clippy::disallowed_methods,
    reason = "remembers for how long a host has been unreachable"
)]

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use host::{Host, HostError, Hosts, Lease, Locked, WaitPolicy};
use planner::health::Unusable;
use tokio::time::Instant;
use tracing::{info, warn};

use super::failures::chain;
use super::gather::Ask;
use super::last_logged::LastLogged;
use super::{Failures, FleetKey, unusable};

/// Time for which a run keeps regarding a host as unreachable before it asks the connection pool again.
pub(super) const RECONNECT_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Member {
    key: FleetKey,
    pub(super) failures: Failures,
    pub(super) lease: Lease,
    /// True if the last attempt to lock the host succeeded. If such a host disappears, it may be rebooting, so the run waits for it for
    /// the boot timeout of its connection.
    pub(super) is_expected: bool,
    /// The time and the failure of the last connection attempt, if the host was unreachable.
    unreachable: Mutex<Option<(Instant, Unusable)>>,
    /// The reason why the run treats the host as unreachable, whether or not it answers.
    pub(super) set_aside: Option<Unusable>,
    /// The last logged error of [`super::Fleet::each`], other than an unreachable host.
    observation_error: LastLogged,
    /// The SSH host key that was verified during a call without a lock.
    pub(super) host_key: OnceLock<String>,
}

impl Member {
    pub(super) fn new(key: FleetKey, failures: Failures, lease: Lease) -> Self {
        Self {
            key,
            failures,
            lease,
            is_expected: false,
            unreachable: Mutex::default(),
            set_aside: None,
            observation_error: LastLogged::default(),
            host_key: OnceLock::new(),
        }
    }

    fn wait_policy(&self) -> WaitPolicy {
        if !self.is_expected {
            return WaitPolicy::Once;
        }
        WaitPolicy::Boot(Instant::now() + self.lease.target().boot_wait())
    }

    /// Calls `ask` under this run's lock.
    pub(super) async fn ask<T>(&mut self, ask: &Ask<'_, Locked, T>) -> Result<T, HostError> {
        let host = self.locked(self.wait_policy()).await?;
        ask(self.key.clone(), host).await
    }

    /// Calls `ask` without a lock.
    pub(super) async fn ask_unlocked<T>(
        &self,
        hosts: &Hosts,
        ask: &Ask<'_, Host, T>,
    ) -> Result<T, HostError> {
        let host = self.connect_to_read(hosts).await?;
        ask(self.key.clone(), host).await
    }

    #[boxed]
    async fn connect_to_read(&self, hosts: &Hosts) -> Result<Host, HostError> {
        self.fail_if_recently_unreachable()?;
        let host = hosts.connect_to_read(self.lease.target()).await;
        self.remember(&host);
        let host = host?;
        if let Some(shown) = host.key() {
            self.host_key.get_or_init(|| shown.to_owned());
        }
        Ok(host)
    }

    #[boxed]
    pub(super) async fn locked(&mut self, wait_policy: WaitPolicy) -> Result<Locked, HostError> {
        if wait_policy == WaitPolicy::Once || self.set_aside.is_some() {
            self.fail_if_recently_unreachable()?;
        }
        let locked = self.lease.locked(wait_policy).await;
        self.is_expected = locked.is_ok();
        self.remember(&locked);
        locked
    }

    /// Fails if the host is set aside, or was found unreachable less than `RECONNECT_DELAY` ago.
    pub(super) fn fail_if_recently_unreachable(&self) -> Result<(), HostError> {
        let recent =
            self.unreachable().clone().filter(|(since, _)| since.elapsed() < RECONNECT_DELAY);
        let Some(reason) = self.set_aside.clone().or(recent.map(|(_, reason)| reason)) else {
            return Ok(());
        };
        Err(HostError::Unreachable {
            host: self.lease.target().name.clone(),
            source: reason.into(),
        })
    }

    /// Stores the outcome of a connection attempt. Logs only changes: the host became unreachable, its error changed, or it answers again.
    fn remember<T>(&self, tried: &Result<T, HostError>) {
        let error = tried.as_ref().err().filter(|it| matches!(it, HostError::Unreachable { .. }));
        self.failures.note(&self.key, error);
        let error = error.map(unusable);
        let mut unreachable = self.unreachable();
        if unreachable.as_ref().map(|(_, previous)| previous) != error.as_ref() {
            let host = &self.lease.target().name;
            if let Some(error) = &error {
                warn!(%host, %error, "the host is unreachable");
            } else {
                info!(%host, "the host is reachable again");
            }
        }
        *unreachable = error.map(|it| (Instant::now(), it));
    }

    /// Stores the outcome of an observation. Logs its error, unless the previous observation failed in the same way or the host is
    /// unreachable.
    pub(super) fn note_observation(&mut self, error: Option<&HostError>) {
        self.failures.note(&self.key, error);
        match error {
            None => self.observation_error.clear(),
            Some(HostError::Unreachable { .. }) => {}
            Some(error) => {
                let text = chain(error);
                if self.observation_error.update(&text) {
                    warn!(host = %error.host(), error = text, "could not observe the host");
                }
            }
        }
    }

    fn unreachable(&self) -> MutexGuard<'_, Option<(Instant, Unusable)>> {
        self.unreachable.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
