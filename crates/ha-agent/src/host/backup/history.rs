//! The snapshots that a backup keeps in its directory, within the limits of its retention and of the disk.

use std::sync::Arc;

use formats::backup::{
    Found, Manifest, NEWEST_KEPT, Schedule, Settings, UnixSeconds, expected_size, expendable,
    freeing, surplus, trusted_until, with_inherited,
};
use formats::size::Size;

use super::file_system::FileSystem;
use super::snapshot_dir::SnapshotDir;
use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::log::log;
use crate::host::system::clock;

/// The snapshots of one backup in one directory, while a new one is added.
pub(super) struct History {
    pub(super) root: Arc<Root>,
    pub(super) snapshot_dir: SnapshotDir,
    pub(super) settings: Settings,
    schedule: Schedule,
    /// The latest time that was covered before the new snapshot.
    covered: Option<UnixSeconds>,
    /// The size of the snapshots that were deleted before the new one was taken.
    freed: u64,
}

/// The effect of the disk's size on a history, after a new snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    /// The new snapshot has replaced one that the retention would have kept.
    Exhausted,
    /// The new snapshot has replaced none, but the disk has no room for a further one.
    Tight,
    /// The history can grow.
    Ample,
}

impl History {
    /// Opens the directory of these settings, and creates it if it is missing.
    pub(super) fn open(
        root: Arc<Root>,
        settings: Settings,
        schedule: Schedule,
        covered: Option<UnixSeconds>,
    ) -> Result<Self, AgentError> {
        let snapshot_dir =
            SnapshotDir::make(&root, &HostPath::parse(settings.directory.as_bytes())?)?;
        Ok(Self { root, snapshot_dir, settings, schedule, covered, freed: 0 })
    }

    /// Makes room for taking the snapshot `new` of a database with this size. `raw` is the directory of the uncompressed copy, unless
    /// that copy becomes the stored file.
    ///
    /// # Errors
    /// Fails without deleting a snapshot if the new one cannot fit.
    pub(super) fn make_room(
        &mut self,
        new: &Manifest,
        database: u64,
        raw: Option<&HostPath>,
    ) -> Result<(), AgentError> {
        self.snapshot_dir.remove_leftovers()?;
        let all = self.list()?;
        let stored = expected_size(&all, new.compression, database);
        let own = self.file_system(self.snapshot_dir.path(), database)?;
        let mut peak = stored;
        if let Some(raw) = raw {
            let other = self.file_system(raw, database)?;
            if other.is_same(&own) {
                peak = peak.saturating_add(database);
            } else if other.space.missing_for(database) != 0 {
                return Err(other.too_small_for(database));
            }
        }
        // Snapshots that wait for their upload cannot be replaced. An unscheduled one may be the one that gets them uploaded.
        let would_wait = self.settings.store.is_some() && new.slot.is_some();
        if would_wait && NEWEST_KEPT <= all.len() && !own.space.can_keep(stored) {
            return Err(AgentError::Refused(format!(
                "{} snapshots wait for their upload in {}, and its disk must keep {} free for other services",
                all.len(),
                self.settings.directory,
                Size(own.space.reserve)
            )));
        }
        let expendable = self.expendable(&all);
        let leaving = freeing(&expendable, own.space.missing_for(peak));
        self.freed = self.give_up(leaving.ok_or_else(|| own.too_small_for(peak))?)?;
        Ok(())
    }

    /// Removes the snapshots that exceed the retention, and those that the stored snapshot `new` has to replace.
    pub(super) fn trim(&self, new: &Manifest) -> Result<Room, AgentError> {
        let all = self.list()?;
        let mut expired = 0;
        for snapshot in surplus(&self.settings.retention, &self.schedule, &all, self.trusted()) {
            self.snapshot_dir.forget(snapshot)?;
            expired += snapshot.size();
        }
        let all = self.list()?;
        let space = self.file_system(self.snapshot_dir.path(), new.database_size)?.space;
        let expendable = self.expendable(&all);
        let replaced = self.give_up(space.replaced(&expendable, new.size, self.freed + expired))?;
        Ok(if self.freed + replaced != 0 {
            Room::Exhausted
        } else if space.can_keep(new.size) {
            Room::Ample
        } else {
            Room::Tight
        })
    }

    /// Deletes snapshots for lack of space, and returns their size.
    fn give_up(&self, snapshots: &[&Found]) -> Result<u64, AgentError> {
        for snapshot in snapshots {
            self.snapshot_dir.forget(snapshot)?;
            log(&format!("deleted {} to make room for a newer snapshot", snapshot.name));
        }
        Ok(snapshots.iter().map(|it| it.size()).sum())
    }

    fn expendable<'a>(&self, all: &'a [Found]) -> Vec<&'a Found> {
        // With a store, the directory has only the snapshots that wait for their upload.
        if self.settings.store.is_some() {
            return Vec::new();
        }
        expendable(&self.settings.retention, &self.schedule, all, self.trusted())
    }

    fn list(&self) -> Result<Vec<Found>, AgentError> {
        let of = self.settings.selection();
        Ok(with_inherited(self.snapshot_dir.list(&self.root, of.of_any_resource())?, of.resource))
    }

    fn trusted(&self) -> UnixSeconds {
        trusted_until(&self.schedule, self.covered, clock::seconds())
    }

    fn file_system(&self, path: &HostPath, database: u64) -> Result<FileSystem, AgentError> {
        FileSystem::measure(&self.root, &self.settings.cluster.name, path, database)
    }
}
