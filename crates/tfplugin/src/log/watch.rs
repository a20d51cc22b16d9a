//! The `watch` command, which prints the log of an apply as it is written.
#![expect(clippy::disallowed_methods, reason = "opens logs")]

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};

use super::directory::LogDirectory;

/// Prints the log of the newest running apply, or else of the next one, until that apply ends. Calls `pause` between polls.
pub(super) fn watch(
    directory: &LogDirectory,
    out: &mut impl Write,
    mut pause: impl FnMut(),
) -> io::Result<()> {
    let mut known = directory.logs()?;
    // An empty log has only just been created and may not be locked yet.
    known.retain(|it| has_lines(it));
    let mut found = known.iter().rfind(|it| is_running(it)).cloned();
    if found.is_none() {
        writeln!(out, "No apply is running. Waiting for the next one; press Ctrl-C to stop.")?;
        if let Some(last) = known.last() {
            writeln!(out, "Log of the last apply: {}", last.display())?;
        }
        out.flush()?;
    }
    let log = loop {
        if let Some(log) = found {
            break log;
        }
        pause();
        let is_new = |it: &PathBuf| !known.contains(it) && has_lines(it);
        found = directory.logs()?.into_iter().rfind(is_new);
    };
    follow(&log, out, pause)
}

fn follow(log: &Path, out: &mut impl Write, mut pause: impl FnMut()) -> io::Result<()> {
    let mut file = File::open(log)?;
    loop {
        // Check the lock before reading: once the lock is free, the last line has been written.
        let has_ended = !is_locked(&file);
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        out.write_all(&text)?;
        out.flush()?;
        if has_ended {
            return writeln!(out, "The apply has ended. Its log: {}", log.display());
        }
        pause();
    }
}

fn has_lines(log: &Path) -> bool {
    fs::metadata(log).is_ok_and(|it| 0 < it.len())
}

fn is_running(log: &Path) -> bool {
    File::open(log).is_ok_and(|it| is_locked(&it))
}

/// Returns true if the file is locked, which means that the process that writes it is still running.
fn is_locked(file: &File) -> bool {
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    fn directory(home: &Path) -> LogDirectory {
        let home = home.to_str().unwrap().to_owned();
        let read = |name: &str| (name == "HA_LOG_DIRECTORY").then(|| home.clone());
        LogDirectory::new("ha", read).unwrap()
    }

    /// Creates a log with one line, as a starting apply would.
    fn begin(directory: &LogDirectory, second: u64) -> File {
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000 + second);
        let mut file = directory.create(at, 7).unwrap();
        writeln!(file, "apply {second} begins").unwrap();
        file
    }

    #[test]
    fn follows_running_apply_to_its_end() {
        let home = tempfile::tempdir().unwrap();
        let directory = directory(home.path());
        drop(begin(&directory, 1));
        let mut running = Some(begin(&directory, 2));
        drop(begin(&directory, 3));
        let mut out = Vec::new();
        watch(&directory, &mut out, || {
            if let Some(mut file) = running.take() {
                writeln!(file, "etcd runs on a").unwrap();
            }
        })
        .unwrap();
        let text = String::from_utf8(out).unwrap();
        let expected = "apply 2 begins\netcd runs on a\nThe apply has ended. Its log: ";
        assert!(text.starts_with(expected), "{text}");
    }

    #[test]
    fn waits_for_next_apply() {
        let home = tempfile::tempdir().unwrap();
        let directory = directory(home.path());
        drop(begin(&directory, 1));
        let (mut pauses, mut running) = (0, Vec::new());
        let mut out = Vec::new();
        watch(&directory, &mut out, || {
            pauses += 1;
            if pauses == 2 {
                running.push(begin(&directory, 2));
            } else {
                running.clear();
            }
        })
        .unwrap();
        let text = String::from_utf8(out).unwrap();
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[0].starts_with("No apply is running."), "{text}");
        assert!(lines[1].ends_with("terraform-provider-ha-20231114T221321Z-7.log"), "{text}");
        assert_eq!(lines[2], "apply 2 begins", "{text}");
        assert!(lines[3].starts_with("The apply has ended."), "{text}");
        assert_eq!(lines.len(), 4, "{text}");
    }
}
