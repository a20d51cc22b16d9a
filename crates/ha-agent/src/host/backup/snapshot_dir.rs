//! The local backup directory, which holds snapshots and their manifests.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use agent_api::Record;
use formats::backup::{
    DirectoryFault, Found, MAX_MANIFEST, Manifest, Selection, Settings, disk_record, own, together,
};
use formats::disk::Disk;
use rustix::fs::{AtFlags, Mode, OFlags, openat, statat, unlinkat};
use rustix::io::Errno;

use super::blocking;
use crate::error::AgentError;
use crate::host::backup::partial_file::{Part, remove_leftovers, unique};
use crate::host::facts::disk;
use crate::host::files::directory::names;
use crate::host::files::flock::try_lock;
use crate::host::files::observe;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::put::{Wanted, put};
use crate::host::files::share::{make_missing, sync_directory};
use crate::host::state::record::{get_records, put_record};

/// The file that records why the last upload to the store failed.
const WAITS: &str = "waits.txt";
const OWNER_ONLY: Mode = Mode::RUSR.union(Mode::WUSR);

/// Lists the snapshots in a backup directory that may not exist yet.
///
/// # Errors
/// Fails in the same cases as [`find_disk`].
pub(crate) fn list_directory(
    root: &Root,
    directory: &str,
    of: Selection<'_>,
) -> Result<Vec<Found>, AgentError> {
    let path = HostPath::parse(directory.as_bytes())?;
    find_disk(root, &path)?;
    SnapshotDir::open(root, &path)?.map_or(Ok(Vec::new()), |opened| opened.list(root, of))
}

/// Returns true if this host keeps its own snapshot of each slot.
pub(crate) async fn is_on_every_member(
    root: &Arc<Root>,
    settings: &Settings,
) -> Result<bool, AgentError> {
    let (root, directory) = (Arc::clone(root), settings.directory.clone());
    let disk = blocking(move || Ok(disk::observe(&root, directory.as_bytes()))).await?;
    Ok(settings.is_on_every_member(disk.is_share))
}

/// An open backup directory.
#[derive(Debug)]
pub(crate) struct SnapshotDir {
    directory: OwnedFd,
    path: HostPath,
}

/// Returns the disk that holds the backup directory, or `None` for the system disk.
///
/// # Errors
/// Fails if the directory does not answer, or was recorded as being on a separate disk that is not mounted now.
pub(crate) fn find_disk(root: &Root, path: &HostPath) -> Result<Option<Disk>, AgentError> {
    let directory = path.to_string();
    let now = disk::observe(root, path.bytes());
    if !now.error.is_empty() {
        return Err(AgentError::Refused(now.error));
    }
    let mount = String::from_utf8_lossy(&now.mount);
    let noted = get_records(root, &[disk_record(&directory)])?;
    let missing =
        noted.first().and_then(|it| DirectoryFault::unmounted(&directory, &it.content, &mount));
    missing.map_or_else(
        || Ok(Disk::apart(&mount, &now.device)),
        |missing| Err(AgentError::Refused(missing.to_string())),
    )
}

/// Records the disk that holds the backup directory, so that snapshots do not fill the system disk when that disk is not mounted.
///
/// # Errors
/// Fails in the same cases as [`find_disk`].
pub(crate) fn note_disk(root: &Root, path: &HostPath) -> Result<(), AgentError> {
    let Some(disk) = find_disk(root, path)? else { return Ok(()) };
    let content = serde_json::to_vec(&disk)
        .map_err(AgentError::failed("record the disk of the snapshot directory"))?
        .into();
    let name = disk_record(&path.to_string());
    put_record(root, &Record { name, format: 1, content }).map(drop)
}

impl SnapshotDir {
    pub(super) fn path(&self) -> &HostPath {
        &self.path
    }

    /// Removes the temporary files of killed processes.
    pub(super) fn remove_leftovers(&self) -> Result<(), AgentError> {
        remove_leftovers(&self.directory, &self.path)
    }

    /// Locks the directory until this value is dropped. Returns false if someone else has the lock.
    pub(super) fn try_lock(&self) -> Result<bool, AgentError> {
        try_lock(&self.directory).map_err(AgentError::failed(format!("lock {}", self.path)))
    }

    /// Opens the directory. Returns `None` if it does not exist.
    pub(crate) fn open(root: &Root, path: &HostPath) -> Result<Option<Self>, AgentError> {
        match root.directory(path) {
            Ok(directory) => Ok(Some(Self { directory, path: path.clone() })),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(AgentError::failed(format!("open {path}"))(error)),
        }
    }

    /// Opens the directory, creating it with mode 0700 if it is missing. An existing directory is left unchanged.
    pub(crate) fn make(root: &Root, path: &HostPath) -> Result<Self, AgentError> {
        make_missing(root, path, Mode::RWXU)?;
        let found = Self::open(root, path)?;
        found.ok_or_else(|| AgentError::Refused(format!("{path} was removed")))
    }

    /// Lists the snapshots that match `of`, ordered by name.
    pub(crate) fn list(&self, root: &Root, of: Selection<'_>) -> Result<Vec<Found>, AgentError> {
        let mut files = Vec::new();
        let all = names(&self.directory).map_err(self.failed("list"))?;
        for file in all.into_iter().filter(|it| !it.starts_with('.')) {
            match statat(&self.directory, &file, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(stat) => files.push((file, u64::try_from(stat.st_size).unwrap_or_default())),
                // The file was removed after the directory was listed.
                Err(Errno::NOENT | Errno::STALE) => {}
                Err(error) => return Err(self.failed("list")(error)),
            }
        }
        let found = together(files, of).into_iter().map(|(name, files)| {
            let manifest_file = Manifest::file_name_of(&name);
            let text = files
                .contains_key(&manifest_file)
                .then(|| self.read(root, &manifest_file))
                .transpose()?;
            Ok(Found::of(name, files, text.as_deref(), Manifest::file))
        });
        Ok(own(found.collect::<Result<_, AgentError>>()?, of))
    }

    fn read(&self, root: &Root, file: &str) -> Result<Vec<u8>, AgentError> {
        let handle = root.handle(&self.path.join(OsStr::new(file)))?;
        Ok(observe::read(&handle, MAX_MANIFEST)?.1)
    }

    /// Opens a snapshot's data file. Returns `None` if it has been removed.
    pub(crate) fn data(&self, manifest: &Manifest) -> Result<Option<File>, AgentError> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match openat(&self.directory, manifest.file(), flags, Mode::empty()) {
            Err(Errno::NOENT) => Ok(None),
            file => file.map(|it| Some(it.into())).map_err(self.failed("open a file in")),
        }
    }

    /// Creates a temporary file for a snapshot, after checking that `needed` bytes are free.
    pub(crate) fn part(&self, name: &str, needed: u64) -> Result<Part, AgentError> {
        Part::begin(&self.directory, &self.path, name, needed)
    }

    /// Writes the manifest of a complete snapshot, then gives the data file its final name. The snapshot becomes valid only with that
    /// rename. Never replaces an existing snapshot.
    pub(crate) fn keep(
        &self,
        root: &Root,
        part: &Part,
        manifest: &Manifest,
    ) -> Result<(), AgentError> {
        let file = manifest.file();
        part.make_durable()?;
        let taken = || AgentError::Refused(format!("{file} already exists in {}", self.path));
        if statat(&self.directory, &file, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
            return Err(taken());
        }
        let text = manifest.print().map_err(|it| AgentError::Refused(it.to_string()))?;
        self.write(root, &Manifest::file_name_of(&manifest.name), &text)?;
        let is_kept = part.advance(&file)?;
        if is_kept { Ok(()) } else { Err(taken()) }
    }

    /// Like [`Self::keep`], but uses the first of the manifest's names that is free, and returns the manifest with that name. Other
    /// processes may store snapshots of the same second, also on other hosts that mount this directory.
    pub(super) fn keep_new(
        &self,
        part: &Part,
        manifest: &Manifest,
    ) -> Result<Manifest, AgentError> {
        part.make_durable()?;
        let exists = |file: &str| statat(&self.directory, file, AtFlags::SYMLINK_NOFOLLOW).is_ok();
        for named in manifest.names() {
            let manifest_file = Manifest::file_name_of(&named.name);
            if exists(&manifest_file) || exists(&named.file()) {
                continue;
            }
            let text = named.print().map_err(|it| AgentError::Refused(it.to_string()))?;
            let draft = self.part(&unique(&manifest_file), 0)?;
            let written = draft.file().write_all(text.as_bytes());
            written
                .map_err(AgentError::failed(format!("write {manifest_file} in {}", self.path)))?;
            draft.make_durable()?;
            // The process that creates the manifest owns the name.
            if draft.advance(&manifest_file)? && part.advance(&named.file())? {
                return Ok(named);
            }
        }
        let (name, path) = (&manifest.name, &self.path);
        Err(AgentError::Refused(format!("every name that {name} could have in {path} is in use")))
    }

    fn write(&self, root: &Root, name: &str, text: &str) -> Result<(), AgentError> {
        let at = root.handle(&self.path.join(OsStr::new(name)))?;
        let (content, mode) = (text.as_bytes(), OWNER_ONLY);
        put(&at, Wanted { content, mode, owner: Owner::of_agent() }).map(drop)
    }

    /// Removes all files of a snapshot.
    pub(crate) fn forget(&self, found: &Found) -> Result<(), AgentError> {
        found.leaving().into_iter().try_for_each(|it| self.remove(it))?;
        sync_directory(&self.directory).map_err(self.failed("sync"))
    }

    fn remove(&self, file: &str) -> Result<(), AgentError> {
        match unlinkat(&self.directory, file, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(error) => {
                Err(AgentError::failed(format!("remove {file} from {}", self.path))(error))
            }
        }
    }

    /// Records why the upload to the store failed, for clients that list backups. `None` clears the reason.
    pub(super) fn note(&self, root: &Root, why: Option<&str>) -> Result<(), AgentError> {
        why.map_or_else(|| self.remove(WAITS), |why| self.write(root, WAITS, why))
    }

    /// Returns the recorded reason for a failed upload, or an empty string.
    pub(crate) fn noted(&self, root: &Root) -> Result<String, AgentError> {
        let is_there = statat(&self.directory, WAITS, AtFlags::SYMLINK_NOFOLLOW).is_ok();
        let text = if is_there { self.read(root, WAITS)? } else { Vec::new() };
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn failed(&self, doing: &str) -> impl FnOnce(Errno) -> AgentError + use<> {
        AgentError::failed(format!("{doing} {}", self.path))
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
pub(crate) mod tests {
    use std::fs;

    use formats::backup::Schedule;
    use serde_json::json;
    use sha256::{Sha256, hex};
    use tempfile::TempDir;

    use super::*;

    /// A test host with a backup directory.
    pub(in crate::host::backup) struct Fixture {
        pub(in crate::host::backup) dir: TempDir,
        pub(in crate::host::backup) root: Arc<Root>,
        pub(in crate::host::backup) snapshot_dir: SnapshotDir,
    }

    /// Returns the settings of the backup `n` of the cluster `p`, which use the fixture's directory.
    pub(in crate::host::backup) fn settings() -> (Settings, Schedule) {
        let settings = json!({
            "format": 1, "name": "n", "cluster": {"name": "p", "resource": "1"},
            "member": {
                "name": "a", "rank": 0, "endpoint": "127.0.0.1:1",
                "authority": "/ca.crt", "certificate": "/client.crt", "key": "/client.key",
            },
            "schedule": "0 2 * * *", "time_zone": "UTC", "directory": "/srv/backups",
            "compression": "zstd", "retention": {"last": 1},
        });
        Settings::parse(settings.to_string().as_bytes()).unwrap()
    }

    impl Fixture {
        pub(in crate::host::backup) fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let root = Arc::new(Root::open(Some(dir.path())).unwrap());
            let path = HostPath::parse(b"/srv/backups").unwrap();
            assert!(SnapshotDir::open(&root, &path).unwrap().is_none());
            let snapshot_dir = SnapshotDir::make(&root, &path).unwrap();
            Self { dir, root, snapshot_dir }
        }

        pub(in crate::host::backup) fn keep(&self, name: &str) -> Result<(), AgentError> {
            let part = self.snapshot_dir.part(name, 4)?;
            part.file().write_all(b"data").unwrap();
            let (name, sha256) = (name.to_owned(), hex(&Sha256::digest(b"data")));
            let cluster_resource = "1".to_owned();
            let manifest =
                Manifest { name, cluster_resource, size: 4, sha256, ..Manifest::empty() };
            self.snapshot_dir.keep(&self.root, &part, &manifest)
        }

        pub(in crate::host::backup) fn files(&self) -> Vec<String> {
            let entries = fs::read_dir(self.dir.path().join("srv/backups")).unwrap();
            let mut names: Vec<_> =
                entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
            names.sort();
            names
        }

        /// Returns the snapshot names, with the reason appended for each invalid snapshot.
        pub(in crate::host::backup) fn listed(&self) -> Vec<String> {
            let stored = self.snapshot_dir.list(&self.root, settings().0.selection()).unwrap();
            let reported = |it: Found| match it.manifest {
                Ok(_) => it.name,
                Err(why) => format!("{}: {why}", it.name),
            };
            stored.into_iter().map(reported).collect()
        }
    }

    #[test]
    fn lists_without_replacing() {
        let at = Fixture::new();
        at.keep("p.n.1").unwrap();
        at.keep("p.other.1").unwrap();
        assert_eq!(at.listed(), ["p.n.1"]);
        assert_eq!(at.files()[..2], ["p.n.1.db.zst", "p.n.1.json"]);
        let data = at.dir.path().join("srv/backups/p.n.1.db.zst");
        fs::write(&data, "else").unwrap();
        let printed = tonic::Status::from(at.keep("p.n.1").unwrap_err());
        assert_eq!(printed.message(), "p.n.1.db.zst already exists in /srv/backups");
        assert_eq!(fs::read(&data).unwrap(), b"else");
        let all = at.snapshot_dir.list(&at.root, settings().0.selection()).unwrap();
        at.snapshot_dir.forget(&all[0]).unwrap();
        assert_eq!(at.files(), ["p.other.1.db.zst", "p.other.1.json"]);
    }

    #[test]
    fn keeps_snapshots_of_one_second() {
        let at = Fixture::new();
        let manifest = Manifest {
            name: "p.n.20261129T020000Z".to_owned(),
            cluster_resource: "1".to_owned(),
            ..Manifest::empty()
        };
        // Both snapshots are in progress before either has its final name.
        let begin = || at.snapshot_dir.part(&unique(&manifest.name), 0).unwrap();
        let parts = [begin(), begin()];
        let names = parts.map(|it| at.snapshot_dir.keep_new(&it, &manifest).unwrap().name);
        assert_eq!(names, ["p.n.20261129T020000Z", "p.n.20261129T020001Z"]);
        assert_eq!(at.listed(), names);
        assert_eq!(at.files().len(), 4);
    }

    #[test]
    fn explains_ignored_files() {
        let at = Fixture::new();
        let dir = at.dir.path().join("srv/backups");
        for name in ["p.n.1", "p.n.2", "p.n.3", "p.n.4", "p.n.5"] {
            at.keep(name).unwrap();
        }
        fs::remove_file(dir.join("p.n.1.json")).unwrap();
        fs::remove_file(dir.join("p.n.2.db.zst")).unwrap();
        fs::write(dir.join("p.n.3.db.zst"), "longer").unwrap();
        fs::copy(dir.join("p.n.5.json"), dir.join("p.n.4.json")).unwrap();
        assert_eq!(
            at.listed(),
            [
                "p.n.1: it has no manifest",
                "p.n.2: its data file is missing",
                "p.n.3: it has 6 bytes instead of 4",
                "p.n.4: its manifest is invalid: the manifest belongs to the snapshot \"p.n.5\"",
                "p.n.5",
            ]
        );
    }

    #[test]
    fn refuses_directory_without_its_disk() {
        let at = Fixture::new();
        let path = HostPath::parse(b"/srv/backups").unwrap();
        note_disk(&at.root, &path).unwrap();
        assert_eq!(get_records(&at.root, &[]).unwrap(), []);
        let content = r#"{"mount":"/srv/backups","device":"/dev/vdb"}"#.into();
        let noted = Record { name: disk_record("/srv/backups"), format: 1, content };
        put_record(&at.root, &noted).unwrap();
        let refused = note_disk(&at.root, &path).unwrap_err().to_string();
        assert_eq!(refused, "/srv/backups is on /dev/vdb, which is not mounted at /srv/backups");
        assert_eq!(get_records(&at.root, &[]).unwrap(), [noted]);
    }

    #[test]
    fn removes_only_leftovers() {
        let at = Fixture::new();
        let dir = at.dir.path().join("srv/backups");
        fs::write(dir.join(".ha-agent-p.n.0.part"), "half").unwrap();
        let part = at.snapshot_dir.part("p.n.1", 4).unwrap();
        let printed = tonic::Status::from(at.snapshot_dir.part("p.n.1", 4).unwrap_err());
        assert_eq!(printed.message(), "another process is already taking this snapshot");
        assert_eq!(at.files(), [".ha-agent-p.n.1.part"]);
        drop(part);
        assert_eq!(at.files(), [""; 0]);
        let full = tonic::Status::from(at.snapshot_dir.part("p.n.1", u64::MAX / 2).unwrap_err());
        assert!(full.message().starts_with("no space for a snapshot in /srv/backups"), "{full:?}");
    }
}
