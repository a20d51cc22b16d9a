//! The disk space that snapshots may take, and the choice of the snapshots that make room for a new one.

use super::listing::{Found, surplus};
use super::manifest::Compression;
use super::retention::Retention;
use super::schedule::{Schedule, UnixSeconds};
use crate::size::NEARLY_FULL_PERCENT;

/// The space that a snapshot leaves free on any disk. etcd allocates WAL files of this size (`SegmentSizeBytes`).
pub const SPARE: u64 = 64 << 20;

/// The space by which the WAL of a member grows in normal use. It begins with two files, and keeps five and a spare one.
const WAL_GROWTH: u64 = 4 * SPARE;

/// The most demanding other user of a file system that holds snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Neighbour {
    /// The host's etcd member. A kubelet may use the file system too.
    Etcd {
        /// The member's quota in bytes.
        quota: u64,
    },
    /// A kubelet or containerd, whether or not it is installed yet.
    Kubelet,
    /// None of them, as on a share or on a disk for backups.
    Nobody,
}

/// The free space of a file system, and the part of it that snapshots must leave to others. All values are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The free space.
    pub available: u64,
    /// The free space at which the history of snapshots stops growing.
    pub reserve: u64,
    /// The free space that must remain even while a snapshot is written.
    pub minimum: u64,
}

impl Space {
    /// Returns the space of a file system with these `used` and `available` bytes. `database` is the size of the member's database.
    pub fn of(used: u64, available: u64, neighbour: Neighbour, database: u64) -> Self {
        // A fuller disk is reported as nearly full. This margin also covers the kubelet's defaults, which evict pods at 10 % and 15 %.
        let margin = used.saturating_add(available) / 100 * u64::from(100 - NEARLY_FULL_PERCENT);
        match neighbour {
            Neighbour::Etcd { quota } => {
                let growth = quota.saturating_sub(database);
                // A defragmentation copies the live data, which may be as large as the quota.
                let reserve = margin + growth + quota + WAL_GROWTH;
                Self { available, reserve, minimum: WAL_GROWTH }
            }
            // The next snapshot needs room for an uncompressed copy of the database.
            Neighbour::Kubelet => Self { available, reserve: margin + database, minimum: SPARE },
            Neighbour::Nobody => Self { available, reserve: SPARE, minimum: SPARE },
        }
    }

    /// Returns how much must be freed before `bytes` can be written.
    pub fn missing_for(&self, bytes: u64) -> u64 {
        bytes.saturating_add(self.minimum).saturating_sub(self.available)
    }

    /// Returns true if `bytes` can be kept without using the reserve.
    pub fn can_keep(&self, bytes: u64) -> bool {
        self.reserve.saturating_add(bytes) <= self.available
    }

    /// Returns the snapshots that a new one of `size` bytes replaces, once it is stored. `freed` bytes were already deleted for it.
    pub fn replaced<'a, 'b>(
        &self,
        expendable: &'a [&'b Found],
        size: u64,
        freed: u64,
    ) -> &'a [&'b Found] {
        let shortage = self.reserve.saturating_sub(self.available);
        let added = size.saturating_sub(freed);
        if shortage <= added {
            return freeing(expendable, shortage).unwrap_or(expendable);
        }
        // Other files have taken part of the reserve. Round down here: otherwise each snapshot that is slightly larger than the oldest
        // would replace two, until the history is gone.
        let fitting = totals(expendable).take_while(|total| *total <= added).count();
        let least = usize::from(freed == 0);
        &expendable[..fitting.max(least).min(expendable.len())]
    }
}

/// Returns the first snapshots that together free at least `bytes`, or `None` if all of them free less.
pub fn freeing<'a, 'b>(expendable: &'a [&'b Found], bytes: u64) -> Option<&'a [&'b Found]> {
    if bytes == 0 {
        return Some(&[]);
    }
    let last = totals(expendable).position(|total| bytes <= total)?;
    Some(&expendable[..=last])
}

/// Returns the size of the first snapshot, that of the first two, and so on.
fn totals(snapshots: &[&Found]) -> impl Iterator<Item = u64> {
    snapshots.iter().scan(0, |total, snapshot| {
        *total += snapshot.size();
        Some(*total)
    })
}

/// Returns the snapshots that may make room for a new one, in the order of their deletion: the hourly ones before the daily ones and so
/// on, and the oldest of each kind first. The three newest are left out, and so are those from before an upgrade.
///
/// `all` is ordered by name. `trusted_until` is that of [`surplus`].
pub fn expendable<'a>(
    retention: &Retention,
    schedule: &Schedule,
    all: &'a [Found],
    trusted_until: UnixSeconds,
) -> Vec<&'a Found> {
    let from_daily = Retention { last: 0, hourly: 0, ..*retention };
    let from_weekly = Retention { daily: 0, ..from_daily };
    let from_monthly = Retention { weekly: 0, ..from_weekly };
    let mut found: Vec<&Found> = Vec::new();
    for shorter in [*retention, from_daily, from_weekly, from_monthly, Retention::default()] {
        for snapshot in surplus(&shorter, schedule, all, trusted_until) {
            let precedes_upgrade =
                snapshot.manifest.as_ref().is_ok_and(|it| it.before_upgrade.is_some());
            if !precedes_upgrade && found.iter().all(|it| it.name != snapshot.name) {
                found.push(snapshot);
            }
        }
    }
    // Damaged snapshots and those of a corrupt cluster go before any good one.
    found.sort_by_key(|it| it.manifest.as_ref().is_ok_and(|manifest| !manifest.corrupt_alarm));
    found
}

/// Estimates the stored size of a new snapshot from that of the newest one. Without such a snapshot, it assumes no gain.
pub fn expected_size(all: &[Found], compression: Compression, database: u64) -> u64 {
    let mut manifests = all.iter().filter_map(|it| it.manifest.as_ref().ok());
    let Some(newest) = manifests.rfind(|it| it.compression == compression) else { return database };
    let scaled =
        u128::from(database) * u128::from(newest.size) / u128::from(newest.database_size.max(1));
    u64::try_from(scaled).unwrap_or(database)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{Manifest, Upgrade};

    const MIB: u64 = 1 << 20;
    const HOUR: UnixSeconds = 3600;

    fn snapshot(hour: UnixSeconds, size: u64) -> Found {
        let manifest = Ok(Manifest { taken: hour * HOUR, size, ..Manifest::empty() });
        let files = [("data".to_owned(), size)].into();
        Found { name: format!("{hour:03}"), files, resource: None, manifest }
    }

    fn hours(snapshots: &[&Found]) -> Vec<UnixSeconds> {
        snapshots.iter().map(|it| it.name.parse().unwrap()).collect()
    }

    fn expendable_hours(all: &[Found]) -> Vec<UnixSeconds> {
        let schedule = Schedule::new("0 * * * *", "UTC").unwrap();
        let retention = Retention { last: 24, daily: 7, ..Retention::default() };
        hours(&expendable(&retention, &schedule, all, 100 * HOUR))
    }

    #[test]
    fn reserves_room_for_quota_defragmentation_and_kubelet() {
        let space = |neighbour| {
            let space = Space::of(200 * MIB, 1000 * MIB, neighbour, 60 * MIB);
            [space.reserve / MIB, space.minimum / MIB]
        };
        assert_eq!(space(Neighbour::Etcd { quota: 256 * MIB }), [240 + 196 + 256 + 256, 256]);
        assert_eq!(space(Neighbour::Kubelet), [240 + 60, 64]);
        assert_eq!(space(Neighbour::Nobody), [64, 64]);
    }

    #[test]
    fn gives_up_hourly_snapshots_before_daily_ones() {
        // The hours 23 and 47 end their days.
        let mut all = [23, 45, 46, 47, 48, 49, 50, 51, 52].map(|hour| snapshot(hour, 1));
        assert_eq!(expendable_hours(&all), [45, 46, 48, 49, 23, 47]);
        assert_eq!(expendable_hours(&all[6..]), [0; 0]);

        for index in [1, 4] {
            let upgrade = Upgrade { control_plane: "prod".to_owned(), from_minor: 36 };
            all[index].manifest.as_mut().unwrap().before_upgrade = Some(upgrade);
        }
        assert_eq!(expendable_hours(&all), [46, 49, 23, 47]);
    }

    #[test]
    fn spares_three_good_snapshots_during_alarm() {
        let mut all = [1, 2, 3, 4, 5, 6, 7, 8].map(|hour| snapshot(hour, 1));
        for corrupt in &mut all[4..] {
            corrupt.manifest.as_mut().unwrap().corrupt_alarm = true;
        }
        assert_eq!(expendable_hours(&all), [5, 1]);
    }

    #[test]
    fn replaces_no_more_than_new_snapshot_needs() {
        let all = [1, 2, 3, 4].map(|hour| snapshot(hour, 60));
        let all: Vec<_> = all.iter().collect();
        let replaced = |shortage: u64, size, freed| {
            let space = Space { available: 1000, reserve: 1000 + shortage, minimum: 0 };
            space.replaced(&all, size, freed).len()
        };
        assert_eq!(replaced(0, 61, 0), 0);
        assert_eq!(replaced(1, 61, 0), 1);
        assert_eq!(replaced(61, 61, 0), 2);
        assert_eq!(replaced(500, 500, 0), 4);
        // Other files have taken the reserve.
        assert_eq!(replaced(900, 61, 0), 1);
        assert_eq!(replaced(900, 10, 0), 1);
        assert_eq!(replaced(900, 130, 0), 2);
        assert_eq!(replaced(900, 61, 60), 0);

        assert_eq!(freeing(&all, 61).map(hours), Some(vec![1, 2]));
        assert_eq!(freeing(&all, 241), None);
    }

    #[test]
    fn expects_compression_of_newest_snapshot() {
        let mut all = [snapshot(1, 50), snapshot(2, 10)];
        for it in &mut all {
            it.manifest.as_mut().unwrap().database_size = 100;
        }
        assert_eq!(expected_size(&all, Compression::Zstd, 300), 30);
        assert_eq!(expected_size(&all, Compression::None, 300), 300);
    }
}
