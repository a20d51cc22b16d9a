//! Retrieval of a snapshot from a backup directory or an object store, and its verification on a host.

use formats::backup::Manifest;
use host::HostError;

use super::Restore;
use super::notices::{LATEST, SKIPPED, now};
use super::selection::{Candidates, Location, Selected, Selection};
use super::verification::Verified;
use crate::drivers::backup::message;
use crate::engine::FleetKey;

/// The maximum number of snapshots that `latest` tries. Each attempt reads a whole snapshot.
const MAX_ATTEMPTS: usize = 10;

impl Restore<'_, '_> {
    /// Selects and verifies the snapshot with this name, or else the newest intact snapshot of the cluster.
    pub(super) async fn in_location(
        &mut self,
        location: Location<'_>,
        snapshot: Option<&str>,
    ) -> Result<Verified, HostError> {
        let own = self.cluster.run_config.desired.name.as_str();
        let cluster = self.requested.wanted.original(own).to_owned();
        let resource = self.requested.wanted.resource.as_deref();
        let selection = location.select(self.cluster.fleet, (&cluster, resource), snapshot).await;
        // The host that could list a store also downloads from it.
        let Selection { selected, through, .. } = selection.map_err(|why| self.failed(&why))?;
        match selected {
            Selected::Latest(candidates) => {
                self.newest_intact(location, through.as_ref(), &candidates).await
            }
            Selected::Named { place, manifest } => {
                self.listed(location, through.unwrap_or_else(|| FleetKey::from(&place)), &manifest)
                    .await
            }
            Selected::Unlisted(name) => self.unlisted(location, through, &name).await,
        }
    }

    /// Verifies the candidates from the newest to the oldest, until one is intact. Only damage is a reason to try an older one.
    async fn newest_intact(
        &mut self,
        location: Location<'_>,
        through: Option<&FleetKey>,
        candidates: &Candidates,
    ) -> Result<Verified, HostError> {
        let mut damaged = Vec::new();
        for (key, manifest) in candidates.verified.iter().take(MAX_ATTEMPTS) {
            let key = through.cloned().unwrap_or_else(|| key.into());
            let error = match self.listed(location, key, manifest).await {
                Ok(verified) => {
                    self.notify(LATEST, candidates.describe(manifest, now()));
                    let skipped = |(name, why): &(&str, String)| {
                        format!("The newer snapshot {name} is damaged and is skipped: {why}")
                    };
                    self.notify(SKIPPED, damaged.iter().map(skipped).collect());
                    return Ok(verified);
                }
                Err(error) => error,
            };
            let HostError::Damaged { reason: why, .. } = error else { return Err(error) };
            tracing::warn!(snapshot = manifest.name, reason = why, "the snapshot is damaged");
            damaged.push((manifest.name.as_str(), why));
        }
        let reasons: Vec<_> = damaged.iter().map(|(name, why)| format!("{name}: {why}")).collect();
        Err(self.failed(&format!(
            "every snapshot that was tried is damaged ({}). Name an intact one with `restore.snapshot` or `restore.file`",
            reasons.join("; ")
        )))
    }

    /// Verifies a snapshot that has a manifest on the host `key`, which downloads it first if it is in a store.
    async fn listed(
        &mut self,
        location: Location<'_>,
        key: FleetKey,
        manifest: &Manifest,
    ) -> Result<Verified, HostError> {
        let store = match location {
            Location::Directory(directory) => {
                let path = format!("{directory}/{}", manifest.file());
                return self.verify(key, &path, Some(manifest)).await;
            }
            Location::Store(store) => store,
        };
        let dir = self.staging_dir();
        let brought = self.cluster.fleet.one(&key, async |_, host| {
            host.fetch_backup(message(store), &manifest.name, &dir).await
        });
        let brought = brought.await.map(|_| format!("{dir}/{}", manifest.file()));
        let verified = self.verify_staged(key, brought, Some(manifest)).await?;
        self.downloaded = Some(manifest.clone());
        Ok(verified)
    }

    /// Verifies a file that has no manifest. `through` is the host that can read the store, if the location is one.
    async fn unlisted(
        &mut self,
        location: Location<'_>,
        through: Option<FleetKey>,
        name: &str,
    ) -> Result<Verified, HostError> {
        let missing = location.lacks(&format!("named {name}"));
        let store = match location {
            Location::Directory(directory) => {
                let verified = self.file_on_hosts(directory, name).await?;
                return verified
                    .ok_or_else(|| self.failed(&format!("{missing}, or a file of that name")));
            }
            Location::Store(store) => store,
        };
        let through = through.ok_or_else(|| self.failed(&missing))?;
        let dir = self.staging_dir();
        let brought = self
            .cluster
            .fleet
            .one(&through, async |_, host| host.fetch_object(message(store), name, &dir).await);
        let brought = match brought.await {
            Err(HostError::Failed { reason, .. }) => Err(self.failed(&format!(
                "{missing}. The download of an object with exactly that name failed: {reason}"
            ))),
            other => other.map(Option::unwrap_or_default),
        };
        self.verify_staged(through, brought, None).await
    }

    /// Verifies the file on each host that has it. Fails if two hosts have different snapshots under that name.
    async fn file_on_hosts(
        &mut self,
        directory: &str,
        name: &str,
    ) -> Result<Option<Verified>, HostError> {
        let listed = self.cluster.fleet.observe(async |_, host| host.names(directory).await).await;
        let mut holders = Vec::new();
        for (key, names) in listed {
            if names.is_ok_and(|all| all.iter().any(|it| it == name)) {
                holders.push(key);
            }
        }
        let (path, mut first) = (format!("{directory}/{name}"), None::<Verified>);
        for key in holders {
            let verified = self.verify(key, &path, None).await?;
            let Some(first) = &first else {
                first = Some(verified);
                continue;
            };
            if first.reply.digest != verified.reply.digest {
                return Err(self.failed(&format!(
                    "{} and {} have different snapshots named {name}. Rename the file that you want to restore, and set `restore.snapshot` to the new name",
                    first.key, verified.key
                )));
            }
        }
        Ok(first)
    }
}
