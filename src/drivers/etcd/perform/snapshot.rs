//! Snapshots of a member's data, saved on its host before an irreversible step.

use std::net::SocketAddr;

use host::HostError;
use host::messages::SaveSnapshotRequest;
use planner::etcd::{Name, snapshots};

use crate::drivers::etcd::EtcdCluster;
use crate::drivers::etcd_client::SERVER;
use crate::engine::FleetKey;

/// The number of snapshots to keep. Older ones are deleted.
const KEPT_SNAPSHOTS: u32 = 2;

impl EtcdCluster<'_> {
    /// Saves a snapshot on each host in turn, so that only one member is busy at a time.
    pub(crate) async fn snapshot(&mut self, hosts: &[Name]) -> Result<(), HostError> {
        for host in hosts {
            self.snapshot_on(host).await?;
        }
        Ok(())
    }

    async fn snapshot_on(&mut self, from: &Name) -> Result<(), HostError> {
        let status = self.status_on(&FleetKey::current(from))?;
        // The snapshot has this revision or a later one.
        let (cluster, revision) = (&self.run_config.desired.name, status.revision);
        let name = format!("{cluster}-{}-revision-{revision}", status.version);
        let directory = snapshots(cluster);
        self.save_snapshot_on(
            &FleetKey::current(from),
            (&directory, &name),
            (revision, KEPT_SNAPSHOTS),
        )
        .await
    }

    /// Saves a snapshot of the member on its own host. The snapshot must have at least `revision`. Only the newest `keep` snapshots stay
    /// in `directory`.
    pub(crate) async fn save_snapshot_on(
        &mut self,
        key: &FleetKey,
        (directory, name): (&str, &str),
        (revision, keep): (u64, u32),
    ) -> Result<(), HostError> {
        let (layouts, observations, desired) =
            (&self.layouts, &self.observations, &self.run_config.desired);
        let saved = self.fleet.one(key, async |key, host| {
            let layout = &layouts[&key];
            let address = observations[&key].listen_address().unwrap_or(layout.placement.address);
            let request = SaveSnapshotRequest {
                member: SocketAddr::new(address, desired.ports.client).to_string(),
                ca: layout.certificate("ca").into(),
                certificate: layout.certificate(SERVER).into(),
                key: layout.key(SERVER).into(),
                directory: directory.to_owned().into(),
                name: name.to_owned(),
                keep,
                revision,
                ..SaveSnapshotRequest::default()
            };
            host.save_snapshot(request).await
        });
        if let Some(saved) = saved.await? {
            let path = String::from_utf8_lossy(&saved.path);
            tracing::info!(host = %key, %path, size = saved.size, revision = saved.revision, "saved and verified a snapshot");
        }
        Ok(())
    }
}
