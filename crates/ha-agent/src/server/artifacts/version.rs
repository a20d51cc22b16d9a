//! Verification that binaries report the version under which they are installed, and the file that caches their answers.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::BorrowedFd;

use rustix::fs::{CWD, FileType, Mode, OFlags, fstat, fsync, openat, readlink};
use sha256::hex;

use super::detect_version::{self, Answer};
use super::install_record::{self, Row};
use super::request::Wanted;
use crate::error::AgentError;
use crate::host::state::line_format;

/// The name of the versions file. It is separate from the digests file, which older agents also read. No binary can have this name.
const NAME: &str = ".versions";
const MAX_BYTES: u64 = 1 << 20;

/// The versions that binaries reported at installation, as rows of name, digest and version.
#[derive(Debug, Default)]
pub(super) struct Noted(Vec<[String; 3]>);

impl Noted {
    /// Reads the versions file. The result is empty if an older agent installed the binaries; they are then run to get their versions.
    pub(super) fn read(directory: BorrowedFd<'_>) -> Self {
        let mut text = String::new();
        // The complete lines of a truncated file are still valid, because each names the digest that it applies to.
        if let Ok(file) = install_record::open(directory, NAME) {
            let _ = file.take(MAX_BYTES).read_to_string(&mut text);
        }
        Self(text.lines().filter_map(line_format::parse).collect())
    }

    /// Returns the stored version of an open binary, or else runs the binary. Returns `None` if it has no known version command.
    pub(super) fn version(&self, file: &File, row: &Row) -> Option<Answer> {
        let digest = hex(&row.digest);
        let noted = self.0.iter().find(|it| it[0] == row.name && it[1] == digest);
        if let Some([_, _, version]) = noted {
            detect_version::remember(file, version);
            return Some(Ok(version.clone()));
        }
        detect_version::version(file, &row.name)
    }
}

/// Runs the binaries of a new version to get their versions, and writes the versions file.
///
/// # Errors
/// Fails if a wanted binary reports a different version, or none.
pub(super) fn note(
    directory: BorrowedFd<'_>,
    rows: &[Row],
    wanted: &Wanted,
) -> Result<(), AgentError> {
    let mut lines = String::new();
    for row in rows {
        let file = install_record::open_program(directory, row)?;
        let answer = file.and_then(|it| detect_version::version(&it, &row.name));
        if wanted.has(&row.name) {
            judge(answer.as_ref(), row, wanted)?;
        }
        if let Some(Ok(version)) = answer {
            lines += &line_format::render(&[&row.name, &hex(&row.digest), &version]);
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let written = openat(directory, NAME, flags, Mode::RUSR | Mode::WUSR)
        .map_err(std::io::Error::from)
        .and_then(|it| {
            let mut file = File::from(it);
            file.write_all(lines.as_bytes())?;
            Ok(fsync(&file)?)
        });
    written.map_err(AgentError::failed("record the versions of the installed binaries"))
}

/// Verifies that the wanted binaries, which are already installed, have the requested version.
///
/// # Errors
/// Fails if an older agent installed a different version under this name, and the same file is requested again.
pub(super) fn check(
    directory: BorrowedFd<'_>,
    rows: &[Row],
    wanted: &Wanted,
) -> Result<(), AgentError> {
    let noted = Noted::read(directory);
    for row in rows.iter().filter(|it| wanted.has(&it.name)) {
        if let Some(file) = install_record::open_program(directory, row)? {
            judge(noted.version(&file, row).as_ref(), row, wanted)?;
        }
    }
    Ok(())
}

fn judge(answer: Option<&Answer>, row: &Row, wanted: &Wanted) -> Result<(), AgentError> {
    let (name, asked) = (&row.name, &wanted.version);
    match answer {
        Some(Ok(version)) if version != asked => Err(AgentError::Refused(format!(
            "{name} is version {version}, not {asked}, and was not installed. Provide the file of {asked}, or set \
             `version` to {version}"
        ))),
        Some(Err(why)) => Err(AgentError::Refused(format!("{why}. It was not installed"))),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Returns the version of the binary that a process runs, even if the file has since been replaced. Returns an empty string if the
/// version is unknown.
pub(crate) fn running(process: u32) -> String {
    answer(process).and_then(Result::ok).unwrap_or_default()
}

fn answer(process: u32) -> Option<Answer> {
    let path = format!("/proc/{process}/exe");
    let target = readlink(&path, Vec::new()).ok()?.into_string().ok()?;
    let target = target.strip_suffix(" (deleted)").unwrap_or(&target);
    let name = target.rsplit('/').next()?;
    let opened = openat(CWD, &path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    let file = File::from(opened.ok()?);
    let stat = fstat(&file).ok()?;
    // The service's user may have replaced the process with another program. The agent must not execute an untrusted binary.
    let is_ours = stat.st_uid == 0 || stat.st_uid == rustix::process::geteuid().as_raw();
    let is_safe = is_ours && stat.st_mode & 0o022 == 0;
    let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
    if is_safe && is_file { detect_version::version(&file, name) } else { None }
}
