//! Extraction of selected binaries from a tar.gz archive.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::BorrowedFd;
use std::path::{Component, Path};

use agent_api::Member;
use flate2::read::MultiGzDecoder;
use rustix::fs::{Mode, OFlags, openat};
use tar::{Archive, EntryType};

use super::install::seal;
use super::install_record::Row;
use super::partial_file::{Hashing, MAX_BYTES};
use crate::error::AgentError;
use crate::host::files::space::full;

const MAX_ENTRIES: usize = 100_000;

/// Extracts `members` into a staging directory and returns their rows for the installation note.
///
/// # Errors
/// Fails if the archive is unreadable or lacks a member. Also fails if any entry, even an unrequested one, is a link, a device or a path
/// that escapes the archive, because such an archive is malicious or is not the intended one.
pub(super) fn unpack(
    archive: &File,
    artifact: [u8; 32],
    members: &[Member],
    directory: BorrowedFd<'_>,
) -> Result<Vec<Row>, AgentError> {
    let failed = || AgentError::failed("read the archive");
    let mut archive =
        Archive::new(Limited { inner: MultiGzDecoder::new(archive), left: MAX_BYTES });
    let mut rows: Vec<Row> = Vec::new();
    for (count, entry) in archive.entries().map_err(failed())?.enumerate() {
        let mut entry = entry.map_err(failed())?;
        if count >= MAX_ENTRIES {
            return Err(invalid_archive(&format!("has more than {MAX_ENTRIES} entries")));
        }
        let kind = entry.header().entry_type();
        if kind == EntryType::XGlobalHeader {
            continue;
        }
        let path = inner_path(&entry.path().map_err(failed())?)?;
        match kind {
            EntryType::Regular | EntryType::Continuous => {}
            EntryType::Directory => continue,
            _ => {
                return Err(invalid_archive(&format!(
                    "contains {path:?}, which is neither a file nor a directory"
                )));
            }
        }
        let Some(member) = members.iter().find(|it| it.path == path) else { continue };
        if rows.iter().any(|it| it.path == path) {
            return Err(invalid_archive(&format!("contains {path:?} twice")));
        }
        let (name, digest) = (member.name.clone(), take(&mut entry, &member.name, directory)?);
        rows.push(Row { name, digest, artifact, path });
    }
    match members.iter().find(|it| rows.iter().all(|row| row.name != it.name)) {
        Some(member) => Err(invalid_archive(&format!("does not contain {:?}", member.path))),
        None => Ok(rows),
    }
}

fn take<R: Read>(
    entry: &mut tar::Entry<'_, R>,
    name: &str,
    directory: BorrowedFd<'_>,
) -> Result<[u8; 32], AgentError> {
    let size = entry.size();
    let doing = format!("unpack {name}");
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = openat(directory, name, flags, Mode::RUSR | Mode::WUSR);
    let file = File::from(file.map_err(AgentError::failed(&doing))?);
    let mut writer = Hashing::new(&file);
    match io::copy(entry, &mut writer) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            return Err(full(directory, name, size));
        }
        Err(error) => return Err(AgentError::failed(doing)(error)),
    }
    let (digest, count) = writer.finish();
    if count != size {
        return Err(invalid_archive(&format!("is truncated within {name:?}")));
    }
    seal(&file).map_err(AgentError::failed(doing))?;
    Ok(digest)
}

/// Returns an entry's path without `.` components. Rejects absolute paths and `..`.
fn inner_path(path: &Path) -> Result<String, AgentError> {
    let mut parts = Vec::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::Normal(part) => parts.push(part.to_string_lossy()),
            _ => {
                return Err(invalid_archive(&format!(
                    "contains the path {:?}, which points outside the archive",
                    path.display()
                )));
            }
        }
    }
    Ok(parts.join("/"))
}

fn invalid_archive(what: &str) -> AgentError {
    AgentError::Refused(format!("the archive {what}; nothing was installed"))
}

/// A reader that fails after `left` bytes, because a small archive can decompress to any size.
struct Limited<R> {
    inner: R,
    left: u64,
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        let left = self.left.checked_sub(count as u64);
        let text = || format!("the archive unpacks to more than {MAX_BYTES} bytes");
        self.left = left.ok_or_else(|| io::Error::other(text()))?;
        Ok(count)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use std::fs;
    use std::io::{Seek as _, Write as _};
    use std::os::unix::fs::PermissionsExt as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use tar::{Builder, Header};
    use tempfile::{TempDir, tempdir, tempfile};

    use super::*;

    /// Builds an archive. Writes paths directly into the headers, because the builder would reject some of them.
    fn packed(entries: &[(&str, EntryType, &[u8])]) -> File {
        let mut builder = Builder::new(GzEncoder::new(tempfile().unwrap(), Compression::fast()));
        for (path, kind, content) in entries {
            let mut header = Header::new_gnu();
            header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*kind);
            header.set_size(content.len() as u64);
            header.set_mode(0o4777);
            header.set_link_name("target").unwrap();
            header.set_cksum();
            builder.append(&header, *content).unwrap();
        }
        let mut file = builder.into_inner().unwrap().finish().unwrap();
        file.rewind().unwrap();
        file
    }

    fn unpacked(archive: &File, paths: &[&str]) -> (Result<Vec<Row>, AgentError>, TempDir) {
        let dir = tempdir().unwrap();
        let directory = fs::File::open(dir.path()).unwrap();
        let member = |path: &&str| Member {
            path: (*path).to_owned(),
            name: path.rsplit('/').next().unwrap().to_owned(),
        };
        let members: Vec<_> = paths.iter().map(member).collect();
        let done = unpack(archive, [7; 32], &members, std::os::fd::AsFd::as_fd(&directory));
        (done, dir)
    }

    const FILE: EntryType = EntryType::Regular;

    #[test]
    fn extracts_only_named_members() {
        let archive = packed(&[
            ("./v1/", EntryType::Directory, b""),
            ("./v1/etcd", FILE, b"server"),
            ("./v1/README.md", FILE, b"text"),
            ("v1/etcdctl", FILE, b"tool"),
            ("v2/etcd", FILE, b"other"),
        ]);
        let (rows, dir) = unpacked(&archive, &["v1/etcd", "v1/etcdctl"]);
        let rows = rows.unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        assert_eq!(fs::read(dir.path().join("etcd")).unwrap(), b"server");
        let mode = fs::metadata(dir.path().join("etcdctl")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o755);
        assert_eq!((rows[0].name.as_str(), rows[0].path.as_str()), ("etcd", "v1/etcd"));
        assert_eq!(rows[0].artifact, [7; 32]);
        let digest: [u8; 32] = sha256::Sha256::digest(b"tool");
        assert_eq!(rows[1].digest, digest);
    }

    #[test]
    fn refuses_evil_archives() {
        let check = |entry: (&str, EntryType, &[u8]), text: &str| {
            let archive = packed(&[("etcd", FILE, b"x"), entry]);
            let (done, dir) = unpacked(&archive, &["etcd"]);
            let error = done.unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
            let outside = dir.path().parent().unwrap().join("outside");
            assert!(!outside.exists());
        };
        check(("../outside", FILE, b"x"), "points outside the archive");
        check(("a/../../outside", FILE, b"x"), "points outside the archive");
        check(("/etc/outside", FILE, b"x"), "points outside the archive");
        check(("link", EntryType::Symlink, b""), "neither a file nor a directory");
        check(("link", EntryType::Link, b""), "neither a file nor a directory");
        check(("device", EntryType::Char, b""), "neither a file nor a directory");
        check(("fifo", EntryType::Fifo, b""), "neither a file nor a directory");
        check(("./etcd", FILE, b"y"), "contains \"etcd\" twice");
    }

    #[test]
    fn refuses_link_as_member() {
        let archive = packed(&[("etcd", EntryType::Symlink, b"")]);
        unpacked(&archive, &["etcd"]).0.unwrap_err();
    }

    #[test]
    fn reports_missing_member() {
        let archive = packed(&[("v1/etcd", FILE, b"x")]);
        let error = unpacked(&archive, &["v1/etcd", "v1/etcdctl"]).0.unwrap_err();
        assert_eq!(
            error.to_string(),
            "the archive does not contain \"v1/etcdctl\"; nothing was installed"
        );
    }

    #[test]
    fn refuses_truncated_archive() {
        let mut file = tempfile().unwrap();
        file.write_all(b"<html>not found</html>").unwrap();
        file.rewind().unwrap();
        unpacked(&file, &["etcd"]).0.unwrap_err();

        let content: Vec<_> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
        let whole = packed(&[("etcd", FILE, &content)]);
        whole.set_len(whole.metadata().unwrap().len() / 2).unwrap();
        unpacked(&whole, &["etcd"]).0.unwrap_err();
    }

    #[test]
    fn refuses_zip_bomb() {
        let mut limited = Limited { inner: io::repeat(0), left: 1000 };
        let error = io::copy(&mut limited, &mut io::sink()).unwrap_err();
        assert!(error.to_string().starts_with("the archive unpacks to more than"));
    }
}
