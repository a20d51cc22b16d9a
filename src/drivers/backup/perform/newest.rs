//! The copy of the newest snapshot from a host that leaves. No listing and no restore sees the snapshots that stay there.

use std::collections::BTreeSet;

use formats::backup::Manifest;
use host::{Feed, File, Host, HostError, Locked};
use planner::artifacts::Digest;

use crate::drivers::backup::{Backups, stored};
use crate::engine::FleetKey;

impl Backups<'_> {
    /// Copies the newest snapshot to a remaining host, if only one of the `leaving` hosts has it.
    pub(super) async fn keep_newest(
        &mut self,
        leaving: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        if self.run_config.store().is_some() {
            return Ok(());
        }
        let directory = self.run_config.directory();
        let mut snapshots =
            stored(self.fleet, &directory, self.run_config.selection()).await.snapshots;
        snapshots.retain(|(_, manifest)| !manifest.corrupt_alarm);
        let Some((holder, newest)) = snapshots.last() else { return Ok(()) };
        let remains = |(key, manifest): &(String, Manifest)| {
            !FleetKey::from(key).is_former() && newest.covers() <= manifest.covers()
        };
        if !leaving.contains(holder.as_str()) || snapshots.iter().any(remains) {
            return Ok(());
        }
        let mut remaining = self.observations.iter().filter(|(key, _)| !key.is_former());
        let Some((to, _)) = remaining.find(|(_, it)| it.directory_fault().is_none()) else {
            return Ok(());
        };
        let Some(from) = self.fleet.one(holder, async |_, host| Ok((*host).clone())).await? else {
            return Ok(());
        };
        self.fleet
            .one(to, async |_, host| copy(newest, &directory, &from, &host).await)
            .await
            .map(drop)
    }
}

/// Copies a snapshot to the same directory of another host. The manifest comes last, because it marks the snapshot as verified.
async fn copy(
    manifest: &Manifest,
    directory: &str,
    from: &Host,
    to: &Locked,
) -> Result<(), HostError> {
    let failed = |reason: String| HostError::Failed {
        host: to.name().clone(),
        call: format!("copy the snapshot {} from {}", manifest.name, from.name()),
        reason,
    };
    let digest = manifest.sha256.parse::<Digest>().map_err(|error| failed(error.to_string()))?;
    let content = manifest.print().map_err(|error| failed(error.to_string()))?.into_bytes();
    if to.names(directory).await?.is_empty() {
        to.make_directory(directory, 0o700, ("", ""), true).await?;
    }
    let data = format!("{directory}/{}", manifest.file());
    to.put_snapshot(
        &data,
        (digest.bytes(), manifest.size),
        Feed::There(from.clone(), data.clone()),
    )
    .await?;
    let path = format!("{directory}/{}", Manifest::file_name_of(&manifest.name));
    to.put(File { path, content, mode: 0o600, ..File::default() }).await.map(drop)
}
