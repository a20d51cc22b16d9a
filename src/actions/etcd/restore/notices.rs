//! Warnings about the snapshot to restore, for the plan and for the apply.
#![expect(clippy::disallowed_methods, reason = "reads the clock for the age of a snapshot")]

use std::time::SystemTime;

use formats::backup::{Manifest, UnixSeconds};
use formats::consumers::Consumers;
use host::check_local_file;

use super::local_file::manifest_of;
use super::secrets::missing_keys;
use super::selection::{Candidates, Location, named};
use super::{Restore, RestoreRequest, Source};
use crate::actions::host_state::Journal as _;
use crate::engine::Fleet;
use crate::engine::record::Claim;

// The plan and the apply use different titles, because Terraform shows only the first of several warnings with the same title.
const PLANNED_LATEST: &str = "The restore will use the newest verified snapshot";
const PLANNED_UNREADABLE: &str = "Secrets in the snapshot need a missing key";
pub(super) const LATEST: &str = "The restore chose the newest verified snapshot";
pub(super) const SKIPPED: &str = "The restore skipped a damaged snapshot";
pub(super) const UNREADABLE: &str = "Secrets in the snapshot cannot be decrypted";
pub(super) const UNCERTAIN_KEYS: &str = "The keys of the Secrets in the snapshot cannot be checked";
pub(super) const UNENCRYPTED: &str = "Secrets in the snapshot are not encrypted";
const UNAVAILABLE: &str = "The snapshot to restore is not available yet";

pub(super) fn now() -> UnixSeconds {
    time::OffsetDateTime::from(SystemTime::now()).unix_timestamp()
}

impl Restore<'_, '_> {
    /// Adds paragraphs to the warning with this title. They are also logged at once, because Terraform shows warnings only when the
    /// apply has ended.
    pub(super) fn notify(&mut self, title: &'static str, lines: Vec<String>) {
        for line in lines {
            tracing::warn!("{line}");
            self.notices.entry(title).or_default().push(line);
        }
    }
}

impl RestoreRequest {
    /// Looks up the snapshot for a plan, without locking a host or reading the snapshot's data. Returns the paragraphs of each warning
    /// with its title. `claim` identifies the cluster.
    pub async fn preview(&self, fleet: &Fleet, claim: &Claim) -> Vec<(&'static str, Vec<String>)> {
        let (manifest, latest) = match self.look_up(fleet, &claim.name).await {
            Ok(found) => found,
            Err(why) => {
                let source = &self.wanted.source;
                let line = format!(
                    "The plan could not find {source}: {why}. The apply looks again, and stops before any change if the problem remains"
                );
                return vec![(UNAVAILABLE, vec![line])];
            }
        };
        let mut unreadable = Vec::new();
        if let Some(manifest) = manifest.filter(|it| !it.encryption_keys.is_empty()) {
            let record = Consumers::name(claim);
            let records = fleet.first(async |_, host| host.records(&[&record]).await).await;
            let known = records.ok().and_then(|it| Consumers::of(&it, claim));
            unreadable = missing_keys(&manifest, &known.unwrap_or_default());
        }
        vec![(PLANNED_LATEST, latest), (PLANNED_UNREADABLE, unreadable)]
    }

    /// Returns the manifest of the snapshot if it has one, and the description of `latest` if the snapshot is not named.
    pub(super) async fn look_up(
        &self,
        fleet: &Fleet,
        cluster: &str,
    ) -> Result<(Option<Manifest>, Vec<String>), String> {
        let (location, snapshot) = match &self.source {
            Source::Survivor => return Ok((None, Vec::new())),
            Source::File(path) => {
                check_local_file(path).await.map_err(|it| it.to_string())?;
                return Ok((manifest_of(path).await?, Vec::new()));
            }
            Source::Directory { path, snapshot } => (Location::Directory(path), snapshot),
            Source::Store { store, snapshot } => (Location::Store(store), snapshot),
        };
        let found = location.list(fleet, cluster, snapshot.as_deref()).await?;
        if let Some(name) = snapshot {
            return Ok((named(found, name)?.map(|it| it.1), Vec::new()));
        }
        let candidates = Candidates::of(found, location, cluster, self.wanted.resource.as_deref())?;
        let newest = candidates.verified.first().map(|it| it.1.clone());
        let lines = newest.as_ref().map(|it| candidates.describe(it, now()));
        Ok((newest, lines.unwrap_or_default()))
    }
}
