//! The installation note of a version: the digest of each file and of the artifact that it came from.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};

use hex::FromHex as _;
use rustix::fs::{FileType, Mode, OFlags, fstat, fsync, openat};
use rustix::io::Errno;
use sha256::{Sha256, hex};

use super::project::{EXECUTABLE, Project};
use crate::error::AgentError;
use crate::host::state::line_format;

/// The note's file name. It cannot collide with a binary, whose name may not begin with a dot.
const NAME: &str = ".digests";
const MAX_BYTES: u64 = 1 << 20;

/// The note's entry for one installed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) digest: [u8; 32],
    /// The digest of the artifact that the file came from. `path` is the file's path in that archive, or empty if the artifact is the
    /// file itself.
    pub(super) artifact: [u8; 32],
    pub(super) path: String,
}

/// Reads the note of a version. Returns `None` if the version is not installed.
///
/// # Errors
/// Fails if the directory has no readable note, which means that something other than the agent created or modified it.
pub(super) fn read(project: &Project, version: &str) -> Result<Option<Vec<Row>>, AgentError> {
    let Some(directory) = project.version(version)? else { return Ok(None) };
    let foreign = || {
        let path = project.path().join(version.as_ref());
        AgentError::Refused(format!(
            "{path} has no install record, so the provider did not install it"
        ))
    };
    let file = match open(directory.as_fd(), NAME) {
        Err(Errno::NOENT | Errno::LOOP) => return Err(foreign()),
        file => file.map_err(project.failed("open an install record in"))?,
    };
    let mut text = String::new();
    file.take(MAX_BYTES).read_to_string(&mut text).map_err(|_| foreign())?;
    text.lines().map(parse).collect::<Option<_>>().map(Some).ok_or_else(foreign)
}

/// Writes the note into a staging directory. The write is not atomic, because no process reads that directory yet.
pub(super) fn write(directory: BorrowedFd<'_>, rows: &[Row]) -> std::io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(openat(directory, NAME, flags, Mode::RUSR | Mode::WUSR)?);
    for row in rows {
        let [digest, artifact] = [row.digest, row.artifact].map(|it| hex(&it));
        file.write_all(
            line_format::render(&[&row.name, &digest, &artifact, &row.path]).as_bytes(),
        )?;
    }
    Ok(fsync(&file)?)
}

/// Returns true if the file is unchanged since its installation. Hashes the whole file.
pub(super) fn is_intact(directory: BorrowedFd<'_>, row: &Row) -> Result<bool, AgentError> {
    let Some(mut file) = open_program(directory, row)? else { return Ok(false) };
    let (mut hash, mut chunk) = (Sha256::new(), vec![0; 256 << 10]);
    loop {
        match file.read(&mut chunk).map_err(AgentError::failed(format!("read {:?}", row.name)))? {
            0 => return Ok(hash.finalize()[..] == row.digest),
            count => hash.update(&chunk[..count]),
        }
    }
}

/// Opens an installed binary without verifying its content. Returns `None` unless it is a regular file with mode 0755 that the agent's
/// user owns.
pub(super) fn open_program(
    directory: BorrowedFd<'_>,
    row: &Row,
) -> Result<Option<File>, AgentError> {
    let failed = || AgentError::failed(format!("inspect {:?}", row.name));
    let file = match open(directory, &row.name) {
        Err(Errno::NOENT | Errno::LOOP) => return Ok(None),
        file => file.map_err(failed())?,
    };
    let stat = fstat(&file).map_err(failed())?;
    let is_program = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
        && stat.st_mode & 0o7777 == EXECUTABLE.as_raw_mode()
        && stat.st_uid == rustix::process::geteuid().as_raw();
    Ok(is_program.then_some(file))
}

pub(super) fn open(directory: BorrowedFd<'_>, name: &str) -> Result<File, Errno> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    openat(directory, name, flags, Mode::empty()).map(File::from)
}

fn parse(text: &str) -> Option<Row> {
    let [name, digest, artifact, path] = line_format::parse(text)?;
    crate::host::files::name::file("program", &name).ok()?;
    let bytes = |text| <[u8; 32]>::from_hex(text).ok();
    Some(Row { name, digest: bytes(digest)?, artifact: bytes(artifact)?, path })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn round_trips_row(digest: [u8; 32], artifact: [u8; 32], path: String) {
            let row = Row { name: "etcd".to_owned(), digest, artifact, path };
            let text = line_format::render(&[&row.name, &hex(&digest), &hex(&artifact), &row.path]);
            prop_assert_eq!(parse(text.trim_end_matches('\n')), Some(row));
        }
    }

    #[test]
    fn ignores_row_with_path() {
        let digest = "ab".repeat(32);
        for (name, digest) in [("../x", digest.as_str()), ("x", "ab"), ("x", "zz"), ("x", "é")] {
            assert_eq!(parse(&format!("{name}\t{digest}\t{digest}\tx")), None);
        }
    }
}
