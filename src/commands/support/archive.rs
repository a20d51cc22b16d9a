//! Creation of a tar archive from text files in memory.

use std::io;

/// Builds a POSIX tar archive from pairs of path and text, with mode 0600. `at` is the modification time in seconds since 1970.
pub(super) fn pack<'a>(
    files: impl IntoIterator<Item = (&'a String, &'a String)>,
    at: u64,
) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, text) in files {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(at);
        archive.append_data(&mut header, path, text.as_bytes())?;
    }
    archive.into_inner()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "asks `tar` what is in an archive")]
mod tests {
    use std::collections::BTreeMap;
    use std::process::Command;

    use super::*;

    #[test]
    fn writes_archive_for_tar() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("support.tar");
        let long = "x".repeat(513);
        let files = [("prod/a.txt", "etcd runs\n"), ("prod/b.txt", long.as_str()), ("log", "")];
        let files: BTreeMap<_, _> =
            files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        std::fs::write(&path, pack(&files, 1_700_000_000).unwrap()).unwrap();
        let done = Command::new("tar").arg("-xf").arg(&path).arg("-C").arg(home.path()).output();
        let done = done.unwrap();
        assert!(done.status.success(), "{done:?}");
        for (name, text) in files {
            assert_eq!(std::fs::read_to_string(home.path().join(name)).unwrap(), text);
        }
    }
}
