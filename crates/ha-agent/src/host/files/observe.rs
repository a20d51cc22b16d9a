//! Reading the metadata and content of files.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::AsRawFd as _;

use agent_api::File as Seen;
use agent_api::file::Kind;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, Stat, fstat, openat, readlinkat, statat};
use rustix::io::Errno;
use sha256::Sha256;

use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, PathHandle, Root};

/// The size of the read buffer.
const CHUNK: usize = 256 << 10;

/// Returns the metadata of `path`, and the digest of a regular file. An error is reported as `StateUnknown`, never as `Absent`.
pub(crate) fn describe(root: &Root, path: &[u8]) -> Seen {
    describe_up_to(root, path, 0)
}

/// Like [`describe`], but omits the digest of a file that is larger than `digest_limit` bytes. 0 means no limit.
pub(crate) fn describe_up_to(root: &Root, path: &[u8], digest_limit: u64) -> Seen {
    let described = HostPath::parse(path).and_then(|parsed| {
        let Some(handle) = root.find(&parsed)? else { return Ok(absent(path)) };
        let mut seen = observe(&handle, digest_limit)?;
        if seen.kind() == Kind::Symlink && !root.is_own() {
            seen.directory = real_directory(root, &parsed).unwrap_or_default().into();
        }
        Ok(seen)
    });
    described.unwrap_or_else(|error| Seen {
        path: path.to_vec().into(),
        kind: Kind::StateUnknown.into(),
        error: tonic::Status::from(error).message().to_owned(),
        ..Seen::default()
    })
}

/// Returns the path without symlinks of the directory at `path`, or `None` if there is no directory.
fn real_directory(root: &Root, path: &HostPath) -> Option<Vec<u8>> {
    let directory = root.directory(path).ok()?;
    let link = format!("/proc/self/fd/{}", directory.as_raw_fd());
    Some(readlinkat(CWD, link, Vec::new()).ok()?.into_bytes())
}

fn absent(path: &[u8]) -> Seen {
    Seen { path: path.to_vec().into(), kind: Kind::Absent.into(), ..Seen::default() }
}

fn observe(handle: &PathHandle, digest_limit: u64) -> Result<Seen, AgentError> {
    let stat = match statat(handle.parent(), handle.name(), AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(absent(handle.path().bytes())),
        stat => stat.map_err(handle.failed("inspect"))?,
    };
    let mut seen = seen(handle, &stat);
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => {
            // The file may have been removed or replaced since `statat`.
            let Some((file, stat)) = open(handle)? else {
                return Ok(absent(handle.path().bytes()));
            };
            seen = self::seen(handle, &stat);
            if digest_limit == 0 || seen.size <= digest_limit {
                seen.digest =
                    digest(file).map_err(AgentError::failed(format!("read {}", handle.path())))?;
            }
        }
        FileType::Symlink => {
            let to = readlinkat(handle.parent(), handle.name(), Vec::new());
            seen.points_to = to.map_err(handle.failed("read the symlink"))?.into_bytes().into();
        }
        _ => {}
    }
    Ok(seen)
}

/// Opens a regular file without following a symlink. Returns `None` if it does not exist.
pub(crate) fn open(handle: &PathHandle) -> Result<Option<(File, Stat)>, AgentError> {
    // `NONBLOCK` keeps the call from blocking on a FIFO.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match openat(handle.parent(), handle.name(), flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(None),
        Err(Errno::LOOP) => {
            return Err(AgentError::Refused(format!("{} is a symlink", handle.path())));
        }
        file => file.map_err(handle.failed("open"))?,
    };
    let stat = fstat(&file).map_err(handle.failed("inspect"))?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return Err(AgentError::Refused(format!("{} is not a regular file", handle.path())));
    }
    Ok(Some((file.into(), stat)))
}

/// Returns the metadata and content of a regular file. Fails if the file is larger than `limit`.
pub(crate) fn read(handle: &PathHandle, limit: u64) -> Result<(Seen, Vec<u8>), AgentError> {
    let Some((file, stat)) = open(handle)? else {
        return Ok((absent(handle.path().bytes()), Vec::new()));
    };
    let content = content(handle, file, limit)?;
    let mut seen = seen(handle, &stat);
    seen.digest = Sha256::digest(&content).to_vec().into();
    Ok((seen, content))
}

/// Reads a file of at most `limit` bytes, following symlinks, because a distribution may have made a system file a symlink. Returns
/// `None` if the file does not exist.
pub(crate) fn follow(handle: &PathHandle, limit: u64) -> Result<Option<Vec<u8>>, AgentError> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    match openat(handle.parent(), handle.name(), flags, Mode::empty()) {
        Err(Errno::NOENT) => Ok(None),
        file => content(handle, file.map_err(handle.failed("open"))?.into(), limit).map(Some),
    }
}

/// Reads at most `limit` bytes from the beginning of a file.
pub(crate) fn read_head(handle: &PathHandle, limit: u64) -> Result<(Seen, Vec<u8>), AgentError> {
    let Some((file, stat)) = open(handle)? else {
        return Ok((absent(handle.path().bytes()), Vec::new()));
    };
    let mut head = Vec::new();
    let read = file.take(limit).read_to_end(&mut head);
    read.map_err(AgentError::failed(format!("read {}", handle.path())))?;
    Ok((seen(handle, &stat), head))
}

fn content(handle: &PathHandle, file: File, limit: u64) -> Result<Vec<u8>, AgentError> {
    let mut content = Vec::new();
    let read = file.take(limit.saturating_add(1)).read_to_end(&mut content);
    read.map_err(AgentError::failed(format!("read {}", handle.path())))?;
    if content.len() as u64 > limit {
        return Err(AgentError::Refused(format!("{} is larger than {limit} bytes", handle.path())));
    }
    Ok(content)
}

pub(crate) fn digest(mut file: File) -> std::io::Result<bytes::Bytes> {
    let (mut hash, mut chunk) = (Sha256::new(), vec![0; CHUNK]);
    loop {
        match file.read(&mut chunk) {
            Ok(0) => return Ok(hash.finalize().to_vec().into()),
            Ok(count) => hash.update(&chunk[..count]),
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

fn seen(handle: &PathHandle, stat: &Stat) -> Seen {
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => Kind::Regular,
        FileType::Directory => Kind::Directory,
        FileType::Symlink => Kind::Symlink,
        _ => Kind::Other,
    };
    let nanoseconds = i64::try_from(stat.st_mtime_nsec).unwrap_or_default();
    Seen {
        path: handle.path().bytes().to_vec().into(),
        kind: kind.into(),
        size: u64::try_from(stat.st_size).unwrap_or_default(),
        mode: stat.st_mode & 0o7777,
        user: stat.st_uid,
        group: stat.st_gid,
        modified: stat.st_mtime.saturating_mul(1_000_000_000).saturating_add(nanoseconds),
        ..Seen::default()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test writes a file")]
mod tests {
    use super::*;

    #[test]
    fn omits_digest_above_limit() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "abc").unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        for (limit, digest_bytes) in [(0, 32), (3, 32), (2, 0)] {
            let seen = describe_up_to(&root, b"/a", limit);
            assert_eq!(
                (seen.kind(), seen.size, seen.digest.len()),
                (Kind::Regular, 3, digest_bytes)
            );
        }
    }
}
