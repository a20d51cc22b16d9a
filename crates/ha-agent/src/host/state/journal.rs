//! The append-only journal of changes to this host and of who made them, with one line per entry.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};

use agent_api::JournalEntry as Entry;
use agent_api::journal_entry::Phase;
use rustix::fs::{FlockOperation, Mode, OFlags, flock, fsync, openat, renameat};

use super::{directory, line_format};
use crate::error::AgentError;
use crate::host::files::observe;
use crate::host::files::path_handle::{PathHandle, Root};

const DIRECTORY: &str = "journal";
const NAME: &str = "entries";
/// The previous journal file. Each rotation overwrites it, which discards older entries.
const OLD_NAME: &str = "entries.old";
/// The size in bytes above which the journal file is rotated.
const FULL: u64 = 4 << 20;
/// The maximum size to read. It exceeds the size of a full file including its last entry.
const MAX_BYTES: u64 = 2 * FULL;
/// The maximum length of a text field, so that entries cannot fill the disk.
const MAX_TEXT_BYTES: usize = 4096;

const PHASES: [(Phase, &str); 4] = [
    (Phase::Note, "note"),
    (Phase::Begin, "begin"),
    (Phase::Done, "done"),
    (Phase::Failed, "failed"),
];

/// Appends an entry and syncs it to disk.
pub(crate) fn append(root: &Root, entry: &Entry) -> Result<(), AgentError> {
    if entry.what.len() > MAX_TEXT_BYTES || entry.caller.len() > MAX_TEXT_BYTES {
        return Err(AgentError::Invalid(format!(
            "the description or the caller of a journal entry is longer than {MAX_TEXT_BYTES} bytes"
        )));
    }
    let handle = directory::handle(root, DIRECTORY, NAME)?;
    let failed = |doing: &str| AgentError::failed(format!("{doing} {}", handle.path()));
    let mut file = open(&handle)?;
    let length = file.seek(SeekFrom::End(0)).map_err(failed("measure"))?;
    let mut text = render(entry);
    if length > 0 && !ends_line(&mut file).map_err(failed("read"))? {
        // Keep an entry that a crash truncated on its own line.
        text.insert(0, '\n');
    }
    file.write_all(text.as_bytes()).map_err(failed("write"))?;
    fsync(&file).map_err(handle.failed("sync"))?;
    if length > FULL {
        // Rotate while holding the file lock. A process that waits for the lock then reopens the file.
        renameat(handle.parent(), NAME, handle.parent(), OLD_NAME)
            .map_err(handle.failed("rename"))?;
    }
    Ok(())
}

/// Returns the newest `last` entries for `lock`, oldest first, and the number of unreadable lines. A `last` of 0 selects all entries,
/// and an empty `lock` selects all locks.
pub(crate) fn read(root: &Root, last: usize, lock: &str) -> Result<(Vec<Entry>, u32), AgentError> {
    let (mut entries, mut unreadable) = (Vec::new(), 0);
    for name in [OLD_NAME, NAME] {
        let (_, content) = observe::read(&directory::handle(root, DIRECTORY, name)?, MAX_BYTES)?;
        for line in content.split(|it| *it == b'\n').filter(|it| !it.is_empty()) {
            match std::str::from_utf8(line).ok().and_then(parse) {
                Some(entry) if lock.is_empty() || entry.lock == lock => entries.push(entry),
                Some(_) => {}
                None => unreadable += 1,
            }
        }
    }
    if last > 0 {
        entries.drain(..entries.len().saturating_sub(last));
    }
    Ok((entries, unreadable))
}

/// Opens the journal for appending and locks it exclusively, because several agents may run on one host.
fn open(handle: &PathHandle) -> Result<File, AgentError> {
    let flags = OFlags::RDWR | OFlags::APPEND | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    loop {
        let file = openat(handle.parent(), handle.name(), flags, Mode::RUSR | Mode::WUSR)
            .map_err(handle.failed("open"))?;
        flock(&file, FlockOperation::LockExclusive).map_err(handle.failed("lock"))?;
        let file = File::from(file);
        let opened = rustix::fs::fstat(&file).map_err(handle.failed("inspect"))?;
        let now = rustix::fs::statat(handle.parent(), handle.name(), rustix::fs::AtFlags::empty());
        // The file may have been rotated while this process waited for the lock.
        if now.is_ok_and(|it| it.st_ino == opened.st_ino) {
            return Ok(file);
        }
    }
}

fn ends_line(file: &mut File) -> std::io::Result<bool> {
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

fn render(entry: &Entry) -> String {
    let phase = PHASES.iter().find(|it| it.0 == entry.phase()).map_or("note", |it| it.1);
    line_format::render(&[
        &entry.time.to_string(),
        phase,
        &entry.lock,
        &entry.generation.to_string(),
        &entry.caller,
        &entry.what,
        &sha256::hex(&entry.digest),
    ])
}

fn parse(line: &str) -> Option<Entry> {
    let [time, phase, lock, generation, caller, what, digest] = line_format::parse(line)?;
    Some(Entry {
        time: time.parse().ok()?,
        phase: PHASES.iter().find(|it| it.1 == phase)?.0.into(),
        lock,
        generation: generation.parse().ok()?,
        caller,
        what,
        digest: hex::decode(digest).ok()?.into(),
    })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;

    use proptest::prelude::*;
    use tempfile::TempDir;

    use super::*;

    fn root() -> (TempDir, Root) {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        (dir, root)
    }

    fn entry(what: &str) -> Entry {
        Entry {
            time: 12,
            lock: "etcd".to_owned(),
            generation: 3,
            caller: "anna".to_owned(),
            phase: Phase::Begin.into(),
            what: what.to_owned(),
            digest: vec![0, 255].into(),
        }
    }

    proptest! {
        #[test]
        fn round_trips_any_text(what: String, caller: String, digest: Vec<u8>) {
            let entry = Entry { caller, digest: digest.into(), ..entry(&what) };
            prop_assert_eq!(parse(render(&entry).trim_end_matches('\n')), Some(entry));
        }
    }

    #[test]
    fn reads_entries_by_lock_and_number() {
        let (_directory, root) = root();
        assert_eq!(read(&root, 0, "").unwrap(), (vec![], 0));
        let other = Entry { lock: "other".to_owned(), ..entry("b") };
        for entry in [&entry("a"), &other, &entry("c")] {
            append(&root, entry).unwrap();
        }
        assert_eq!(read(&root, 0, "").unwrap().0, [entry("a"), other, entry("c")]);
        assert_eq!(read(&root, 0, "etcd").unwrap().0, [entry("a"), entry("c")]);
        assert_eq!(read(&root, 1, "").unwrap().0, [entry("c")]);
        append(&root, &entry(&"x".repeat(MAX_TEXT_BYTES + 1))).unwrap_err();
    }

    #[test]
    fn survives_truncated_line() {
        let (dir, root) = root();
        append(&root, &entry("a")).unwrap();
        let file = dir.path().join("var/lib/ha-agent/journal/entries");
        let whole = fs::read(&file).unwrap();
        fs::write(&file, [&whole, &whole[..whole.len() / 2]].concat()).unwrap();
        append(&root, &entry("b")).unwrap();
        assert_eq!(read(&root, 0, "").unwrap(), (vec![entry("a"), entry("b")], 1));
    }

    #[test]
    fn rotates_full_journal() {
        let (dir, root) = root();
        append(&root, &entry("a")).unwrap();
        let file = dir.path().join("var/lib/ha-agent/journal/entries");
        let whole = fs::read_to_string(&file).unwrap();
        let lines = usize::try_from(FULL).unwrap() / whole.len() + 1;
        fs::write(&file, whole.repeat(lines)).unwrap();
        append(&root, &entry("b")).unwrap();
        assert!(!file.exists());
        append(&root, &entry("c")).unwrap();
        let (entries, _) = read(&root, 0, "").unwrap();
        assert_eq!(entries.len(), lines + 2);
        assert_eq!(entries.last(), Some(&entry("c")));
    }
}
