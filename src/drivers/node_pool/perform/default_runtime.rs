//! The default containerd of a new pool. An upstream release replaces the distribution's package if that is too old for Kubernetes.

use std::collections::BTreeSet;

use host::HostError;
use planner::node_pool::Files;
use planner::node_pool::runtime_support::DEFAULT_RELEASE;

use super::removal::runs_docker;
use crate::drivers::node_pool::Pool;
use crate::engine::{FleetKey, most_severe};

impl Pool<'_> {
    /// Installs the default release if the installed package is too old. If that installation fails, the pool keeps the package.
    pub(super) async fn choose_runtime(&mut self) -> Result<(), HostError> {
        if !self.config.may_choose_runtime {
            return Ok(());
        }
        self.observe_hosts().await;
        let keys: BTreeSet<FleetKey> = self.observations.keys().cloned().collect();
        let hosts = || self.observations.values();
        let has_started = hosts().any(|it| it.facts.files != Files::Absent);
        let is_too_old = hosts().any(|it| it.software.is_too_old_for(self.config.desired.version));
        let dockers = self.fleet.some(&keys, async |_, host| runs_docker(&host).await);
        let has_docker = most_severe(dockers.await)?.into_values().any(|runs| runs);
        if is_too_old && !has_started && !has_docker {
            self.use_release(Some(DEFAULT_RELEASE)).await;
            match self.install(&keys).await {
                Ok(()) => {}
                Err(error @ HostError::Failed { .. }) => {
                    tracing::warn!(%error, "keeping the package of containerd");
                    self.use_release(None).await;
                }
                Err(lost) => {
                    self.use_release(None).await;
                    return Err(lost);
                }
            }
        }
        self.config.may_choose_runtime = false;
        Ok(())
    }

    /// Adopts the choice of an interrupted creation, which has installed the release on all hosts.
    pub(in crate::drivers::node_pool) async fn keep_chosen_runtime(&mut self) {
        let hosts = || self.observations.values();
        let is_installed = hosts().all(|it| it.software.has_containerd_release(DEFAULT_RELEASE));
        if self.config.may_choose_runtime && hosts().next().is_some() && is_installed {
            self.config.may_choose_runtime = false;
            self.use_release(Some(DEFAULT_RELEASE)).await;
        }
    }

    async fn use_release(&mut self, version: Option<&str>) {
        self.config.settings.runtime.version = version.map(str::to_owned);
        let mut own = self.config.own.clone();
        own.applied.insert("default_containerd_version".to_owned(), version.into());
        self.config.own = own.with_short_records();
        self.observe_hosts().await;
    }
}
