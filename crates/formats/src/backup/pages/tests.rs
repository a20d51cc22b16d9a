//! Tests of the page check on synthetic pages. Tests with real snapshots are in `tests/etcd`.

use std::io;

use testkit::Rng;

use super::meta::fnv;
use super::sample::{PAGE, bucket, change, image, leaf, meta, page, revision};
use super::{Damage, Facts, Source, check};

impl Source for Vec<u8> {
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap();
        let found = self.get(start..start + into.len());
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

fn checked(image: &Vec<u8>) -> Result<Facts, Damage> {
    check(image, image.len() as u64)
}

#[test]
fn reads_revision_of_snapshot() {
    let facts = Facts { revision: 9, changes: 6, version: Some((3, 6)), size: 8 * 4096 };
    assert_eq!(checked(&image()).unwrap(), facts);
    // Bytes after the last page belong to no bucket and are ignored.
    let mut longer = image();
    longer.resize(9 * PAGE, 1);
    assert_eq!(checked(&longer).unwrap(), facts);
}

#[test]
fn makes_snapshot_of_last_transaction() {
    let snapshot = image()[..2 * PAGE].to_vec();
    // The previous transaction had a different root.
    let mut database = snapshot.clone();
    database[PAGE + 32] += 1;
    let checksum = fnv(&database[PAGE + 16..PAGE + 72]);
    database[PAGE + 72..PAGE + 80].copy_from_slice(&checksum.to_le_bytes());
    assert!(super::snapshot_head(&database).unwrap() == snapshot);
    database.rotate_left(PAGE);
    database.swap(0, PAGE);
    assert!(super::snapshot_head(&database).unwrap() == snapshot);
}

/// Uses the layout that `etcdutl snapshot restore` leaves when it bumps the revision.
#[test]
fn recognises_revision_bump() {
    let with = |raised: i64, compacted: i64| {
        let compacted = page(0, false, &[leaf(b"scheduledCompactRev", &revision(compacted))]);
        let keys = page(3, false, &[change(4, 10), leaf(&revision(raised), b"")]);
        let buckets = [bucket("key", 3, b""), bucket("meta", 0, &compacted)];
        let mut image = Vec::new();
        for page in [meta(0, 12, 4), meta(1, 11, 4), page(2, false, &buckets), keys] {
            image.extend_from_slice(&page);
            image.resize(image.len().next_multiple_of(PAGE), 0);
        }
        checked(&image).map(|it| (it.revision, it.changes)).map_err(|it| it.to_string())
    };
    assert_eq!(with(1_000_000_004, 1_000_000_004), Ok((1_000_000_004, 1)));
    let reported = |at| Err(format!("database page 3 has an invalid record at revision {at}"));
    assert_eq!(with(1_000_000_004, 1_000_000_003), reported(1_000_000_004));
    // An administrator bumped the revision by one.
    assert_eq!(with(5, 5), Ok((5, 1)));
    assert_eq!(with(5, 4), reported(5));
}

fn put(image: &mut [u8], page: usize, at: usize, bytes: &[u8]) {
    let start = page * PAGE + at;
    image[start..start + bytes.len()].copy_from_slice(bytes);
}

#[test]
fn reports_every_damage() {
    let check = |change: fn(&mut Vec<u8>), expected: &str| {
        let mut image = image();
        change(&mut image);
        assert_eq!(checked(&image).unwrap_err().to_string(), expected);
    };
    check(Vec::clear, "the database cannot be read: unexpected end of file");
    check(|it| it.truncate(7 * PAGE), "the database's pages need 32768 bytes, but it has 28672");
    check(|it| it[PAGE + 60] ^= 1, "database page 1 has a wrong checksum");
    check(|it| it[16] ^= 1, "database page 0 lacks the magic number or version of bbolt");
    check(|it| it[8] = 2, "database page 0 is not a meta page");
    check(
        |it| put(it, 1, 0, &meta(1, 12, 8)),
        "database page 1 does not match the first meta page",
    );
    check(|it| put(it, 4, 0, &[5]), "database page 4 has a wrong page number in its header");
    check(|it| put(it, 4, 8, &[9]), "database page 4 is neither a branch nor a leaf");
    check(|it| put(it, 5, 12, &[3]), "database page 5 extends past the end of the database");
    check(
        |it| put(it, 5, 12, &[2]),
        "database page 5 has a length that does not match its content",
    );
    check(|it| put(it, 4, 10, &[0xFF, 0xFF]), "database page 4 has more elements than fit");
    check(|it| put(it, 4, 10, &[0, 0]), "database page 4 is empty, but is not a root leaf");
    check(|it| put(it, 4, 16, &[1]), "database page 4 has an unexpected nested bucket");
    check(|it| put(it, 2, 16, &[0]), "database page 2 has a value where a bucket is expected");
    check(|it| put(it, 4, 24, &[0]), "database page 4 has a key of invalid length");
    check(|it| put(it, 4, 24, &[18]), "database page 4 has elements that are not contiguous");
    check(
        |it| put(it, 4, 62, &[0xFF]),
        "database page 4 has an element that extends past the end of the page",
    );
    check(|it| put(it, 3, 24, &[5]), "database page 5 has keys out of order");
    check(
        |it| put(it, 3, 24, &[1]),
        "database page 1 is referenced by a tree, but is outside the range of data pages",
    );
    check(|it| put(it, 3, 40, &[4]), "database page 4 is referenced twice");
    check(|it| put(it, 4, 150, b"~"), "database page 4 has a key that is not a revision");
    check(|it| put(it, 5, 88, &[8]), "database page 5 has an invalid record at revision 7");
}

#[test]
fn detects_flipped_bit_in_index() {
    let whole = image();
    // Page headers and element tables.
    let structure = [(0, 80), (1, 80), (2, 64), (3, 48), (4, 64), (5, 64)];
    for (page, size) in structure {
        for at in page * PAGE..page * PAGE + size {
            for bit in 0..8 {
                let mut image = whole.clone();
                image[at] ^= 1 << bit;
                // Shortening the last key of a branch is harmless: it still leads to the same child.
                let found = checked(&image);
                let is_harmless = (page, at % PAGE) == (3, 36);
                assert!(is_harmless || found.is_err(), "bit {bit} of byte {at}: {found:?}");
            }
        }
    }
}

#[test]
fn ends_on_any_input() {
    let (whole, mut chance) = (image(), Rng(20_261_129));
    for _ in 0..20_000 {
        let mut image = whole.clone();
        for _ in 0..=chance.below(8) {
            let at = chance.below(6 * PAGE);
            image[at] = u8::try_from(chance.below(256)).unwrap();
        }
        // Repair the checksums, so that the check goes on to read the fields that they protect.
        for page in [0, PAGE] {
            let checksum = fnv(&image[page + 16..page + 72]);
            image[page + 72..page + 80].copy_from_slice(&checksum.to_le_bytes());
        }
        let _ = checked(&image);
    }
}
