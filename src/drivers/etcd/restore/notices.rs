//! Warnings about the snapshot to restore, for the plan and for the apply.
#![expect(clippy::disallowed_methods, reason = "reads the clock for the age of a snapshot")]

use formats::backup::{Manifest, UnixSeconds, Upgrade};
use formats::consumers::Consumers;
use jiff::Timestamp;

use super::secrets::missing_keys;
use super::selection::age;
use super::{PlannedSnapshot, Restore};
use crate::drivers::journal::Journal as _;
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
pub(super) const UNREADABLE: &str = "Secrets in the snapshot need a key from the recovery bundle";
pub(super) const UNCERTAIN_KEYS: &str = "The keys of the Secrets in the snapshot cannot be checked";
pub(super) const UNENCRYPTED: &str = "Secrets in the snapshot are not encrypted";

pub(super) fn now() -> UnixSeconds {
    Timestamp::now().as_second()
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

impl PlannedSnapshot {
    /// Returns the paragraphs of each warning of the plan, with its title. `claim` identifies the cluster.
    pub async fn notices(self, fleet: &Fleet, claim: &Claim) -> Vec<(&'static str, Vec<String>)> {
        let Some(manifest) = &self.manifest else { return Vec::new() };
        let mut unreadable = Vec::new();
        if !manifest.encryption_keys.is_empty() && !self.is_cloned {
            let record = Consumers::name(claim);
            // A new host has no record.
            let known = fleet.observe(async |_, host| host.records(&[&record]).await).await;
            let known = known.into_values().flatten().filter_map(|it| Consumers::of(&it, claim));
            unreadable = missing_keys(manifest, &Consumers(known.flat_map(|it| it.0).collect()));
        }
        vec![
            (PLANNED_UPGRADE, before_upgrade(manifest)),
            (PLANNED_UNREADABLE, unreadable),
            (PLANNED_LATEST, self.latest),
        ]
    }
}
