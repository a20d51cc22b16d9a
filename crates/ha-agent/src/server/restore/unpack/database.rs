//! Conversion of a database into a verified snapshot.

use std::io::{self, Read, Write as _};

use formats::backup::Proof;
use formats::backup::pages::{Damage, Facts, Head, Survey, survey};
use sha256::Sha256;

use super::Stop;
use crate::error::AgentError;
use crate::host::backup::snapshot::{DIGEST, Pages};
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::transfer::Transfer;
use crate::server::restore::temp_file::Draft;

/// Maximum number of bytes after the last page. bbolt allocates 16 MiB ahead.
const MAX_UNUSED: u64 = if cfg!(test) { 1 << 20 } else { 1 << 30 };
/// The size of a file without a digest is a multiple of this (`hasChecksum` in `etcdutl/snapshot`).
const SECTOR: u64 = 512;

/// A database that was written to a temporary file as a snapshot, but is not yet verified.
#[derive(Debug)]
pub(super) struct Database {
    draft: Draft,
    /// SHA-256 of the temporary file.
    digest: [u8; 32],
    /// Total size of the pages in bytes.
    pages: u64,
    /// True if the input's meta pages are those of a snapshot rather than those of a member's file.
    is_snapshot: bool,
    /// Size of the input in bytes.
    input_size: u64,
    proof: Proof,
}

/// A snapshot that passed all checks.
#[derive(Debug)]
pub(super) struct Verified {
    pub(super) draft: Draft,
    pub(super) digest: [u8; 32],
    pub(super) size: u64,
    pub(super) facts: Facts,
    pub(super) survey: Survey,
}

/// A reader that counts its bytes and passes them to a [`Proof`].
struct Input<'a> {
    from: &'a mut dyn Read,
    proof: Proof,
    size: u64,
}

impl Read for Input<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(into)?;
        self.proof.push(&into[..length]);
        self.size += length as u64;
        Ok(length)
    }
}

impl Database {
    /// Writes the pages in `from` and a new digest to a temporary file for `into`. For a snapshot, that is an exact copy. Writes no more
    /// than the size in `head`, and only if the disk has room for that size.
    pub(super) fn write(
        root: &Root,
        into: &HostPath,
        head: &Head,
        from: &mut dyn Read,
    ) -> Result<Self, Stop> {
        let draft = Draft::begin(root, into, head.size.saturating_add(DIGEST))?;
        let mut input = Input { from, proof: Proof::default(), size: 0 };
        let (mut meta_pages, meta_size) = (Vec::new(), head.meta_pages.len() as u64);
        input.by_ref().take(meta_size).read_to_end(&mut meta_pages)?;
        let rest = input.by_ref().take(head.size - meta_size);
        let is_snapshot = meta_pages == head.meta_pages;
        let transfer = Transfer::begin(format!("unpacking into {into}"), head.size);
        let mut pages = head.meta_pages.as_slice().chain(rest);
        let write = |part: &[u8]| {
            let mut file = draft.part.file();
            file.write_all(part).map_err(|it| AgentError::failed(format!("write {into}"))(it))
        };
        let (mut digest, mut buffer) = (Sha256::new(), vec![0; 128 << 10]);
        loop {
            let length = pages.read(&mut buffer)?;
            if length == 0 {
                break;
            }
            if !is_snapshot {
                digest.update(&buffer[..length]);
            }
            write(&buffer[..length])?;
            transfer.advance(length);
        }
        // The pages of a snapshot are copied unchanged, so the proof has already hashed them.
        if is_snapshot {
            digest = input.proof.hasher();
        }
        let trailer = digest.clone().finalize();
        digest.update(trailer);
        write(&trailer)?;
        if MAX_UNUSED < io::copy(&mut input.by_ref().take(MAX_UNUSED + 1), &mut io::sink())? {
            return Err(Stop::Unusable(format!(
                "it is damaged: more than {MAX_UNUSED} bytes follow the last page of the database"
            )));
        }
        Ok(Self {
            draft,
            digest: digest.finalize(),
            pages: head.size,
            is_snapshot,
            input_size: input.size,
            proof: input.proof,
        })
    }

    /// Verifies the size, the digest and the pages. Returns the reason for a refusal.
    pub(super) fn verify(self, allow_missing_checksum: bool) -> Result<Verified, String> {
        let Self { draft, digest, pages, is_snapshot, input_size, proof } = self;
        if input_size < pages {
            return Err(describe(&Damage::Size { pages, found: input_size }));
        }
        let has_checksum = !input_size.is_multiple_of(SECTOR);
        // A snapshot that lacks exactly its digest still has all data, so the opt-in covers it.
        let is_allowed = allow_missing_checksum && !has_checksum;
        if is_snapshot && input_size < pages + DIGEST && !is_allowed {
            return Err(
                "it is truncated: the checksum at its end is missing or incomplete".to_owned()
            );
        }
        if has_checksum {
            proof.finish().map_err(|it| format!("it is damaged: {it}"))?;
        }
        // The pages are checked first, so that the opt-in is only suggested where it helps.
        let (facts, survey) =
            survey(&Pages(draft.part.file()), pages).map_err(|it| describe(&it))?;
        if !has_checksum && !allow_missing_checksum {
            return Err("it has no checksum, like a copy of `member/snap/db`. Its structure is intact, but a changed value cannot be detected: set `restore.allow_missing_checksum = true` to restore it anyway".to_owned());
        }
        Ok(Verified { draft, digest, size: pages + DIGEST, facts, survey })
    }
}

/// Returns the reason for refusing a database with this damage.
pub(super) fn describe(damage: &Damage) -> String {
    match damage {
        Damage::Size { .. } => format!("it is truncated: {damage}"),
        Damage::Bucket(_) | Damage::Unread(_) => damage.to_string(),
        _ => format!("it is damaged: {damage}"),
    }
}
