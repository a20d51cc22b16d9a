//! Recognition of a file's format by its first bytes.

use formats::backup::pages::{Damage, Head};
use formats::recovery::{is_armored, is_encrypted};

/// The format of a file, or of the content of a compressed or encrypted file.
#[derive(Debug)]
pub(super) enum Format {
    /// A bbolt database, with or without a digest.
    Database(Result<Head, Damage>),
    Gzip,
    Zstd,
    Xz,
    Bzip2,
    Zip,
    Tar,
    Age,
    /// Anything else, with the reason why it is not a snapshot.
    Other(&'static str),
}

impl Format {
    /// Recognises the format from the first [`Head::BYTES`] of a file.
    pub(super) fn detect(start: &[u8]) -> Self {
        // A compressor may copy bbolt's magic number to the same offset, so a damaged database is the last guess.
        let damaged = match Head::parse(start) {
            Some(Ok(head)) => return Self::Database(Ok(head)),
            other => other,
        };
        // A tar archive begins with a file name, which can look like any signature.
        if start.get(257..).is_some_and(|it| it.starts_with(b"ustar")) {
            return Self::Tar;
        }
        match start {
            [0x1F, 0x8B, ..] => Self::Gzip,
            // The second signature is that of a skippable frame, with which `pzstd` begins a file.
            [0x28, 0xB5, 0x2F, 0xFD, ..] | [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => Self::Zstd,
            [0xFD, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => Self::Bzip2,
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Self::Zip,
            _ if is_encrypted(start) => Self::Age,
            _ => damaged.map_or_else(|| Self::Other(explain(start)), Self::Database),
        }
    }
}

fn explain(start: &[u8]) -> &'static str {
    let is_text = start.iter().all(|it| !it.is_ascii_control() || it.is_ascii_whitespace());
    if start.is_empty() {
        "it is empty"
    } else if is_armored(start) {
        "it is encrypted with age in ASCII armour, and only the binary form is supported: decrypt it with `age --decrypt` first"
    } else if start.starts_with(&[0xFF, 0xFE]) || start.starts_with(&[0xFE, 0xFF]) {
        "it is UTF-16 text, not an etcd snapshot: `>` in PowerShell converts binary data to text, so copy the original again without a redirection"
    } else if start.starts_with(b"SQLite format 3\0") {
        "it is an SQLite database, not an etcd snapshot: K3s uses SQLite unless it runs with `--cluster-init`"
    } else if is_text && start.trim_ascii_start().starts_with(b"<") {
        "it is an HTML or XML page, not an etcd snapshot: check whether the download failed"
    } else if is_text {
        "it is text, not an etcd snapshot"
    } else {
        "it is not an etcd snapshot: expected a database, either plain or in the formats gzip, zstd, xz, bzip2, zip, tar or age"
    }
}
