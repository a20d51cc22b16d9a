//! The two meta pages at the start of a bbolt database, which point to the root of its trees.

use std::io;

use super::{Damage, Number, Source};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Page flag of a meta page.
const FLAG: u16 = 0x04;
/// Valid page sizes, which must also be powers of two like memory pages. The limits are those of bbolt's own tools.
const SIZES: std::ops::RangeInclusive<u32> = 1024..=65536;
const HEAD: usize = 16;
/// Size of the metadata after the page header. Its last eight bytes are the checksum.
const BYTES: usize = 64;

/// The fields of a meta page that the check needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    /// Page size in bytes.
    pub(super) page: u64,
    /// Root page of the tree of buckets.
    pub(super) root: Number,
    /// High-water mark: the number of the first page past the end.
    pub(super) high: Number,
    transaction: u64,
}

impl Meta {
    /// Reads and validates both meta pages. A snapshot writes both from one transaction (`Tx.WriteTo`), and the transaction ID of the
    /// second is one lower.
    pub(super) fn read(source: &impl Source, size: u64) -> Result<Self, Damage> {
        let first = one(source, 0, 0)?;
        let second = one(source, 1, first.page)?;
        let expected = Self { transaction: first.transaction.wrapping_sub(1), ..first };
        if second != expected {
            return Err(Damage::Meta(1, "does not match the first meta page"));
        }
        if first.root < 2 || first.root >= first.high {
            return Err(Damage::Meta(0, "refers to an invalid root page"));
        }
        match first.high.checked_mul(first.page) {
            Some(pages) if pages <= size => Ok(first),
            pages => Err(Damage::Size { pages: pages.unwrap_or(u64::MAX), found: size }),
        }
    }
}

/// Builds the two meta pages of a snapshot from an on-disk database, whose meta pages belong to its last two transactions, in either
/// order.
///
/// # Errors
/// One of the meta pages is damaged.
pub fn snapshot_head(database: &impl Source) -> Result<Vec<u8>, Damage> {
    let first = one(database, 0, 0)?;
    let second = one(database, 1, first.page)?;
    if first.transaction < second.transaction {
        head_of(database, second, first.page)
    } else {
        head_of(database, first, 0)
    }
}

/// The start of a database, from a snapshot or from a member's data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The two meta pages that a snapshot of the database has.
    pub meta_pages: Vec<u8>,
    /// Total size of all pages in bytes, including the meta pages. A member's file is larger, because bbolt allocates ahead.
    pub size: u64,
}

impl Head {
    /// Number of bytes that contain both meta pages at any page size.
    pub const BYTES: u64 = 128 << 10;

    /// Parses the first [`Self::BYTES`] of a file. Like bbolt, it uses the newer of the valid meta pages, because a crash or a copy
    /// can tear the page that is being written. Returns `None` if the file is not a bbolt database.
    pub fn parse(start: &[u8]) -> Option<Result<Self, Damage>> {
        let source = Prefix(start);
        let second = |offset: u64| {
            one(&source, 1, offset).ok().filter(|it| it.page == offset).map(|it| (it, offset))
        };
        let mut offsets = (SIZES.start().ilog2()..=SIZES.end().ilog2()).map(|it| 1_u64 << it);
        let (meta, offset) = match one(&source, 0, 0) {
            Ok(first) => second(first.page)
                .filter(|it| first.transaction < it.0.transaction)
                .unwrap_or((first, 0)),
            Err(damage) => match offsets.find_map(second) {
                Some(found) => found,
                None => return (u32_at(start, HEAD) == MAGIC).then_some(Err(damage)),
            },
        };
        let size = meta.high.saturating_mul(meta.page);
        if meta.high <= 2 {
            return Some(Err(Damage::Meta(offset / meta.page, "refers to an invalid root page")));
        }
        if (start.len() as u64) < 2 * meta.page {
            return Some(Err(Damage::Size { pages: size, found: start.len() as u64 }));
        }
        Some(head_of(&source, meta, offset).map(|meta_pages| Self { meta_pages, size }))
    }
}

/// The first bytes of a file.
struct Prefix<'a>(&'a [u8]);

impl Source for Prefix<'_> {
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|it| self.0.get(it..));
        let found = rest.and_then(|it| it.get(..into.len()));
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Builds the two meta pages of a snapshot from the meta page at `offset`.
fn head_of(database: &impl Source, meta: Meta, offset: u64) -> Result<Vec<u8>, Damage> {
    let mut page = vec![0; usize::try_from(meta.page).unwrap_or(HEAD + BYTES)];
    database.read(offset, &mut page)?;
    let last = meta.transaction;
    let numbered = |number: Number| {
        page[..8].copy_from_slice(&number.to_le_bytes());
        let meta = &mut page[HEAD..HEAD + BYTES];
        meta[48..56].copy_from_slice(&last.wrapping_sub(number).to_le_bytes());
        let checksum = fnv(&meta[..56]);
        meta[56..].copy_from_slice(&checksum.to_le_bytes());
        page.clone()
    };
    Ok([0, 1].map(numbered).concat())
}

fn one(source: &impl Source, number: Number, offset: u64) -> Result<Meta, Damage> {
    let damage = |why| Err(Damage::Meta(number, why));
    let mut bytes = [0; HEAD + BYTES];
    source.read(offset, &mut bytes)?;
    let (head, meta) = bytes.split_at(HEAD);
    // A meta page has no elements and no overflow pages.
    let is_alone = u16_at(head, 10) == 0 && u32_at(head, 12) == 0;
    if u64_at(head, 0) != number || u16_at(head, 8) != FLAG || !is_alone {
        return damage("is not a meta page");
    }
    if u32_at(meta, 0) != MAGIC || u32_at(meta, 4) != VERSION {
        return damage("lacks the magic number or version of bbolt");
    }
    if u64_at(meta, 56) != fnv(&meta[..56]) {
        return damage("has a wrong checksum");
    }
    let page = u32_at(meta, 8);
    if !SIZES.contains(&page) || !page.is_power_of_two() {
        return damage("specifies an invalid page size");
    }
    Ok(Meta {
        page: page.into(),
        root: u64_at(meta, 16),
        high: u64_at(meta, 40),
        transaction: u64_at(meta, 48),
    })
}

/// Computes the 64-bit FNV-1a hash, like Go's `fnv.New64a` (RFC 9923 gives the constants).
pub(super) fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// Reads a little-endian integer at offset `at`. Returns zero if the slice is too short.
pub(super) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(array(bytes, at))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array(bytes, at))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array(bytes, at))
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes.get(at..at + N).and_then(|it| it.try_into().ok()).unwrap_or([0; N])
}
