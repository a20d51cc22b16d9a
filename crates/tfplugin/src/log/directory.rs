//! The directory of apply logs: its location, permissions and retention.
#![expect(clippy::disallowed_methods, reason = "lists, adds and removes log files")]

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::line::timestamp_in_seconds;

/// The number of logs to keep. The oldest are removed when a log is added.
const MAX_FILES: usize = 20;

/// The directory with one log for each process that has applied something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogDirectory {
    path: PathBuf,
    /// The prefix of each file name, as in `terraform-provider-ha-20261221T123025Z-4242.log`.
    program: String,
}

/// The reason why applies are not logged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoDirectory {
    #[error("applies are not logged, because {0} is `off`")]
    Off(String),
    #[error("applies are not logged: set HOME, or {0} to an absolute path")]
    Unknown(String),
}

impl LogDirectory {
    /// Locates the log directory in the user's state directory, unless `<NAME>_LOG_DIRECTORY` overrides it.
    pub(super) fn new(
        name: &str,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, NoDirectory> {
        let program = format!("terraform-provider-{name}");
        let variable = format!("{}_LOG_DIRECTORY", name.to_uppercase().replace('-', "_"));
        let read = |name: &str| environment(name).filter(|it| !it.is_empty());
        // Relative paths are not accepted, because `watch` runs in a different working directory.
        let absolute = |name: &str| read(name).map(PathBuf::from).filter(|it| it.is_absolute());
        let path = match read(&variable) {
            Some(it) if it.eq_ignore_ascii_case("off") => return Err(NoDirectory::Off(variable)),
            Some(_) => absolute(&variable),
            None => absolute("XDG_STATE_HOME")
                .or_else(|| absolute("HOME").map(|it| it.join(".local/state")))
                .map(|it| it.join(&program)),
        };
        path.map(|path| Self { path, program }).ok_or(NoDirectory::Unknown(variable))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the log of an apply that starts at `at`. The file stays locked until the process exits, even by a crash.
    pub(super) fn create(&self, at: SystemTime, process: u32) -> io::Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        // With a timestamp like `20261221T123025Z`, the names sort chronologically.
        let begin = timestamp_in_seconds(at).replace(['-', ':'], "");
        let name = format!("{}-{begin}-{process}.log", self.program);
        let path = self.path.join(name);
        let file = OpenOptions::new().append(true).create_new(true).mode(0o600).open(path)?;
        // Where the file system has no locks, `watch` shows the log without following it.
        let _ = file.lock();
        for old in self.logs()?.into_iter().rev().skip(MAX_FILES) {
            // Another process may have removed it.
            let _ = fs::remove_file(old);
        }
        Ok(file)
    }

    /// Returns the paths of all logs, oldest first.
    pub(super) fn logs(&self) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(&self.path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|it| self.is_log(it)) {
                found.push(entry.path());
            }
        }
        found.sort();
        Ok(found)
    }

    /// Returns true if `name` is the file name of a log. Other files in the directory are never read or removed.
    fn is_log(&self, name: &str) -> bool {
        let rest = name.strip_prefix(self.program.as_str()).and_then(|it| it.strip_suffix(".log"));
        rest.is_some_and(|time| {
            time.starts_with("-2")
                && time.bytes().all(|it| it.is_ascii_digit() || b"-TZ".contains(&it))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Duration;

    use super::*;

    #[test]
    fn prefers_own_variable_then_state_home() {
        let check = |variables: &[(&str, &str)], expected: Result<&str, NoDirectory>| {
            let read =
                |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            let found = LogDirectory::new("my-ha", read).map(|it| it.path);
            assert_eq!(found, expected.map(PathBuf::from), "{variables:?}");
        };
        let home = ("HOME", "/home/ada");
        let state = ("XDG_STATE_HOME", "/state");
        let own = |value| ("MY_HA_LOG_DIRECTORY", value);
        let variable = || "MY_HA_LOG_DIRECTORY".to_owned();
        check(&[home], Ok("/home/ada/.local/state/terraform-provider-my-ha"));
        check(&[home, state], Ok("/state/terraform-provider-my-ha"));
        check(
            &[home, ("XDG_STATE_HOME", "state")],
            Ok("/home/ada/.local/state/terraform-provider-my-ha"),
        );
        check(&[home, state, own("/logs")], Ok("/logs"));
        check(&[home, state, own("")], Ok("/state/terraform-provider-my-ha"));
        check(&[home, own("Off")], Err(NoDirectory::Off(variable())));
        check(&[home, own("logs")], Err(NoDirectory::Unknown(variable())));
        check(&[], Err(NoDirectory::Unknown(variable())));
    }

    #[test]
    fn keeps_newest_logs() {
        let home = tempfile::tempdir().unwrap();
        let directory = LogDirectory {
            path: home.path().join("state/logs"),
            program: "terraform-provider-ha".to_owned(),
        };
        assert_eq!(directory.logs().unwrap(), Vec::<PathBuf>::new());
        let begin = |minute: u64| {
            let at = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000 + 60 * minute);
            directory.create(at, 7).unwrap()
        };
        let first = begin(0);
        assert_eq!(first.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let mode = fs::metadata(&directory.path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        let foreign = directory.path.join("terraform-provider-ha-notes.log");
        fs::write(&foreign, "").unwrap();
        for minute in 1..=20 {
            begin(minute);
        }
        let logs = directory.logs().unwrap();
        assert_eq!(logs.len(), MAX_FILES);
        assert!(logs[0].ends_with("terraform-provider-ha-20231114T221420Z-7.log"), "{logs:?}");
        assert!(foreign.exists());
    }
}
