//! The log files of supervised services: one file per service, rotated by size.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use formats::supervisor_log::PREFIX;
use rustix::fs::{Mode, OFlags, fstat, openat, renameat};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

use crate::error::AgentError;
use crate::host::files::directory::{make, make_above};
use crate::host::files::observe;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};

const DIRECTORY: &str = "/var/log/ha";
/// The size at which a log is rotated. One previous file is kept, so a service uses at most twice this size.
const FULL: u64 = 10 << 20;
const CHUNK: usize = 64 << 10;

/// A service's log file and the read end of its output pipe. Clones share the same log.
#[derive(Clone, Debug)]
pub(crate) struct Log(Arc<Mutex<Open>>);

#[derive(Debug)]
struct Open {
    pipe: OwnedFd,
    handle: PathHandle,
    old: PathHandle,
    file: File,
    length: u64,
}

impl Log {
    /// Opens a unit's log, which only its owner can read, and returns it with the write end of a pipe. A background task copies from the
    /// pipe to the log until the runtime shuts down.
    pub(crate) fn open(root: &Root, unit: &str) -> Result<(Self, PipeWriter), AgentError> {
        let failed = || AgentError::failed::<io::Error>("create a pipe for the service's output");
        let (reader, writer) = io::pipe().map_err(failed())?;
        let log = Self::at(root, unit, reader.try_clone().map_err(failed())?)?;
        let pipe = Receiver::from_owned_fd(reader.into()).map_err(failed())?;
        tokio::spawn(log.clone().collect(pipe));
        Ok((log, writer))
    }

    fn at(root: &Root, unit: &str, pipe: PipeReader) -> Result<Self, AgentError> {
        let directory = HostPath::parse(DIRECTORY.as_bytes())?;
        make_above(root, &directory)?;
        make(&root.handle(&directory)?, Mode::RWXU, Owner::of_agent())?;
        let [path, old] = paths(unit)?;
        let (handle, old) = (root.handle(&path)?, root.handle(&old)?);
        let (file, length) = begin(&handle).map_err(AgentError::failed(format!("open {path}")))?;
        let pipe = OwnedFd::from(pipe);
        Ok(Self(Arc::new(Mutex::new(Open { pipe, handle, old, file, length }))))
    }

    /// Appends a message from the supervisor, after all output that the service has written so far.
    pub(crate) fn write_line(&self, text: &str) {
        let (mut open, mut chunk) = (self.lock(), vec![0; CHUNK]);
        // Drain the pipe directly, because the runtime notices new output only when all tasks are idle. One chunk holds a full pipe.
        if let Ok(length) = rustix::io::read(&open.pipe, &mut chunk) {
            open.add(&chunk[..length]);
        }
        open.add(format!("{PREFIX}{text}\n").as_bytes());
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn collect(self, mut pipe: Receiver) {
        let mut chunk = vec![0; CHUNK];
        while let Ok(length @ 1..) = pipe.read(&mut chunk).await {
            self.lock().add(&chunk[..length]);
        }
    }
}

impl Open {
    /// Appends `text` and ignores errors, so that a full disk loses log lines but does not stop the service.
    fn add(&mut self, text: &[u8]) {
        let _ = self.try_to_add(text);
    }

    fn try_to_add(&mut self, text: &[u8]) -> io::Result<()> {
        if self.length >= FULL {
            renameat(self.handle.parent(), self.handle.name(), self.old.parent(), self.old.name())?;
            (self.file, self.length) = begin(&self.handle)?;
        }
        self.length += text.len() as u64;
        self.file.write_all(text)
    }
}

fn begin(handle: &PathHandle) -> io::Result<(File, u64)> {
    let flags =
        OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = openat(handle.parent(), handle.name(), flags, Mode::RUSR | Mode::WUSR)?;
    let length = u64::try_from(fstat(&file)?.st_size).unwrap_or_default();
    Ok((file.into(), length))
}

/// Returns the paths of a unit's current and previous log files.
fn paths(unit: &str) -> Result<[HostPath; 2], AgentError> {
    let name = unit.strip_suffix(".service").unwrap_or(unit);
    let path = |suffix| HostPath::parse(format!("{DIRECTORY}/{name}.log{suffix}").as_bytes());
    Ok([path("")?, path(".1")?])
}

/// Returns the last `lines` lines of a service's log, limited to `most` bytes. The result is empty if there is no log.
pub(crate) fn logs(
    root: &Root,
    unit: &str,
    lines: usize,
    most: usize,
) -> Result<Vec<u8>, AgentError> {
    let [path, old] = paths(unit)?;
    let (mut text, is_whole) = end(root, &path, most)?;
    if is_whole {
        text = [end(root, &old, most)?.0, text].concat();
    }
    Ok(tail(&text, lines, most).to_vec())
}

/// Returns up to `most` bytes from the end of a file, and true if that is the whole file.
fn end(root: &Root, path: &HostPath, most: usize) -> Result<(Vec<u8>, bool), AgentError> {
    let nothing = (Vec::new(), true);
    let Some(handle) = root.find(path)? else { return Ok(nothing) };
    let Some((mut file, stat)) = observe::open(&handle)? else { return Ok(nothing) };
    let failed = || AgentError::failed::<io::Error>(format!("read {path}"));
    let skipped = u64::try_from(stat.st_size).unwrap_or_default().saturating_sub(most as u64);
    file.seek(SeekFrom::Start(skipped)).map_err(failed())?;
    let mut text = Vec::new();
    file.take(most as u64).read_to_end(&mut text).map_err(failed())?;
    if skipped > 0
        && let Some(at) = text.iter().position(|it| *it == b'\n')
    {
        // Drop the partial first line.
        text.drain(..=at);
    }
    Ok((text, skipped == 0))
}

/// Returns as many of the last `lines` lines as fit into `most` bytes. If even the last line does not fit, returns its end.
pub(crate) fn tail(text: &[u8], lines: usize, most: usize) -> &[u8] {
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    let mut starts = vec![0];
    starts.extend(body.iter().enumerate().filter(|(_, it)| **it == b'\n').map(|(at, _)| at + 1));
    let first = starts[starts.len().saturating_sub(lines.max(1))];
    let fits = text.len().saturating_sub(most);
    let start = starts.into_iter().find(|it| *it >= first.max(fits)).unwrap_or(fits);
    &text[start..]
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn reads_last_lines() {
        let check = |text: &str, lines, most, wanted: &str| {
            let tail = tail(text.as_bytes(), lines, most);
            assert_eq!(std::str::from_utf8(tail).unwrap(), wanted, "{text:?} {lines} {most}");
        };
        check("", 3, 10, "");
        check("a\nb\nc\n", 2, 10, "b\nc\n");
        check("a\nb\nc", 2, 10, "b\nc");
        check("a\nb\nc\n", 9, 10, "a\nb\nc\n");
        check("a\nb\nc\n", 0, 10, "c\n");
        check("aaa\nbbb\nccc\n", 3, 9, "bbb\nccc\n");
        check("aaa\nbbb\nccc\n", 3, 3, "cc\n");
    }

    #[test]
    fn reads_through_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        assert_eq!(logs(&root, "a.service", 5, 100).unwrap(), b"");
        let open = || {
            let (reader, writer) = io::pipe().unwrap();
            (Log::at(&root, "a.service", reader).unwrap(), writer)
        };
        let (log, _) = open();
        let line = [vec![b'x'; (1 << 20) - 1], b"\n".to_vec()].concat();
        for _ in 0..25 {
            log.lock().add(&line);
        }
        let (log, mut output) = open();
        output.write_all(b"before\n").unwrap();
        drop(output);
        log.write_line("the end");
        let length =
            |name: &str| fs::metadata(dir.path().join("var/log/ha").join(name)).unwrap().len();
        assert_eq!(length("a.log.1"), FULL);
        assert_eq!(length("a.log"), (5 << 20) + 25);
        assert_eq!(fs::read_dir(dir.path().join("var/log/ha")).unwrap().count(), 2);
        assert_eq!(logs(&root, "a.service", 1, 100).unwrap(), b"ha-agent: the end\n");
        assert_eq!(logs(&root, "a.service", 2, 100).unwrap(), b"before\nha-agent: the end\n");
        fs::write(dir.path().join("var/log/ha/a.log"), "new\n").unwrap();
        fs::write(dir.path().join("var/log/ha/a.log.1"), "old\n").unwrap();
        assert_eq!(logs(&root, "a.service", 2, 100).unwrap(), b"old\nnew\n");
        assert_eq!(logs(&root, "a.service", 2, 4).unwrap(), b"new\n");
        fs::write(dir.path().join("var/log/ha/a.log"), "one\ntwo\n").unwrap();
        assert_eq!(logs(&root, "a.service", 9, 6).unwrap(), b"two\n");
    }
}
