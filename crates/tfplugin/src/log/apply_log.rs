//! The apply log for the user: a file with one line per step, written while the apply runs.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tracing::{Level, Metadata};

use super::directory::LogDirectory;
use super::filter::Filter;
use super::line::{Line, timestamp_in_seconds};

/// The maximum number of lines queued for a slow disk. Further lines are dropped, so logging never delays an apply.
const MAX_WAITING: usize = 1024;
/// The maximum size of a log file. A typical apply has a few hundred lines of a few hundred bytes each.
const MAX_BYTES: usize = 1 << 20;
/// The maximum length of a line, in characters.
const MAX_LINE_BYTES: usize = 4 << 10;
const FULL: &str = "Further lines are omitted: this log has reached its limit of 1 MiB.\n";

/// The apply log of this process.
#[derive(Debug)]
pub(super) struct ApplyLog {
    directory: LogDirectory,
    /// The channel to the writer thread. The thread starts with the first line, because most provider processes apply nothing. `None`
    /// means that it could not be started.
    writer: OnceLock<Option<SyncSender<Entry>>>,
}

#[derive(Debug)]
enum Entry {
    Line(String),
    /// A flush request. The writer drops the sender once all earlier lines are written.
    Flush(SyncSender<()>),
}

impl ApplyLog {
    pub(super) fn new(directory: LogDirectory) -> Self {
        Self { directory, writer: OnceLock::new() }
    }

    /// Returns true if this event or span belongs in the apply log, which takes the provider's output at `TF_LOG=INFO`.
    pub(super) fn wants(filter: Filter, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO && filter.is_ours(metadata.target())
    }

    /// Adds a line if it is about an apply or an action. Never waits for the disk, and never fails.
    pub(super) fn push(&self, line: &Line) {
        if line
            .fields
            .get("tf_rpc")
            .is_none_or(|it| it != "ApplyResourceChange" && it != "InvokeAction")
        {
            return;
        }
        if let Some(writer) = self.writer.get_or_init(|| self.start(line.at)) {
            // Sending fails if the disk is too slow or the file cannot be written. The line is then dropped.
            let _ = writer.try_send(Entry::Line(render(line)));
        }
    }

    /// Waits until all lines are written, but no longer than `limit`.
    pub(super) fn flush(&self, limit: Duration) {
        let Some(Some(writer)) = self.writer.get() else { return };
        let (written, all_written) = sync_channel(0);
        if writer.try_send(Entry::Flush(written)).is_ok() {
            // The writer signals completion by dropping the sender, so no message arrives.
            let _ = all_written.recv_timeout(limit);
        }
    }

    fn start(&self, at: SystemTime) -> Option<SyncSender<Entry>> {
        let (writer, entries) = sync_channel(MAX_WAITING);
        let directory = self.directory.clone();
        let work = move || {
            let file = directory.create(at, std::process::id());
            if let Err(error) = file.and_then(|mut file| write(&mut file, &entries)) {
                tracing::warn!(%error, "cannot write the log of this apply");
            }
        };
        thread::Builder::new().name("apply-log".to_owned()).spawn(work).ok()?;
        Some(writer)
    }
}

/// Writes entries to the file until all senders are dropped.
fn write(file: &mut File, entries: &Receiver<Entry>) -> io::Result<()> {
    let mut left = MAX_BYTES;
    for entry in entries {
        match entry {
            Entry::Flush(written) => drop(written),
            Entry::Line(line) if line.len() <= left => {
                file.write_all(line.as_bytes())?;
                left -= line.len();
            }
            Entry::Line(_) if 0 < left => {
                file.write_all(FULL.as_bytes())?;
                left = 0;
            }
            Entry::Line(_) => (),
        }
    }
    Ok(())
}

/// Formats a line such as `2026-12-21T12:30:25Z ha_etcd_cluster prod: start etcd on a: done (hosts=a, took=1.2s)`.
fn render(line: &Line) -> String {
    let text = |key: &str| line.fields.get(key).map(shown).unwrap_or_default();
    let object = format!("{} {}", text("tf_resource_type"), text("tf_resource_name"));
    let parts = [object.trim().to_owned(), text("step"), line.message.clone()];
    let parts: Vec<_> = parts.into_iter().filter(|it| !it.is_empty()).collect();
    let is_detail = |key: &str| key != "step" && !key.starts_with("tf_");
    let details = line.fields.iter().filter(|(key, _)| is_detail(key));
    let details: Vec<_> = details.map(|(key, it)| format!("{key}={}", shown(it))).collect();
    let mut whole = format!("{} {}", timestamp_in_seconds(line.at), parts.join(": "));
    if !details.is_empty() {
        whole = format!("{whole} ({})", details.join(", "));
    }
    // Errors may quote a service's output, whose control characters must not reach a terminal.
    let clean = whole.chars().map(|it| if it.is_control() { ' ' } else { it });
    clean.take(MAX_LINE_BYTES).chain(['\n']).collect()
}

fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "reads the log")]
mod tests {
    use std::fs;
    use std::path::Path;

    use serde_json::json;

    use super::*;

    fn log(home: &Path) -> ApplyLog {
        let home = home.to_str().unwrap().to_owned();
        let read = |name: &str| (name == "HA_LOG_DIRECTORY").then(|| home.clone());
        ApplyLog::new(LogDirectory::new("ha", read).unwrap())
    }

    fn line(message: &str, fields: &Value) -> Line {
        Line {
            at: SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000),
            level: Level::INFO,
            module: "ha.engine.converge".to_owned(),
            caller: None,
            message: message.to_owned(),
            fields: fields.as_object().unwrap().clone(),
        }
    }

    fn step(message: &str) -> Line {
        let fields = json!({
            "tf_rpc": "ApplyResourceChange",
            "tf_req_id": 7,
            "tf_resource_type": "ha_etcd_cluster",
            "tf_resource_name": "prod",
            "step": "start etcd on a",
            "hosts": "a",
            "took": "1.2s",
        });
        line(message, &fields)
    }

    /// Flushes the log and returns the content of its only file.
    fn written(log: &ApplyLog) -> String {
        log.flush(Duration::from_secs(20));
        let logs = log.directory.logs().unwrap();
        let [path] = logs.as_slice() else { panic!("{logs:?}") };
        fs::read_to_string(path).unwrap()
    }

    #[test]
    fn writes_line_for_each_step() {
        let home = tempfile::tempdir().unwrap();
        let log = log(home.path());
        log.push(&line("looks", &json!({ "tf_rpc": "ReadResource" })));
        log.push(&line("connects", &json!({})));
        assert_eq!(log.directory.logs().unwrap().len(), 0, "a plan needs no log");
        log.push(&step("done"));
        log.push(&step("failed:\n\u{1b}[2J"));
        let beginning = "2023-11-14T22:13:20Z ha_etcd_cluster prod: start etcd on a:";
        assert_eq!(
            written(&log),
            format!(
                "{beginning} done (hosts=a, took=1.2s)\n\
                 {beginning} failed:  [2J (hosts=a, took=1.2s)\n"
            )
        );
    }

    #[test]
    fn limits_size_of_log() {
        let home = tempfile::tempdir().unwrap();
        let log = log(home.path());
        let too_long = step(&"x".repeat(2 * MAX_LINE_BYTES));
        for _ in 0..2 * MAX_BYTES / MAX_LINE_BYTES {
            log.push(&too_long);
        }
        let text = written(&log);
        assert!(text.ends_with(FULL));
        assert!(text.len() <= MAX_BYTES + FULL.len(), "{} bytes", text.len());
    }

    #[test]
    fn ignores_unwritable_directory() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("file");
        fs::write(&file, "").unwrap();
        let log = log(&file.join("logs"));
        log.push(&step("done"));
        log.flush(Duration::from_secs(20));
        log.push(&step("done"));
        assert_eq!(fs::read_to_string(&file).unwrap(), "");
    }
}
