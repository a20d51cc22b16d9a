//! The copy of the sealed recovery bundle in etcd, through which every snapshot contains its own keys (ADR 0018).

use std::collections::BTreeMap;
use std::time::Duration;

use clients::etcd::BundleEntry;
use formats::recovery::etcd_key;
use host::HostError;
use planner::control_plane::{ClusterWork, StoredBundle};
use planner::health::{About, Finding};
use planner::name::Name;
use tokio::time::timeout;

use crate::drivers::control_plane::perform::etcd_requests::ask_etcd;
use crate::drivers::control_plane::{ControlPlane, HostObservation, PostponedWork, RunConfig};
use crate::engine::{Fleet, FleetKey};

/// The time for which a refresh waits for etcd. The refresh of the etcd cluster reports members that do not answer.
const REFRESH_LIMIT: Duration = Duration::from_secs(5);

fn key(run_config: &RunConfig) -> String {
    etcd_key(run_config.desired.etcd_prefix.as_str(), run_config.desired.name.as_str())
}

/// Reads the bundle through the hosts of the etcd cluster. The error has the cause for each host.
pub(super) async fn read(etcd: &Fleet, run_config: &RunConfig) -> Result<BundleEntry, String> {
    let key = &key(run_config);
    ask_etcd(etcd, &run_config.etcd, |api| async move { api.recovery_bundle(key).await }).await
}

/// Returns the bundle that the planner copies to all nodes and to etcd.
fn current(observations: &BTreeMap<FleetKey, HostObservation>) -> Option<&str> {
    let nodes = observations.iter().filter(|(key, _)| !key.is_former());
    nodes.map(|(_, it)| it).find_map(HostObservation::bundle)
}

/// Returns a finding if etcd answers, and lacks the current bundle of the nodes.
pub async fn etcd_bundle_drift(
    etcd: &Fleet,
    run_config: &RunConfig,
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> Option<Finding> {
    let current = current(observations)?;
    let entry = timeout(REFRESH_LIMIT, read(etcd, run_config)).await.ok()?.ok()?;
    (entry.text.as_deref() != Some(current))
        .then(|| Finding::new("etcd lacks the current recovery bundle").about(About::EtcdBundle))
}

impl ControlPlane<'_> {
    /// Returns true if etcd has another bundle than the nodes, or may have one and has not been asked yet.
    pub(crate) fn is_etcd_bundle_outdated(&self) -> bool {
        match &self.etcd_bundle {
            Some(entry) => entry.text.as_deref() != current(&self.observations),
            // A restore may bring back a bundle that was removed.
            None => self.uses_bundle() || 0 < self.run_config.desired.etcd.generation,
        }
    }

    /// Returns true if a bundle is wanted, or if a node still has one.
    fn uses_bundle(&self) -> bool {
        !self.run_config.desired.recipients.is_empty()
            || self.observations.values().any(|it| *it.stored_bundle() != StoredBundle::Absent)
    }

    /// Reads the bundle in etcd. Call it only when the planner has nothing more urgent to do, because etcd may not answer until then.
    pub(crate) async fn observe_etcd_bundle(&mut self) {
        match read(self.etcd, &self.run_config).await {
            Ok(entry) => self.etcd_bundle = Some(entry),
            Err(cause) if self.uses_bundle() => self.postpone_etcd_bundle(&cause),
            Err(_) => self.etcd_bundle = Some(BundleEntry::default()),
        }
    }

    /// Stores the bundle of the node `from` in etcd, or removes the bundle. Postpones the work if etcd refuses.
    pub(crate) async fn update_etcd_bundle(
        &mut self,
        from: Option<&Name>,
    ) -> Result<(), HostError> {
        let node = from.and_then(|it| self.observations.get(it.as_str()));
        let text = node.and_then(HostObservation::bundle).map(str::to_owned);
        // The next observation reads the result.
        let seen = self.etcd_bundle.take().unwrap_or_default();
        if text.is_some() && seen.text.is_none() {
            self.require_snapshot().await?;
        }
        if let Err(cause) = self.write_etcd_bundle(&seen, text.as_ref()).await {
            self.postpone_etcd_bundle(&cause);
        }
        Ok(())
    }

    /// Removes the bundle for a destroy that deletes the keys. The destroy goes on if etcd does not answer.
    pub(crate) async fn purge_etcd_bundle(&self) {
        if !self.uses_bundle() {
            return;
        }
        let removed = match read(self.etcd, &self.run_config).await {
            Ok(seen) => self.write_etcd_bundle(&seen, None).await,
            Err(cause) => Err(cause),
        };
        if let Err(error) = removed {
            tracing::warn!(error, "cannot remove the recovery bundle from etcd");
        }
    }

    async fn write_etcd_bundle(
        &self,
        seen: &BundleEntry,
        text: Option<&String>,
    ) -> Result<(), String> {
        let key = &key(&self.run_config);
        self.ask_etcd(|api| async move { api.set_recovery_bundle(key, seen, text.cloned()).await })
            .await
    }

    fn postpone_etcd_bundle(&mut self, cause: &str) {
        let cause = format!("The request to etcd failed: {cause}");
        self.postpone(PostponedWork::new(ClusterWork::EtcdBundle, cause));
    }
}
