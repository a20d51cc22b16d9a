//! Warnings about the snapshot to restore, for the plan and for the apply.
#![expect(clippy::disallowed_methods, reason = "reads the clock for the age of a snapshot")]

use std::time::SystemTime;

use formats::backup::{Manifest, UnixSeconds, Upgrade};
use formats::consumers::Consumers;
use host::check_local_file;

use super::local_file::manifest_of;
use super::secrets::missing_keys;
use super::selection::{Candidates, Location, age, named};
use super::{Restore, RestoreRequest, Source};
use crate::actions::host_state::Journal as _;
use crate::engine::Fleet;
use crate::engine::record::Claim;

// The plan and the apply use different titles, because Terraform shows only the first of several warnings with the same title.
const PLANNED_LATEST: &str = "The restore will use the newest verified snapshot";
const PLANNED_UNREADABLE: &str = "Secrets in the snapshot need a missing key";
const PLANNED_UPGRADE: &str = "The restore will undo an upgrade of Kubernetes";
pub(super) const HOLDS_API_SERVERS: &str =
    "The restore used the snapshot from before an upgrade of Kubernetes";
pub(super) const LATEST: &str = "The restore chose the newest verified snapshot";
pub(super) const SKIPPED: &str = "The restore skipped a damaged snapshot";
pub(super) const UNREADABLE: &str = "Secrets in the snapshot cannot be decrypted";
pub(super) const UNCERTAIN_KEYS: &str = "The keys of the Secrets in the snapshot cannot be checked";
pub(super) const UNENCRYPTED: &str = "Secrets in the snapshot are not encrypted";
const UNAVAILABLE: &str = "The snapshot to restore is not available yet";

pub(super) fn now() -> UnixSeconds {
    time::OffsetDateTime::from(SystemTime::now()).unix_timestamp()
}

/// Describes a snapshot that was taken before an upgrade of Kubernetes.
pub(super) fn before_upgrade(manifest: &Manifest) -> Vec<String> {
    let age = age(now().saturating_sub(manifest.taken));
    let line = |Upgrade { control_plane, from_minor }: &Upgrade| {
        format!(
            "The snapshot {} was taken {age} ago, before the control plane {control_plane:?} left Kubernetes 1.{from_minor}. API servers of a later version stay stopped until the apply of that control plane, which starts them with its configured `version`",
            manifest.name
        )
    };
    manifest.before_upgrade.iter().map(line).collect()
}

/// The result of looking up a snapshot for a plan.
#[derive(Debug)]
pub struct Preview {
    /// The paragraphs of each warning, with its title.
    pub notices: Vec<(&'static str, Vec<String>)>,
    /// True if the plan has found the data to restore.
    pub is_found: bool,
    /// The upgrade of Kubernetes before which the snapshot was taken.
    pub upgrade: Option<Upgrade>,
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
    /// Looks up the snapshot for a plan, without locking a host or reading the snapshot's data. `claim` identifies the cluster.
    pub async fn preview(&self, fleet: &Fleet, claim: &Claim) -> Preview {
        let (manifest, latest) = match self.look_up(fleet, &claim.name).await {
            Ok(found) => found,
            Err(why) => {
                let source = &self.wanted.source;
                let line = format!(
                    "The plan could not find {source}: {why}. The apply looks again, and stops before any change if the problem remains"
                );
                return Preview {
                    notices: vec![(UNAVAILABLE, vec![line])],
                    is_found: false,
                    upgrade: None,
                };
            }
        };
        let mut unreadable = Vec::new();
        if let Some(manifest) = manifest.as_ref().filter(|it| !it.encryption_keys.is_empty()) {
            let record = Consumers::name(claim);
            let records = fleet.first(async |_, host| host.records(&[&record]).await).await;
            let known = records.ok().and_then(|it| Consumers::of(&it, claim));
            unreadable = missing_keys(manifest, &known.unwrap_or_default());
        }
        let undone = manifest.as_ref().map(before_upgrade).unwrap_or_default();
        let notices = vec![
            (PLANNED_LATEST, latest),
            (PLANNED_UPGRADE, undone),
            (PLANNED_UNREADABLE, unreadable),
        ];
        Preview { notices, is_found: true, upgrade: manifest.and_then(|it| it.before_upgrade) }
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
        let resource = self.wanted.resource.as_deref();
        let (found, snapshot) =
            location.search(fleet, (cluster, resource), snapshot.as_deref()).await?;
        if let Some(name) = &snapshot {
            return Ok((named(found, name)?.map(|it| it.1), Vec::new()));
        }
        let candidates = Candidates::of(found, location, cluster, resource)?;
        let newest = candidates.verified.first().map(|it| it.1.clone());
        let lines = newest.as_ref().map(|it| candidates.describe(it, now()));
        Ok((newest, lines.unwrap_or_default()))
    }
}
